package auth

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"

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
