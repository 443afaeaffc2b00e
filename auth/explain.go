package auth

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Explanation is the result of an ACL check, with the reason for it.
type Explanation struct {
	Allowed bool
	// Subject, Rule and Index identify the deciding rule. Index counts from 0 in the subject's ACL. If no rule
	// matched, Rule is nil and Index is -1.
	Subject string
	Rule    *Rule
	Index   int
	// Why is a sentence for an operator.
	Why string
	// Reason has the clauses of Why with their codes, as errors.Join combines them.
	Reason error
}

// Clauses returns the clauses of the reason.
func (e Explanation) Clauses() []error {
	if joined, is := e.Reason.(interface{ Unwrap() []error }); is {
		return slices.Clone(joined.Unwrap())
	}
	return nil
}

// because returns e with this reason.
func (e Explanation) because(clauses ...error) Explanation {
	e.Why, e.Reason = strings.Join(fault.Texts(clauses), "; "), errors.Join(clauses...)
	return e
}

// introduced returns the clauses of e, the first of them inside the sentence of a code.
func (e Explanation) introduced(code fault.Code) []error {
	clauses := e.Clauses()
	clauses[0] = code.New(clauses[0])
	return clauses
}

// String returns "allowed: " or "denied: " followed by the reason.
func (e Explanation) String() string {
	if e.Allowed {
		return "allowed: " + e.Why
	}
	return "denied: " + e.Why
}

// ExplainTo reports whether the ACLs let client w perform action on target, and why. The decision is the
// same as that of Rights. target is a topic for Publish and Receive (a delivery), a filter for Subscribe, and
// a group for Join. Both requires Publish and Subscribe to be allowed, and explains the one that is denied.
// For a tenant's client, call it on the result of Within.
func (p *Policy) ExplainTo(w Who, action Action, target string) Explanation {
	if _, inner, ok := topics.SplitDelayed(target); ok && action == Publish && !Reserved(inner) {
		target = inner // The rules apply to the topic on which a delayed message is published.
	}
	if _, inner, _ := topics.SplitShared(target); action&Publish == 0 && playback.HasHistoryPrefix(inner) && topics.ValidFilter(target) == nil {
		return p.explainReplay(w, action, target)
	}
	if action == Receive && p.guardsCertificate(target, p.viewOf != "") {
		return p.explainCertificate(w, target)
	}
	e := p.explainRules(w, action, target)
	if group, _, shared := topics.SplitShared(target); shared && e.Allowed && action&subscribeActions != 0 {
		if join := p.explainRules(w, Join, group); !join.Allowed {
			return join
		} else if join.Rule != nil {
			return e.because(append(e.Clauses(), join.Clauses()...)...)
		}
	}
	return e
}

// explainReplay explains the ACL decision for a $history replay. As in the broker, the rules must allow both
// the target and the original filter or topic inside it.
func (p *Policy) explainReplay(w Who, action Action, target string) Explanation {
	_, original, err := playback.Split(target)
	if levels := strings.SplitN(target, "/", playback.Levels+1); action == Receive && len(levels) > playback.Levels {
		original, err = levels[playback.Levels], nil
	} else if _, _, shared := topics.SplitShared(target); shared {
		err = playback.ErrShared
	}
	if err != nil {
		return Explanation{Index: -1}.because(fault.AccessReplayInvalid.New(action, target, err))
	}
	outer := p.explainRules(w, action, target)
	if !outer.Allowed {
		return outer
	}
	inner := p.explainRules(w, action, original)
	if !inner.Allowed {
		return inner.because(inner.introduced(fault.AccessReplayDenied)...)
	}
	return outer.because(append(outer.Clauses(), inner.introduced(fault.AccessReplayAllowed)...)...)
}

func (p *Policy) explainRules(w Who, action Action, target string) Explanation {
	if action == Both {
		if e := p.ExplainTo(w, Publish, target); !e.Allowed {
			return e
		}
		return p.ExplainTo(w, Subscribe, target)
	}
	user := w.User
	who := fault.WhoUser.New(user)
	u, _ := p.User(user)
	if u.Source != "" {
		who = fault.WhoExternalUser.New(user, u.Source)
	}
	switch {
	case user == "":
		who = fault.WhoAnonymous.New(w.ClientID)
	case w.ClientID != "":
		who = fault.WhoClient.New(who, w.ClientID)
	}
	e := Explanation{Index: -1}
	inner := target
	var err error
	switch action {
	case Publish:
		err = topics.ValidTopic(target)
	case Subscribe, Request, Receive:
		err = topics.ValidFilter(target)
		_, inner, _ = topics.SplitShared(target)
	case Join:
		if !isGroupName(target) {
			err = fault.GroupNameInvalid.New()
		}
	default:
		err = fmt.Errorf("%v is unknown: use publish, subscribe or both", action)
	}
	if err != nil {
		return e.because(fault.AccessUncheckable.New(target, err))
	}
	if of, ok := StateOf(target); ok && of == w.ClientID && action == Publish {
		e.Allowed = true
		return e.because(fault.AccessOwnState.New(of))
	}
	if p.viewOf != "" && inner != target && tenancy.IsBroadcast(inner) {
		return e.because(fault.AccessSharedBroadcast.New())
	}
	closedToTenant := p.viewOf != "" && tenancy.IsBroadcast(target)
	if action == Publish && (Reserved(target) || topics.IsDelayed(target) || p.IsSparkplugCertificate(target) || closedToTenant) {
		return e.because(fault.AccessReserved.New(target))
	}
	sets, disabled := p.rulesetsFor(&w)
	if disabled {
		return e.because(fault.AccessUserDisabled.New(user))
	}
	x := explainer{who: &w, action: action, target: inner}
	if !x.findDecidingRule(sets, &e) {
		if e.Allowed = action == Join; e.Allowed {
			return e.because(x.withRemarks(fault.AccessJoinOpen.New(who, target))...)
		}
		return e.because(x.explainNoMatch(p, sets, who, target)...)
	}
	rule := fault.RuleOfSubject.New(e.Index+1, e.Subject, e.Rule)
	if role, is := strings.CutPrefix(e.Subject, rolePrefix); is && u.Grant != nil && slices.Contains(u.Grant.Roles, role) {
		rule = fault.RuleOfExternalRole.New(e.Index+1, e.Subject, u.Source, e.Rule)
	}
	if x.expanded != "" {
		rule = fault.RuleExpanded.New(rule, x.expanded)
	}
	if e.Allowed {
		return e.because(x.withRemarks(fault.AccessAllowed.New(who, action, target, rule))...)
	}
	return e.because(x.withRemarks(fault.AccessDenied.New(who, action, target, rule))...)
}

// RulesOf returns the number of ACL rules that apply to a client, which is the most that ExplainTo scans.
func (p *Policy) RulesOf(w Who) (n int) {
	p, _, _ = p.viewFor(&w)
	sets, _ := p.rulesetsFor(&w)
	for _, s := range sets {
		n += len(s.acl.Rules)
	}
	return n
}

// explainer evaluates ACL rules in the same order as Rights, and collects the details for an Explanation.
type explainer struct {
	who           *Who
	target        string
	action        Action
	expanded      string  // the deciding filter, if it had placeholders
	skipped       remarks // rules that can never match this client
	partialDenies remarks // deny rules that match only a part of the target filter
	// overridden describes the first later rule that matches too, and would give the opposite result.
	overridden error
}

// remarks holds the first maxRemarks sentences of one kind for an Explanation, and counts the rest.
type remarks struct {
	text    []error
	omitted int
}

const maxRemarks = 10

// tryReserve reports whether another sentence fits. If it does not, it is counted as omitted.
func (n *remarks) tryReserve() bool {
	if len(n.text) < maxRemarks {
		return true
	}
	n.omitted++
	return false
}

func (n *remarks) clauses() []error {
	if n.omitted > 0 {
		return append(n.text, fault.RulesOmitted.New(n.omitted))
	}
	return n.text
}

// findDecidingRule stores the first rule that covers the target in e, and reports whether there is one. It
// then scans on for a later rule that would give the opposite result, and records that in x.
func (x *explainer) findDecidingRule(sets []*ruleset, e *Explanation) (found bool) {
	relevant, covers := x.relevantActions(), Covers
	if x.action == Join {
		covers = coversGroup
	}
	for _, s := range sets {
		for i := range s.acl.Rules {
			r := &s.acl.Rules[i]
			if r.Action&relevant == 0 || s.hasInvalidRule && r.Validate() != nil {
				continue
			}
			filter, skipReason := expandFilter(r.Filter, x.who)
			switch {
			case found:
				if skipReason == nil && r.Allow != e.Allowed && covers(filter, x.target) {
					x.overridden = fault.RuleOverrides.New(fault.RuleOfSubject.New(i+1, s.acl.Subject, r))
					return true
				}
			case skipReason != nil:
				if x.skipped.tryReserve() {
					x.skipped.text = append(x.skipped.text, fault.RuleSkipped.New(fault.RuleOfSubject.New(i+1, s.acl.Subject, r), skipReason))
				}
			case covers(filter, x.target):
				decides := *r // a copy, which the caller may modify
				e.Allowed, e.Subject, e.Rule, e.Index = r.Allow, s.acl.Subject, &decides, i
				if filter != r.Filter {
					x.expanded = filter
				}
				found = true
			case !r.Allow && r.Action != Request && topics.Overlaps(filter, x.target):
				if x.partialDenies.tryReserve() {
					x.partialDenies.text = append(x.partialDenies.text, fault.RuleBlocksPart.New(fault.RuleOfSubject.New(i+1, s.acl.Subject, r)))
				}
			}
		}
	}
	return found
}

// relevantActions returns the set of rule actions that can decide the action being explained.
func (x *explainer) relevantActions() Action {
	switch x.action {
	case Subscribe, Request:
		return subscribeActions
	case Receive:
		return deliveryActions
	}
	return x.action
}

// withRemarks returns the clause of a decision, followed by what the scan has noticed.
func (x *explainer) withRemarks(decision error) []error {
	all := slices.Concat([]error{decision}, x.skipped.clauses(), x.partialDenies.clauses())
	if x.overridden != nil {
		all = append(all, x.overridden)
	}
	return all
}

// explainNoMatch returns the clauses that explain a denial by default, when no rule matched.
func (x *explainer) explainNoMatch(p *Policy, sets []*ruleset, who error, target string) []error {
	subjects := make([]string, 0, len(sets))
	for _, s := range sets {
		subjects = append(subjects, s.acl.Subject)
	}
	all := []error{fault.AccessNoMatch.New(who, x.action, target, strings.Join(subjects, ", "))}
	if len(sets) == 0 {
		all[0] = fault.AccessNoRules.New(who, x.action, target)
	}
	if _, known := p.User(x.who.User); !known && x.who.User != "" {
		all = append(all, fault.AccessUserUnknown.New())
	}
	return append(all, x.skipped.clauses()...)
}
