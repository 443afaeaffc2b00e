package clients

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/messages"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

// Pages are short where names are long, and all pages together have everybody.
func TestLongNames(t *testing.T) {
	const many = 60
	var items []*logpb.Item
	for i := range many {
		name := fmt.Sprintf("%02d%s", i, strings.Repeat("x", 60_000))
		items = append(items, &logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: name, Protocol: 5, Expiry: 3600}}})
	}
	svc := serviceWith(t, items...)
	all, q := 0, api.SessionQuery{Limit: 1000}
	for pages := 0; ; pages++ {
		p, err := svc.SessionPage(t.Context(), q)
		if err != nil || len(p.Items)*60_000 > api.ListBytes+60_000 || *p.Total != many {
			t.Fatalf("page %d has %d of %d: %v", pages, len(p.Items), *p.Total, err)
		}
		all += len(p.Items)
		if q.Cursor = p.Next; p.Next == "" {
			break
		}
	}
	if all != many {
		t.Errorf("the pages have %d of %d", all, many)
	}
}

// TestSessionsByQueue: a list says what waits for each session, and begins with the longest
// queue if it is to, in pages too.
func TestSessionsByQueue(t *testing.T) {
	items := []*logpb.Item{}
	for i, name := range []string{"a", "b", "c"} {
		items = append(items,
			&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: name, Protocol: 5, Expiry: 3600}}},
			&logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{
				Client: name, Epoch: uint64(session.At(2, 2*i)), Subscriptions: []*logpb.Subscription{{Filter: name, Qos: 1}},
			}}})
	}
	for _, topic := range []string{"b", "c", "b"} {
		items = append(items, messages.PublishItem(api.Message{Topic: topic, Payload: []byte("x"), QoS: 1}))
	}
	svc := serviceWith(t, items...)
	list, err := svc.SessionPage(t.Context(), api.SessionQuery{Sort: "queue", Limit: 10})
	if err != nil {
		t.Fatal(err)
	}
	got := ""
	for _, s := range list.Items {
		got += fmt.Sprintf("%s %d %d %t\n", s.Client, s.Queued, s.QueuedBytes, time.Since(s.Oldest) < time.Minute)
	}
	if diff := cmp.Diff("b 2 132 true\nc 1 66 true\na 0 0 false\n", got); diff != "" {
		t.Error(diff)
	}
	got = ""
	for q := (api.SessionQuery{Sort: "oldest", Limit: 1}); ; {
		p, err := svc.SessionPage(t.Context(), q)
		if err != nil || len(p.Items) != 1 || *p.Total != 3 {
			t.Fatalf("%+v, %v", p, err)
		}
		got += fmt.Sprint(p.Items[0].Client, p.Items[0].Waiting, " ")
		if q.Cursor = p.Next; p.Next == "" {
			break
		}
	}
	if got != "b2 c1 a0 " {
		t.Errorf("by the oldest message: %s", got)
	}
	if _, err := svc.SessionPage(t.Context(), api.SessionQuery{Sort: "size", Limit: 1}); fault.KindOf(err) != fault.Invalid {
		t.Errorf("an order that there is not: %v", err)
	}
}

func TestRecordedCursorOfASessionIsShown(t *testing.T) {
	got := toAPISubscription(&logpb.SessionSubscription{Subscription: new(logpb.Subscription), Playback: &logpb.Playback{After: uint64(session.At(4711, 3))}})
	if got.Cursor != "4711.3" {
		t.Errorf("the cursor is %q", got.Cursor)
	}
}

// serviceWith returns a service that reads the state after these items.
func serviceWith(t *testing.T, items ...*logpb.Item) *Service {
	store := opstest.StoreWith(t, items...)
	return &Service{Store: store, Changes: &change.Service{Store: store}}
}
