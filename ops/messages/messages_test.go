package messages

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/explore"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

// The record of a publish is marked as frequent, so that it does not displace the records of changes.
func TestSenderIsRecorded(t *testing.T) {
	s := opstest.NewNode(t)
	svc := &Service{Cluster: s.Cluster, Store: s.Store, Changes: s.Changes}
	ctx := api.WithAsked(t.Context(), &api.Asked{Actor: "token erp", Operation: "retained/set", Frequent: true})
	if _, err := svc.proposeMessage(ctx, api.Message{Topic: "a", Payload: []byte("1"), Retain: true}); err != nil {
		t.Fatal(err)
	}
	if m, err := svc.RetainedAt(ctx, "a"); err != nil || m.Publisher != "$api/token erp" {
		t.Errorf("the publisher is %q (%v)", m.Publisher, err)
	}
	var newest *logpb.Audit
	if err := s.Store.Audit(func(r *logpb.Audit) bool { newest = r; return false }); err != nil {
		t.Fatal(err)
	}
	if !newest.GetBy().GetFrequent() {
		t.Errorf("the audit record is %v", newest)
	}
}

// The same holds for the topics of retained messages.
func TestLongRetainedTopics(t *testing.T) {
	const many, long = 60, 60_000
	var items []*logpb.Item
	for i := range many {
		items = append(items, PublishItem(api.Message{Topic: fmt.Sprintf("%02d%s", i, strings.Repeat("x", long)), Payload: []byte("x"), Retain: true}))
	}
	svc := &Service{Store: opstest.StoreWith(t, items...)}
	all := 0
	for q := (api.RetainedQuery{Limit: 1000}); all <= many; {
		p, err := svc.Retained(t.Context(), q)
		if err != nil || len(p.Items)*long > api.ListBytes+long {
			t.Fatalf("a page has %d: %v", len(p.Items), err)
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

// And for the filters of routes.
func TestFirstRoutes(t *testing.T) {
	all := []api.Route{{Filter: "aa"}, {Filter: "bb"}, {Filter: "cc"}}
	for _, tt := range []struct {
		limit, room, items int
		next               string
	}{{3, 100, 3, ""}, {2, 100, 2, "bb"}, {3, 4, 2, "bb"}, {3, 1, 1, "aa"}} {
		if p := firstRoutePage(all, tt.limit, tt.room); len(p.Items) != tt.items || p.Next != tt.next {
			t.Errorf("%+v: %d routes, next %q", tt, len(p.Items), p.Next)
		}
	}
}

func TestPublishedProperties(t *testing.T) {
	valid := api.MessageProperties{ContentType: "text/plain", ResponseTopic: "reply/7", CorrelationData: []byte{0, 255}, UserProperties: []api.UserProperty{{Name: "线", Value: "3"}}}
	wire := PublishItem(api.Message{Topic: "a", Properties: &valid}).GetAdminPublish().Properties
	if diff := cmp.Diff(&api.ShownProperties{MessageProperties: valid}, explore.DecodeProperties(wire)); diff != "" {
		t.Error(diff)
	}
	if fits, tooLarge := checkProperties(&valid, len(wire)), checkProperties(&valid, len(wire)-1); fits != nil || tooLarge == nil {
		t.Errorf("at the size limit: %v; beyond it: %v", fits, tooLarge)
	}
	for name, p := range map[string]api.MessageProperties{
		"wildcard":  {ResponseTopic: "reply/#"},
		"NUL":       {ContentType: "a\x00"},
		"not UTF-8": {UserProperties: []api.UserProperty{{Name: "\xff"}}},
		"long text": {UserProperties: []api.UserProperty{{Value: strings.Repeat("x", 1<<16)}}},
		"long data": {CorrelationData: make([]byte, 1<<16)},
	} {
		if err := checkProperties(&p, 1<<20); fault.KindOf(err) != fault.Invalid {
			t.Errorf("%s: %v", name, err)
		}
	}
}
