package auth

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// What is said about a filter must hold for each topic that it matches.
func TestFilterSummariesAgreeWithMayReceive(t *testing.T) {
	filters := []string{"#", "+", "+/#", "a", "a/#", "a/+", "a/b", "+/b", "a/+/c", "b/#", "$x/#", "$+/#"}
	names := []string{"a", "b", "a/a", "a/b", "b/b", "a/b/c", "a/a/c", "$x/b", "$y/b"}
	seed.Check(t, func(rt *rapid.T) {
		draw := func() *Rights {
			g := new(Grant)
			for range rapid.IntRange(0, 3).Draw(rt, "rules") {
				g.Rules = append(g.Rules, Rule{
					Allow: rapid.Bool().Draw(rt, "allow"), Filter: rapid.SampledFrom(filters).Draw(rt, "rule"),
					Action: rapid.SampledFrom([]Action{Subscribe, Receive}).Draw(rt, "action"),
				})
			}
			return new(Policy).RightsOf(Who{User: "u", Grant: g})
		}
		x, y := draw(), draw()
		for _, filter := range filters {
			areEqual := bytes.Equal(x.AppendReceiveRules(nil, filter), y.AppendReceiveRules(nil, filter))
			for _, name := range names {
				if topics.Match(filter, name) && (x.ReceivesAllOf(filter) && !x.MayReceive(name) || areEqual && x.MayReceive(name) != y.MayReceive(name)) {
					rt.Fatalf("the summary of %s is wrong for %s", filter, name)
				}
			}
		}
	})
}

func TestTenantReceivesAllOfAFilterThatNoSystemTopicMatches(t *testing.T) {
	r := new(Policy).RightsOf(Who{User: "u", Grant: &Grant{Rules: []Rule{{Action: Subscribe, Filter: "lab/x"}, {Allow: true, Action: Subscribe, Filter: "#"}}}})
	r.namespace = tenancy.NewNamespace("acme", "t/")
	for filter, want := range map[string]bool{"t/jobs/#": true, "t/lab/#": false, "t/#": false, "t/+/a": false, "t/$a": false, "other/jobs": false} {
		if got := r.ReceivesAllOf(filter); got != want {
			t.Errorf("%s: got %t", filter, got)
		}
	}
}
