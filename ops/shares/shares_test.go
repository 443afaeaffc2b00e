package shares

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func newService(t *testing.T) (*Service, *opstest.Node) {
	n := opstest.NewNode(t)
	return &Service{Store: n.Store, Changes: n.Changes}, n
}

// join connects a member with a window of two.
func join(t *testing.T, n *opstest.Node, client, filter string) {
	t.Helper()
	claim := &logpb.Claim{Client: client, Expiry: 3600, Window: 2}
	r, err := n.Propose(t.Context(), &logpb.Item{Kind: &logpb.Item_Claim{Claim: claim}})
	if err != nil {
		t.Fatal(err)
	}
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{
		Client: client, Epoch: uint64(r.Claim.Epoch), Subscriptions: []*logpb.Subscription{{Filter: filter, Qos: 1}},
	}}})
}

func TestSetShare(t *testing.T) {
	s, n := newService(t)
	for _, step := range []struct {
		strategy, ifVersion string
		stored              fsm.ShareStrategy
		writes              bool
		refused             fault.Kind
	}{
		{"spread", "", "", false, ""},
		{"topic", "0", "topic", true, ""},
		{"topic", "", "topic", false, ""},
		{"first", "0", "topic", false, fault.Conflict},
		{"first", "client", "topic", false, fault.Conflict},
		{"first", "topic", "first", true, ""},
		{"First", "", "first", false, fault.Invalid},
		{"", "", "first", false, fault.Invalid},
		{"spread", "", "", true, ""},
	} {
		before := n.Index
		got, err := s.SetShare(t.Context(), api.ShareRequest{Name: "g", Strategy: step.strategy, IfVersion: step.ifVersion})
		if fault.KindOf(err) != step.refused || n.Store.Objects().Shares["g"] != step.stored ||
			(n.Index > before) != step.writes || (len(got.Warnings) == 1) != (err == nil) {
			t.Errorf("%+v: %+v, %v", step, got, err)
		}
	}
	join(t, n, "m", "$share/g/a")
	if got, err := s.SetShare(t.Context(), api.ShareRequest{Name: "g", Strategy: "topic"}); err != nil || got.Warnings != nil {
		t.Errorf("with a member: %+v, %v", got, err)
	}
}

func TestBadNames(t *testing.T) {
	s, _ := newService(t)
	const notAName = "is not the name of a share group"
	for name, want := range map[string]string{
		"": notAName, "a/b": notAName, "+": notAName, "a#": notAName, "a\x00": notAName, "\xff": notAName, "$share//x": notAName,
		"$share/g/x": `use only the name of its group, "g"`, strings.Repeat("n", maxNameBytes+1): "use at most 256",
	} {
		_, err := s.SetShare(t.Context(), api.ShareRequest{Name: name, Strategy: "topic"})
		if fault.KindOf(err) != fault.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", name, err)
		}
	}
	if _, err := s.ShowShare(t.Context(), "g"); fault.From(err).Code != fault.ShareNotFound {
		t.Errorf("an unknown group: %v", err)
	}
}

func TestShowSumsTheFilters(t *testing.T) {
	s, n := newService(t)
	n.MustPropose(putCommand("g", "first"))
	join(t, n, "m2", "$share/g/a")
	join(t, n, "m1", "$share/g/a")
	join(t, n, "m3", "$share/g/b")
	join(t, n, "m4", "$share/g/c")
	older := time.UnixMilli(1_800_000_000_000)
	n.Publish("b", 1, older)
	n.Publish("a", 5, older.Add(time.Minute))
	g, err := s.ShowShare(t.Context(), "g")
	if err != nil || g.Version != "first" || g.Backlog != 6 || g.Waiting != 3 || !g.Oldest.Equal(older) || len(g.Filters) != 3 {
		t.Fatalf("%+v, %v", g, err)
	}
	want := []api.ShareMember{
		{Client: "m1", Node: "a", State: "standby", QoS: 1, Window: 2},
		{Client: "m2", Node: "a", State: "active", QoS: 1, Held: 2, Window: 2},
	}
	if diff := cmp.Diff(want, g.Filters[0].Members); diff != "" {
		t.Error(diff)
	}
}

func TestListInPages(t *testing.T) {
	s, n := newService(t)
	join(t, n, "m1", "$share/pool-b/x")
	join(t, n, "m2", "$share/pool-b/y")
	join(t, n, "m3", "$share/other/x")
	n.MustPropose(putCommand("pool-a", "topic"))
	n.MustPropose(putCommand("pool-c", "client"))
	var got []string
	q := api.ShareQuery{Search: "POOL", Limit: 2}
	for range 2 {
		page, err := s.ListShares(t.Context(), q)
		if err != nil || *page.Total != 3 {
			t.Fatalf("%+v, %v", page, err)
		}
		for _, g := range page.Items {
			got = append(got, fmt.Sprint(g.Name, " ", g.Strategy, " ", len(g.Filters)))
		}
		q.Cursor = page.Next
	}
	if want := []string{"pool-a topic 0", "pool-b spread 2", "pool-c client 0"}; !cmp.Equal(got, want) || q.Cursor != "" {
		t.Errorf("got %q, then the cursor %q", got, q.Cursor)
	}
}

func TestMembersInPages(t *testing.T) {
	s, n := newService(t)
	for _, member := range []string{"m2 a", "m1 a", "m1 b", "m3 c", "m4 d"} {
		client, filter, _ := strings.Cut(member, " ")
		join(t, n, client, "$share/g/"+filter)
	}
	var got []string
	q := api.ShareMemberQuery{Name: "g", Limit: 2}
	for range 3 {
		page, err := s.ListShareMembers(t.Context(), q)
		if g := page.Group; err != nil || g.MemberCount != 4 || g.Connected != 4 || g.FilterCount != 4 {
			t.Fatalf("%+v, %v", page, err)
		}
		for _, m := range page.Items {
			got = append(got, m.Client+" "+strings.TrimPrefix(m.Filter, "$share/g/"))
		}
		q.Cursor = page.Next
	}
	if want := []string{"m1 a", "m2 a", "m1 b", "m3 c", "m4 d"}; !cmp.Equal(got, want) || q.Cursor != "" {
		t.Errorf("got %q, then the cursor %q", got, q.Cursor)
	}
	if _, err := s.ListShareMembers(t.Context(), api.ShareMemberQuery{Name: "g", Cursor: "-1"}); fault.KindOf(err) != fault.Invalid {
		t.Errorf("a negative cursor: %v", err)
	}
	brief, err := s.ListShares(t.Context(), api.ShareQuery{Brief: true})
	if err != nil || len(brief.Items[0].Filters) != briefFilters || len(brief.Items[0].Filters[0].Members) > 0 {
		t.Errorf("the brief list: %+v, %v", brief, err)
	}
}

func TestMetricsAreBounded(t *testing.T) {
	s, n := newService(t)
	reg := prometheus.NewRegistry()
	s.Registerer = reg
	if err := s.Register(new(api.Operations)); err != nil {
		t.Fatal(err)
	}
	join(t, n, "m", "$share/a/x")
	n.Publish("x", 5, time.Now().Add(-time.Hour))
	for i := range maxMeasuredFilters {
		n.MustPropose(putCommand(fmt.Sprint("g", i), "topic"))
	}
	all, err := reg.Gather()
	if err != nil || len(all) != 3 {
		t.Fatalf("%d metrics, %v", len(all), err)
	}
	age, backlog := all[0].Metric, all[1].Metric
	if len(backlog) != maxMeasuredFilters || backlog[0].Gauge.GetValue() != 5 || age[0].Gauge.GetValue() < 3599 {
		t.Errorf("%d series, the first %v and %v", len(backlog), backlog[0], age[0])
	}
}

func TestEndedGroupWaitsForAnOperator(t *testing.T) {
	s, n := newService(t)
	join(t, n, "m", "$share/g/a")
	n.Publish("a", 5, time.Now())
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "m"}}})
	if counts, ended := RefusedCounts(n.Store); len(counts) > 0 || !cmp.Equal(ended, []string{"g"}) {
		t.Errorf("for the alarms: %v and %v", counts, ended)
	}
	page, err := s.ListShareRefused(t.Context(), api.ShareRefusedQuery{Name: "g"})
	if err != nil || len(page.Items) != 5 || page.Items[0].Cause != "ended" {
		t.Errorf("listed: %+v, %v", page, err)
	}
	moved, err := s.RetryShareRefused(t.Context(), api.ShareSelection{Name: "g"})
	if err != nil || moved.Messages != 0 || moved.Left != 5 || !moved.NoMembers || !strings.Contains(moved.Full, "has no members") {
		t.Errorf("a retry without members: %+v, %v", moved, err)
	}
	join(t, n, "m", "$share/g/a")
	if counts, ended := RefusedCounts(n.Store); counts["g"] != 5 || len(ended) > 0 {
		t.Errorf("for the alarms, with a member: %v and %v", counts, ended)
	}
	if moved, err = s.RetryShareRefused(t.Context(), api.ShareSelection{Name: "g"}); err != nil || moved.Messages != 5 || moved.Full != "" {
		t.Errorf("a retry with a member: %+v, %v", moved, err)
	}
}

func TestPurgeDiscardsOnlyWhatWaitsInOneGroup(t *testing.T) {
	for _, strategy := range []string{"spread", "topic"} {
		s, n := newService(t)
		n.MustPropose(putCommand("g", strategy))
		join(t, n, "gone", "$share/g/a")
		n.Publish("a", 1, time.Now())
		n.MustPropose(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "gone"}}})
		join(t, n, "m1", "$share/g/a")
		join(t, n, "m2", "$share/g/b")
		join(t, n, "m3", "$share/other/a")
		n.Publish("a", 5, time.Now())
		n.Publish("b", 6, time.Now())

		q := api.ShareSelection{Name: "g", Backlog: true}
		if _, err := s.RetryShareRefused(t.Context(), q); fault.KindOf(err) != fault.Invalid {
			t.Errorf("a retry of the backlog: %v", err)
		}
		if _, err := s.DiscardShareRefused(t.Context(), api.ShareSelection{Name: "g", Backlog: true, Position: 1}); fault.KindOf(err) != fault.Invalid {
			t.Errorf("with a position: %v", err)
		}
		for _, want := range []int{7, 0} {
			if moved, err := s.DiscardShareRefused(t.Context(), q); err != nil || moved.Messages != want {
				t.Errorf("%s: %+v, %v, want %d messages", strategy, moved, err, want)
			}
		}
		if g, err := s.ShowShare(t.Context(), "g"); err != nil || g.Waiting != 0 || g.Backlog != 4 || g.Refused != 1 {
			t.Errorf("%s: %+v, %v", strategy, g, err)
		}
		if g, err := s.ShowShare(t.Context(), "other"); err != nil || g.Backlog != 5 {
			t.Errorf("%s: the other group is %+v, %v", strategy, g, err)
		}
	}
}
