package auth

import (
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Rights are the compiled ACL permissions of one client under one Policy. They are immutable and safe for
// concurrent use, and no check allocates.
type Rights struct {
	publish   [][]compiledRule // one list per run of rules, in evaluation order
	subscribe [][]compiledRule
	receive   [][]compiledRule
	join      [][]compiledRule
	sparkplugAware

	// namespace is that of the client's tenant. The methods take stored names, and the rules have short ones.
	namespace  *tenancy.Namespace
	hasTenants bool // set for a client of the park, if the cluster has tenants
}

// Who holds the attributes of a client on which its ACL permissions depend.
type Who struct {
	User     string     // "" for an anonymous client
	ClientID string     // the stored ID, which names the client's tenant
	Cert     CertFields // empty without a client certificate
	// Grant holds the roles and rules from the client's JWT, or is nil.
	Grant *Grant
	// Answer holds the roles and rules that an HTTP backend has given this connection alone, or is nil. It takes the place
	// of any grant that is stored for the user.
	Answer *Grant
}

// RightsOf compiles the ACL permissions of a client. A user that the policy does not know, such as one named
// only by a certificate, gets the rules for its name and those of Everyone. A disabled user gets none.
func (p *Policy) RightsOf(w Who) *Rights {
	p, namespace, ok := p.viewFor(&w)
	if !ok {
		return new(Rights)
	}
	sets, _ := p.rulesetsFor(&w)
	r := &Rights{
		publish:   make([][]compiledRule, 0, len(sets)),
		subscribe: make([][]compiledRule, 0, len(sets)),
		receive:   make([][]compiledRule, 0, len(sets)),
	}
	r.sparkplugAware, r.namespace, r.hasTenants = p.sparkplugAware, namespace, p.HasTenants()
	for _, s := range sets {
		for _, run := range s.runs {
			if run.withPlaceholders != nil {
				run.compiledRules = compileRules(run.withPlaceholders, &w)
			}
			r.add(run.compiledRules)
		}
	}
	return r
}

func (r *Rights) add(c compiledRules) {
	if len(c.publish) > 0 {
		r.publish = append(r.publish, c.publish)
	}
	if len(c.subscribe) > 0 {
		r.subscribe = append(r.subscribe, c.subscribe)
	}
	if len(c.receive) > 0 {
		r.receive = append(r.receive, c.receive)
	}
	if len(c.join) > 0 {
		r.join = append(r.join, c.join)
	}
}

// MayPublish reports whether the ACLs let the client publish to topic, or name it in a will.
func (r *Rights) MayPublish(topic string) bool {
	name := r.publishName(topic)
	return allowsTopic(r.publish, name) && !r.IsSparkplugCertificate(name)
}

// MayPublishLater is MayPublish for a will or a delayed message that is due. Old Raft logs must replay as before, so it
// reserves only the park's topics for Sparkplug certificates.
func (r *Rights) MayPublishLater(topic string) bool {
	return allowsTopic(r.publish, r.publishName(topic)) && !r.IsSparkplugCertificate(topic)
}

// MayPublishByName is like MayPublish, but ignores rules with the $+ wildcard. Only the replay of old Raft logs needs it.
func (r *Rights) MayPublishByName(topic string) bool {
	for _, list := range r.publish {
		for i := range list {
			if !list[i].dollarWildcard && list[i].match(topic) {
				return list[i].allow
			}
		}
	}
	return false
}

// MayReceive reports whether a message with this topic may be delivered to the client. This enforces a deny
// rule that covers only a part of a filter that the client was allowed to subscribe to.
func (r *Rights) MayReceive(topic string) bool {
	topic = r.readName(topic)
	if r.guardsCertificate(topic, r.namespace != nil) {
		// Both permissions count, because imported rules may allow all deliveries and restrict only subscriptions.
		birth := topic[len(SparkplugCertificates):]
		return allowsTopic(r.receive, topic) && r.MaySubscribe(r.namespace.Topic(birth)) && allowsTopic(r.receive, birth)
	}
	return allowsTopic(r.receive, topic)
}

// MayReceiveFrom reports whether the client may subscribe to filter, and some rule lets it receive a part of what that
// matches before another denies all of it.
func (r *Rights) MayReceiveFrom(filter string) bool {
	_, inner, _ := topics.SplitShared(filter)
	name := r.readName(inner)
	for _, list := range r.receive {
		for _, c := range list {
			if Covers(c.filter, name) || c.allow && topics.Overlaps(c.filter, name) {
				return c.allow && r.MaySubscribe(inner)
			}
		}
	}
	return false
}

// MayJoin reports whether the client may be a member of the shared subscriptions of a group. It may if no rule
// matches, so that groups are open to all who can read their topics until an operator restricts them.
func (r *Rights) MayJoin(group string) bool {
	if r.namespace != nil {
		_, group = tenancy.SplitGroup(group)
	}
	for _, list := range r.join {
		for i := range list {
			if coversGroup(list[i].filter, group) {
				return list[i].allow
			}
		}
	}
	return true
}

// MaySubscribe reports whether the client may subscribe to filter. The first rule that covers the whole filter
// decides. $share/GROUP/FILTER needs that permission for FILTER, and MayJoin for GROUP.
func (r *Rights) MaySubscribe(filter string) bool {
	group, inner, shared := topics.SplitShared(filter)
	if inner = r.readName(inner); inner == "" || shared && !r.MayJoin(group) {
		return false
	}
	for _, list := range r.subscribe {
		for i := range list {
			if Covers(list[i].filter, inner) {
				return list[i].allow
			}
		}
	}
	return false
}

// allowsTopic reports whether the first rule that matches topic allows it. No match means denied.
func allowsTopic(lists [][]compiledRule, topic string) bool {
	if topic == "" {
		return false
	}
	for _, list := range lists {
		for i := range list {
			if list[i].match(topic) {
				return list[i].allow
			}
		}
	}
	return false
}

// ruleset is the ACL of one subject, compiled as far as it is the same for all clients.
type ruleset struct {
	acl ACL
	// hasInvalidRule can be true only for rules that were stored before rules were validated.
	hasInvalidRule bool
	runs           []ruleRun
}

// ruleRun is a sequence of rules that either all have placeholders, and are compiled for each client, or that all
// clients share in compiled form.
type ruleRun struct {
	withPlaceholders []Rule
	compiledRules
}

// compiledRules holds rules, grouped by the operation that they decide.
type compiledRules struct {
	publish, subscribe, receive, join []compiledRule
}

func newRuleset(a ACL) *ruleset {
	s := compileRuleset(slices.Clone(a.Rules))
	_, s.acl.Subject = tenancy.SplitSubject(a.Subject)
	return s
}

// compileRuleset returns a ruleset without a subject, which keeps rules.
func compileRuleset(rules []Rule) *ruleset {
	s := &ruleset{acl: ACL{Rules: rules}, hasInvalidRule: slices.ContainsFunc(rules, func(r Rule) bool { return r.Validate() != nil })}
	for len(rules) > 0 {
		perClient := hasPlaceholder(rules[0].Filter)
		end := slices.IndexFunc(rules, func(r Rule) bool { return hasPlaceholder(r.Filter) != perClient })
		if end < 0 {
			end = len(rules)
		}
		if perClient {
			s.runs = append(s.runs, ruleRun{withPlaceholders: rules[:end]})
		} else {
			s.runs = append(s.runs, ruleRun{compiledRules: compileRules(rules[:end], &Who{})})
		}
		rules = rules[end:]
	}
	return s
}

// compiledRule is an ACL rule with its placeholders expanded, prepared for fast topic matching.
type compiledRule struct {
	filter string
	// base is the filter without a trailing "/#". A topic matches if it equals base, or if subtree is set and
	// it is below base. If base itself has a wildcard, topics.Match decides instead.
	base                 string
	subtree, hasWildcard bool
	dollarWildcard       bool
	allow                bool
}

// compileRules compiles ACL rules for one client, in order. It omits those that are invalid or whose
// placeholders cannot be expanded.
func compileRules(rules []Rule, w *Who) (out compiledRules) {
	split := slices.ContainsFunc(rules, func(r Rule) bool { return r.Action == Receive || r.Action == Request })
	for _, r := range rules {
		filter, skipReason := expandFilter(r.Filter, w)
		if skipReason != nil || r.Validate() != nil {
			continue
		}
		c := compileRule(filter, r.Allow)
		if r.Action&Publish != 0 {
			out.publish = append(out.publish, c)
		}
		if r.Action&subscribeActions != 0 {
			out.subscribe = append(out.subscribe, c)
		}
		if r.Action == Join {
			out.join = append(out.join, c)
		}
		if split && r.Action&deliveryActions != 0 {
			out.receive = append(out.receive, c)
		}
	}
	if !split {
		out.receive = out.subscribe
	}
	return out
}

func compileRule(filter string, allow bool) compiledRule {
	c := compiledRule{filter: filter, allow: allow, base: filter, dollarWildcard: hasDollarWildcard(filter)}
	c.base, c.subtree = strings.CutSuffix(filter, "/#")
	c.hasWildcard = strings.ContainsAny(c.base, "+#")
	return c
}

func (c *compiledRule) match(topic string) bool {
	if c.dollarWildcard {
		return Covers(c.filter, topic)
	}
	if c.hasWildcard {
		return topics.Match(c.filter, topic)
	}
	rest, ok := strings.CutPrefix(topic, c.base)
	return ok && (rest == "" || c.subtree && rest[0] == '/')
}
