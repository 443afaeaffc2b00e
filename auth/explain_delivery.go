package auth

import (
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// ExplainDelivery reports whether client w may receive any of the messages that a filter matches, and why. partial means
// that others are withheld. For a tenant's client, call it on the result of Within.
func (p *Policy) ExplainDelivery(w Who, filter string) (e Explanation, partial bool) {
	whole := p.ExplainTo(w, Receive, filter)
	_, inner, _ := topics.SplitShared(filter)
	if !strings.ContainsAny(inner, "+#") || topics.ValidFilter(filter) != nil {
		return whole, false
	}
	e, partial = p.explainParts(w, inner, whole)
	if _, original, err := playback.Split(inner); playback.HasHistoryPrefix(inner) && err == nil && e.Allowed {
		// The rules must also allow the original topics of a replay.
		if second, isPart := p.explainParts(w, original, whole); isPart || !second.Allowed {
			return second, isPart
		}
	}
	if e.Allowed && !partial {
		return whole, false
	}
	return e, partial
}

// explainParts goes through the rules that decide the delivery of a part of filter. whole explains the first rule that
// covers all of it.
func (p *Policy) explainParts(w Who, filter string, whole Explanation) (e Explanation, partial bool) {
	var allowed, denied []string
	var received, withheld remarks
	sets, _ := p.rulesetsFor(&w)
	covered := false
	for _, s := range sets {
		for i, r := range s.acl.Rules {
			if covered || r.Action&deliveryActions == 0 || s.hasInvalidRule && r.Validate() != nil {
				continue
			}
			expanded, skipReason := expandFilter(r.Filter, &w)
			part := intersectFilters(expanded, filter)
			if skipReason != nil || part == "" {
				continue
			}
			covered = Covers(expanded, filter)
			hides := func(earlier string) bool { return Covers(earlier, part) }
			rule := fault.RuleOfSubject.New(i+1, s.acl.Subject, r)
			switch {
			case r.Allow && !slices.ContainsFunc(denied, hides):
				code := fault.ReceivesAlso
				if !e.Allowed {
					e, code = Explanation{Allowed: true, Subject: s.acl.Subject, Rule: &r, Index: i}, fault.ReceivesOnly
				}
				if allowed = append(allowed, part); received.tryReserve() {
					received.text = append(received.text, code.New(part, rule))
				}
			case !r.Allow && !slices.ContainsFunc(allowed, hides):
				if denied = append(denied, part); !covered && withheld.tryReserve() {
					withheld.text = append(withheld.text, fault.RuleBlocksPart.New(rule))
				}
			}
		}
	}
	if partial = e.Allowed && (!covered || len(denied) > 0); whole.Allowed || !e.Allowed {
		return whole, partial
	}
	return e.because(append(received.clauses(), withheld.clauses()...)...), partial
}
