package auth

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

func manyRules(prefix string, count int) (rules []Rule) {
	for i := range count {
		rules = append(rules, Rule{Allow: true, Action: Both, Filter: fmt.Sprintf("%s/%d/#", prefix, i)})
	}
	return rules
}

func TestEqualGrantsAreShared(t *testing.T) {
	newGrant := func() *Grant { return &Grant{Roles: []string{"staff"}, Rules: manyRules("shared", 600)} }
	first := newGrant().Shared()
	if newGrant().Shared() != first {
		t.Error("equal grants are not shared")
	}
	for name, change := range map[string]func(*Grant){
		"effect": func(g *Grant) { g.Rules[7].Allow = false },
		"action": func(g *Grant) { g.Rules[7].Action = Publish },
		"filter": func(g *Grant) { g.Rules[7].Filter = "other" },
		"order":  func(g *Grant) { slices.Reverse(g.Rules) },
		"roles":  func(g *Grant) { g.Roles = []string{"st", "aff"} },
	} {
		other := newGrant()
		if change(other); other.Shared() == first || other.Equal(first) {
			t.Errorf("a grant with another %s counts as equal", name)
		}
	}
	digest := first.Digest()
	isKept := func() bool {
		runtime.GC()
		sharedGrants.Lock()
		defer sharedGrants.Unlock()
		_, kept := sharedGrants.byDigest[digest]
		return kept
	}
	if !poll.Until(time.Minute, time.Millisecond, func() bool { return !isKept() }) {
		t.Error("a grant that nobody uses is kept")
	}
}

func TestConnectionPaysOnlyForItsPlaceholders(t *testing.T) {
	rules := slices.Insert(manyRules("site", 9900), 5000, Rule{Allow: true, Action: Both, Filter: "devices/%u/#"})
	p := NewPolicy(1, nil, slices.Values([]ACL{{Everyone, rules}}))
	for name, w := range map[string]Who{
		"a subject's rules": {User: "m1"},
		"an answer":         {User: "m1", Answer: (&Grant{Rules: rules}).Shared()},
		"a JWT":             {User: "m1", Grant: (&Grant{Rules: rules}).Shared()},
	} {
		r := p.RightsOf(w)
		if !r.MayPublish("devices/m1/x") || r.MayPublish("devices/m2/x") || !r.MayReceive("site/9899/x") {
			t.Errorf("%s: the permissions are wrong", name)
		}
		again := p.RightsOf(w)
		own := 0
		for i, list := range again.publish {
			if &list[0] != &r.publish[i][0] {
				own += len(list)
			}
		}
		if own > 2 {
			t.Errorf("%s: each connection has its own copy of %d rules", name, own)
		}
	}
}

func drawRules(t *rapid.T) []Rule {
	filters := rapid.SampledFrom([]string{"#", "a/#", "a/+", "a/%u", "a/%c/#", "%u/#", "+/u", "$+/#", "$x/u", "a", "a/u"})
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Rule {
		return Rule{rapid.Bool().Draw(t, "allow"), rapid.SampledFrom([]Action{Publish, Subscribe, Both, Receive, Request}).Draw(t, "action"), filters.Draw(t, "filter")}
	}), 0, 12).Draw(t, "rules")
}

// ExplainTo goes through the rules one by one, whereas Rights has them in runs with and without placeholders.
func TestAnswerAgainstItsRules(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		p := NewPolicy(1, nil, slices.Values([]ACL{{Everyone, drawRules(t)}}))
		w := Who{User: "u", ClientID: "c", Answer: (&Grant{Rules: drawRules(t)}).Shared()}
		r := p.RightsOf(w)
		for _, topic := range []string{"a", "a/u", "a/c", "a/c/d", "u", "b/u", "$x/u", "$y"} {
			for action, got := range map[Action]bool{Publish: r.MayPublish(topic), Subscribe: r.MaySubscribe(topic), Receive: r.MayReceive(topic)} {
				if e := p.ExplainTo(w, action, topic); e.Allowed != got {
					t.Fatalf("%v %s: %t, but %s", action, topic, got, e)
				}
			}
			later := Who{User: "u", ClientID: "c", Answer: &Grant{Rules: w.Answer.RulesAbout(w, topic)}}
			if p.RightsOf(later).MayPublishLater(topic) != r.MayPublishLater(topic) {
				t.Fatalf("the rules about %s, %v, decide otherwise than all", topic, later.Answer)
			}
		}
	})
}

func TestAnswerReplacesTheStoredGrant(t *testing.T) {
	stored := User{Name: "u", Source: FromHTTP, Roles: []string{"limited"}, Grant: &Grant{Rules: []Rule{{true, Both, "old/#"}}}}
	p := NewPolicy(1, slices.Values([]User{stored}), slices.Values([]ACL{{RoleSubject("limited"), []Rule{{false, Both, "new/secret"}}}}))
	r := p.RightsOf(Who{User: "u", Answer: &Grant{Rules: []Rule{{true, Both, "new/#"}}}})
	if r.MayPublish("old/x") || !r.MayPublish("new/x") || r.MayPublish("new/secret") {
		t.Error("the answer must take the place of the stored grant, after the roles that an operator has given")
	}
}

// TestPrecedenceOfRules checks the order that the manual and the help of mqcluster acl state. The rules in one place allow
// a topic that those in all later places deny, and the reverse.
func TestPrecedenceOfRules(t *testing.T) {
	places := []string{"user", "token", "role", "backend", "backend's role", "token's role", "everyone"}
	for first, place := range places {
		for _, allow := range []bool{true, false} {
			rules := make([][]Rule, len(places))
			for i := first; i < len(places); i++ {
				rules[i] = []Rule{{Allow: (i == first) == allow, Action: Publish, Filter: "t"}}
			}
			user := User{Name: "u", Source: FromHTTP, Roles: []string{"own"}, Grant: &Grant{Rules: rules[3], Roles: []string{"backend"}}}
			p := NewPolicy(1, slices.Values([]User{user}), slices.Values([]ACL{
				{UserSubject("u"), rules[0]},
				{RoleSubject("own"), rules[2]},
				{RoleSubject("backend"), rules[4]},
				{RoleSubject("token"), rules[5]},
				{Everyone, rules[6]},
			}))
			rights := p.RightsOf(Who{User: "u", Grant: &Grant{Rules: rules[1], Roles: []string{"token"}}})
			if got := rights.MayPublish("t"); got != allow {
				t.Errorf("%s: MayPublish is %t, although the rule there comes first", place, got)
			}
		}
	}
}
