package bridge

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

func TestDisjoint(t *testing.T) {
	for lines, want := range map[string]string{
		"a/# b/#": "a/# b/#", "a/b/# a/#": "a/#", "a a/#": "a/#", "a/+/t a/1/+": "a/+/+", "a/+ +/b/#": "+/+/#", "# $SYS/#": "# $SYS/#", "a/1 b/1 +/1": "+/1",
	} {
		var subs []session.Subscription
		for filter := range strings.FieldsSeq(lines) {
			subs = append(subs, session.Subscription{Filter: filter})
		}
		var got []string
		for _, g := range groupOverlapping(subs) {
			got = append(got, g.Filter)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %s", lines, got, want)
		}
	}
}

// Whatever a line matches, exactly one subscription brings, at no lower QoS.
func TestDisjointBringsOneCopy(t *testing.T) {
	levels := func(of ...string) *rapid.Generator[string] {
		return rapid.Map(rapid.SliceOfN(rapid.SampledFrom(of), 1, 3), func(l []string) string { return strings.Join(l, "/") })
	}
	line := rapid.Custom(func(t *rapid.T) session.Subscription {
		filter := levels("a", "b", "$c", "+").Draw(t, "filter") + rapid.SampledFrom([]string{"", "/#"}).Draw(t, "end")
		return session.Subscription{Filter: filter, QoS: rapid.ByteRange(0, 2).Draw(t, "qos")}
	})
	seed.Check(t, func(t *rapid.T) {
		lines := rapid.SliceOfN(line, 1, 6).Draw(t, "lines")
		groups := groupOverlapping(lines)
		for _, topic := range rapid.SliceOfN(levels("a", "b", "$c"), 20, 20).Draw(t, "topics") {
			bring := slices.DeleteFunc(slices.Clone(groups), func(g filterGroup) bool { return !topics.Match(g.Filter, topic) })
			for _, l := range lines {
				if topics.Match(l.Filter, topic) && (len(bring) != 1 || bring[0].QoS < l.QoS || topics.ValidFilter(bring[0].Filter) != nil) {
					t.Fatalf("%s comes by %+v", topic, bring)
				}
			}
		}
	})
}
