package auth

import (
	"errors"
	"fmt"
	"slices"
	"strings"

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
			e.Why += "; " + join.Why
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
		return Explanation{Index: -1, Why: fmt.Sprintf("no client can %s %q: %v", action, target, err)}
	}
	outer := p.explainRules(w, action, target)
	if !outer.Allowed {
		return outer
	}
	inner := p.explainRules(w, action, original)
	if !inner.Allowed {
		inner.Why = "a replay also needs permission for the original topics, and " + inner.Why
		return inner
	}
	outer.Why += "; for the original topics, " + inner.Why
	return outer
}

func (p *Policy) explainRules(w Who, action Action, target string) Explanation {
	if action == Both {
		if e := p.ExplainTo(w, Publish, target); !e.Allowed {
			return e
		}
		return p.ExplainTo(w, Subscribe, target)
	}
	user := w.User
	who := fmt.Sprintf("user %q", user)
	u, _ := p.User(user)
	if u.Source != "" {
		who += " (from " + u.Source + ")"
	}
	switch {
	case user == "":
		who = fmt.Sprintf("an anonymous client with client ID %q", w.ClientID)
	case w.ClientID != "":
		who += fmt.Sprintf(" as client %q", w.ClientID)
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
			err = errors.New("name of a group cannot be empty or contain /, + or #")
		}
	default:
		err = fmt.Errorf("%v is unknown: use publish, subscribe or both", action)
	}
	if err != nil {
		e.Why = fmt.Sprintf("cannot check %q: the %v", target, err)
		return e
	}
	if of, ok := StateOf(target); ok && of == w.ClientID && action == Publish {
		e.Allowed, e.Why = true, fmt.Sprintf("client %q may publish its connection state to this topic without a rule, as bridges do", of)
		return e
	}
	if p.viewOf != "" && inner != target && tenancy.IsBroadcast(inner) {
		e.Why = "no rule can allow a tenant's client a shared subscription to $park"
		return e
	}
	closedToTenant := p.viewOf != "" && tenancy.IsBroadcast(target)
	if action == Publish && (Reserved(target) || topics.IsDelayed(target) || p.IsSparkplugCertificate(target) || closedToTenant) {
		e.Why = fmt.Sprintf("%q has a prefix that is reserved for the server: no rule can allow a client to publish to it", target)
		return e
	}
	sets, disabled := p.rulesetsFor(&w)
	if disabled {
		e.Why = fmt.Sprintf("user %q is disabled and has no permissions", user)
		return e
	}
	x := explainer{who: &w, action: action, target: inner}
	doing := fmt.Sprintf("%s may not %s %q", who, action, target)
	if !x.findDecidingRule(sets, &e) {
		e.Why = doing + ": " + x.explainNoMatch(p, sets, user)
		if e.Allowed = action == Join; e.Allowed {
			e.Why = fmt.Sprintf("%s may join %q, because no join rule denies it%s", who, target, x.formatRemarks())
		}
		return e
	}
	if e.Allowed {
		doing = fmt.Sprintf("%s may %s %q", who, action, target)
	}
	subject := e.Subject
	if role, is := strings.CutPrefix(subject, rolePrefix); is && u.Grant != nil && slices.Contains(u.Grant.Roles, role) {
		subject += " (a role from " + u.Source + ")"
	}
	e.Why = fmt.Sprintf("%s by rule %d of %s, %q%s", doing, e.Index+1, subject, e.Rule, x.formatRemarks())
	return e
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
	overridden string
}

// remarks holds the first maxRemarks sentences of one kind for an Explanation, and counts the rest.
type remarks struct {
	text    []string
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

func (n *remarks) String() string {
	out := strings.Join(n.text, "; ")
	if n.omitted > 0 {
		out += fmt.Sprintf("; and %d others", n.omitted)
	}
	return out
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
				if skipReason == "" && r.Allow != e.Allowed && covers(filter, x.target) {
					x.overridden = fmt.Sprintf("it takes precedence over rule %d of %s, %q, which would give the opposite result", i+1, s.acl.Subject, r)
					return true
				}
			case skipReason != "":
				if x.skipped.tryReserve() {
					x.skipped.text = append(x.skipped.text, fmt.Sprintf("rule %d of %s, %q, is skipped: %s", i+1, s.acl.Subject, r, skipReason))
				}
			case covers(filter, x.target):
				decides := *r // a copy, which the caller may modify
				e.Allowed, e.Subject, e.Rule, e.Index = r.Allow, s.acl.Subject, &decides, i
				if filter != r.Filter {
					x.expanded = filter
				}
				found = true
			case !r.Allow && topics.Overlaps(filter, x.target):
				if x.partialDenies.tryReserve() {
					x.partialDenies.text = append(x.partialDenies.text, fmt.Sprintf("rule %d of %s, %q, blocks delivery of the messages it matches", i+1, s.acl.Subject, r))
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

func (x *explainer) formatRemarks() string {
	var b strings.Builder
	if x.expanded != "" {
		fmt.Fprintf(&b, " (expanded to %q)", x.expanded)
	}
	for _, n := range []remarks{x.skipped, x.partialDenies} {
		if len(n.text) > 0 {
			b.WriteString("; " + n.String())
		}
	}
	if x.overridden != "" {
		b.WriteString("; " + x.overridden)
	}
	return b.String()
}

// explainNoMatch returns the sentence that explains a denial by default, when no rule matched.
func (x *explainer) explainNoMatch(p *Policy, sets []*ruleset, user string) string {
	subjects := make([]string, 0, len(sets))
	for _, s := range sets {
		subjects = append(subjects, s.acl.Subject)
	}
	why := "no rule for " + strings.Join(subjects, ", ") + " matches, and access is denied by default"
	if len(sets) == 0 {
		why = "there are no rules for the user, its roles or *, and access is denied by default"
	}
	if _, known := p.User(user); !known && user != "" {
		why += "; the user does not exist, so it has no roles"
	}
	if len(x.skipped.text) > 0 {
		why += "; " + x.skipped.String()
	}
	return why
}
