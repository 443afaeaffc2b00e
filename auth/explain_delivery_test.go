package auth

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// The explanation of a filter agrees with what the broker decides for each topic that it matches.
func TestExplainDeliveryMatchesRights(t *testing.T) {
	all := []string{"a", "b", "c"}
	for i := 0; len(all[i]) < len("a/a/a"); i++ {
		all = append(all, all[i]+"/a", all[i]+"/b", all[i]+"/c")
	}
	filters := []string{"#", "+", "a", "a/#", "b/#", "a/+", "+/a", "+/+", "a/b", "a/b/#", "+/b/#", "a/+/b"}
	rule := rapid.Custom(func(t *rapid.T) Rule {
		return Rule{
			Allow: rapid.Bool().Draw(t, "allow"), Action: rapid.SampledFrom([]Action{Publish, Subscribe, Request, Receive}).Draw(t, "action"),
			Filter: rapid.SampledFrom(append([]string{"%u/#", "%c/#"}, filters...)).Draw(t, "filter"),
		}
	})
	rapid.Check(t, func(t *rapid.T) {
		rules, who := rapid.SliceOfN(rule, 0, 5), Who{User: "a"}
		acls := []ACL{{Subject: "user:a", Rules: rules.Draw(t, "own")}, {Subject: Everyone, Rules: rules.Draw(t, "common")}}
		p := NewPolicy(1, slices.Values([]User{{Name: "a"}}), slices.Values(acls))
		rights := p.RightsOf(who)
		for _, filter := range filters {
			seen := map[bool]bool{}
			for _, topic := range all {
				if topics.Match(filter, topic) {
					seen[rights.MayReceive(topic)] = true
				}
			}
			for _, prefix := range []string{"", "$share/g/"} {
				if e, partial := p.ExplainDelivery(who, prefix+filter); e.Allowed != seen[true] || partial != (len(seen) == 2) {
					t.Fatalf("%s: %v, partial %v, but the decisions are %v", prefix+filter, e, partial, seen)
				}
			}
		}
	})
}

func TestExplainDeliveryOfReplay(t *testing.T) {
	rules := []Rule{{true, Subscribe, "$history/#"}, {true, Request, "#"}, {true, Receive, "park/b2/#"}}
	p := NewPolicy(1, slices.Values([]User{}), slices.Values([]ACL{{Subject: Everyone, Rules: rules}}))
	for filter, want := range map[string][2]bool{"park/b1/#": {}, "park/b1/x": {}, "park/b2/#": {true, false}, "park/b2/x": {true, false}, "park/#": {true, true}} {
		if e, partial := p.ExplainDelivery(Who{}, "$history/last10/+/"+filter); [2]bool{e.Allowed, partial} != want {
			t.Errorf("%s: %v, partial %v", filter, e, partial)
		}
	}
}
