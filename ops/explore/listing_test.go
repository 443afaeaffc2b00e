package explore

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/natural"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// Paging through the merged pages of several sources yields each name once, in natural order, with the
// messages of all sources.
func TestPagesOfSeveralSources(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		name := rapid.Custom(func(t *rapid.T) string {
			return rapid.StringMatching(`[ab]?[0-9]{0,2}`).Draw(t, "name") + strings.Repeat("x", rapid.SampledFrom([]int{0, 0, 0, maxPageNameBytes}).Draw(t, "padding"))
		})
		sources := rapid.SliceOfN(rapid.SliceOfN(name, 0, 30), 1, 3).Draw(t, "sources")
		want, got := map[string]int64{}, map[string]int64{}
		for _, name := range slices.Concat(sources...) {
			want[name]++
		}
		var order []string
		for q := (treeQuery{Limit: rapid.IntRange(1, 6).Draw(t, "limit")}); ; {
			all := newPageBuilder(q)
			for _, names := range sources {
				one := newPageBuilder(q)
				for _, name := range names {
					if e := one.entryFor(name); e != nil {
						e.Messages++
					}
				}
				all.merge(one.page())
			}
			p := all.page()
			if len(p.Entries) > q.Limit || len(p.Entries) == 0 && p.Next != "" {
				t.Fatalf("a page has %d entries", len(p.Entries))
			}
			for _, e := range p.Entries {
				order, got[e.Name] = append(order, e.Name), e.Messages
			}
			if q.From = p.Next; p.Next == "" {
				break
			}
		}
		if !cmp.Equal(want, got) || len(order) != len(want) || !slices.IsSortedFunc(order, natural.Compare) {
			t.Fatalf("the pages have %.8q", order)
		}
	})
}

func TestQueries(t *testing.T) {
	all := []string{"plant", "plant/7/Temp", "plant/70", "planter/x", "/lead", "$SYS/temp"}
	for r, want := range map[api.TopicTreeQuery]string{
		{}:                        "plant plant… plant… planter… …",
		{System: true}:            "plant plant… plant… planter… … $SYS…",
		{Under: "plant/"}:         "7… 70",
		{Under: "/"}:              "lead",
		{Under: "$SYS/"}:          "temp",
		{Search: "tEmp"}:          "plant/7/Temp",
		{Search: "$sys"}:          "$SYS/temp",
		{Search: "plant/+"}:       "plant/70",
		{Search: "plant+"}:        "",
		{Under: "plant"}:          "invalid",
		{Under: "+/"}:             "invalid",
		{Under: "/", Search: "x"}: "invalid",
	} {
		q, err := parseTreeQuery(r)
		var got []string
		for _, topic := range all {
			if name, below, ok := q.entryName(topic); ok {
				got = append(got, name+map[bool]string{true: "…"}[below])
			}
		}
		if err != nil {
			got = []string{"invalid"}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%+v: %q, want %q", r, got, want)
		}
	}
}

// The order of values does not depend on clocks where the paths of the messages tell it.
func TestNewestValueWins(t *testing.T) {
	value := func(text string, at int64, source string, direct bool) entry {
		return entry{TopicEntry: api.TopicEntry{Name: "a", Value: payloadPreview([]byte(text), len(text), time.Unix(at, 0), source)}, Direct: direct}
	}
	ascending := []entry{
		value("retained", 9, api.SourceRetained, false), value("logged", 8, api.SourceLive, false),
		value("direct", 1, api.SourceLive, true), value("later direct", 2, api.SourceLive, true),
	}
	for i, a := range ascending {
		for j, b := range ascending {
			l := newPageBuilder(treeQuery{Limit: 1})
			l.merge(page{Entries: []entry{a}})
			l.merge(page{Entries: []entry{b}})
			if got := l.page().Entries[0].Value; got != ascending[max(i, j)].Value {
				t.Errorf("of %s and %s, %s is shown", a.Value.Payload, b.Value.Payload, got.Payload)
			}
		}
	}
}

func TestRecipientsAreCountedAndBounded(t *testing.T) {
	var all recipients
	for node := range 2 {
		var one recipients
		for i := 100_000 - node; i > 0; i -= 2 {
			one.add(api.Recipient{Client: fmt.Sprint("d", i), State: api.RecipientConnected})
		}
		one.add(api.Recipient{Client: strings.Repeat("x", 60_000), State: api.RecipientQueued})
		all.merge(one)
	}
	connected, queued := all.inState(api.RecipientConnected), all.inState(api.RecipientQueued)
	if connected.Count != 100_000 || len(connected.First) != RecipientsPerState {
		t.Fatalf("%d are counted and %d named", connected.Count, len(connected.First))
	}
	for i, r := range connected.First {
		if r.Client != fmt.Sprint("d", i+1) || r.Shortened {
			t.Errorf("recipient %d is %+v", i, r)
		}
	}
	if r := queued.First[0]; queued.Count != 2 || !r.Shortened || len(r.Client) > maxRecipientBytes {
		t.Errorf("%d are queued; the first has %d bytes", queued.Count, len(r.Client))
	}
}
