package auth

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"weak"
)

// Grant holds extra roles and ACL rules that a JWT or an authentication backend gives a user. It is read-only.
type Grant struct {
	Roles []string // evaluated after the user's own roles
	Rules []Rule   // evaluated after the user's own rules; see Policy for the full order

	// compiled returns the compiled Rules. It is nil unless the grant is shared.
	compiled func() *ruleset
}

// RuleTexts returns the rules in the text form that ParseRule accepts.
func (g *Grant) RuleTexts() (all []string) {
	for _, r := range g.Rules {
		all = append(all, r.String())
	}
	return all
}

func (g *Grant) String() string { return fmt.Sprintf("roles %q and rules %q", g.Roles, g.RuleTexts()) }

// Equal reports whether two grants have the same roles and rules, in the same order.
func (g *Grant) Equal(other *Grant) bool {
	return g == other || slices.Equal(g.Roles, other.Roles) && slices.Equal(g.Rules, other.Rules)
}

// These sizes are in bytes. Apply uses them to decide how a grant is stored, so a change needs a new feature level.
const (
	// A role or a rule takes this much memory beside its text, counting its record and its compiled form.
	roleOverhead = 32
	ruleOverhead = 200
	// minSharedGrant is the Size below which a copy of a grant costs less than sharing it.
	minSharedGrant = 1024
)

// Size estimates how many bytes of a node's memory a stored grant takes.
func (g *Grant) Size() (bytes int) {
	for _, role := range g.Roles {
		bytes += roleOverhead + len(role)
	}
	for _, r := range g.Rules {
		bytes += ruleOverhead + len(r.Filter)
	}
	return bytes
}

// Digest returns a hash that is the same for equal grants, or "" if g is too small to be shared. It is part of the stored format.
func (g *Grant) Digest() string {
	if g.Size() < minSharedGrant {
		return ""
	}
	text := binary.AppendUvarint(nil, uint64(len(g.Roles)))
	for _, role := range g.Roles {
		text = append(binary.AppendUvarint(text, uint64(len(role))), role...)
	}
	for _, r := range g.Rules {
		effect := byte('d')
		if r.Allow {
			effect = 'a'
		}
		text = append(binary.AppendUvarint(append(text, effect, byte(r.Action)), uint64(len(r.Filter))), r.Filter...)
	}
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

// sharedGrants has the large grants that are in use, by Digest. An entry goes when its grant is collected.
var sharedGrants = struct { //nolint:gochecknoglobals // The state and the connections share these immutable values.
	sync.Mutex
	byDigest map[string]weak.Pointer[Grant]
}{byDigest: map[string]weak.Pointer[Grant]{}}

// Shared returns a grant that equals g. If it is large, all clients with an equal one share it, and its compiled rules.
func (g *Grant) Shared() *Grant {
	return SharedGrant(g.Digest(), func() Grant { return Grant{Roles: g.Roles, Rules: g.Rules} })
}

// SharedGrant is Grant.Shared for a caller that knows the Digest. It calls build only if the grant is not in use yet.
func SharedGrant(digest string, build func() Grant) *Grant {
	if digest == "" {
		return new(build())
	}
	sharedGrants.Lock()
	defer sharedGrants.Unlock()
	if g := sharedGrants.byDigest[digest].Value(); g != nil {
		return g
	}
	g := new(build())
	rules := g.Rules
	g.compiled = sync.OnceValue(func() *ruleset { return compileRuleset(rules) })
	sharedGrants.byDigest[digest] = weak.Make(g)
	runtime.AddCleanup(g, forgetSharedGrant, digest)
	return g
}

func forgetSharedGrant(digest string) {
	sharedGrants.Lock()
	defer sharedGrants.Unlock()
	if sharedGrants.byDigest[digest].Value() == nil { // Otherwise an equal grant has taken its place.
		delete(sharedGrants.byDigest, digest)
	}
}

// rulesetAs returns the compiled rules of g, which an explanation reports under subject.
func (g *Grant) rulesetAs(subject string) *ruleset {
	var s *ruleset
	if g.compiled != nil {
		s = new(*g.compiled())
	} else {
		s = compileRuleset(g.Rules)
	}
	s.acl.Subject = subject
	return s
}

// RulesAbout returns those rules of g that can decide whether w may publish to topic. Only they need to be stored with
// a will or a delayed message. For a tenant's client, w has the short client ID, and topic is a short name.
func (g *Grant) RulesAbout(w Who, topic string) (rules []Rule) {
	for _, r := range g.Rules {
		if filter, skipReason := expandFilter(r.Filter, &w); r.Action&Publish != 0 && skipReason == nil && Covers(filter, topic) {
			rules = append(rules, r)
		}
	}
	return rules
}
