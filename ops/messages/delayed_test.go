package messages

import (
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestListAndCancelDelayed(t *testing.T) {
	n := opstest.NewNode(t)
	s := &Service{Store: n.Store, Changes: n.Changes}
	for i, topic := range []string{"b/3", "a/3", "a/2", "b/2", "a/1", "b/1"} {
		put := &logpb.DelayedPut{Seconds: uint32(100 - i), Message: &logpb.Delayed{Topic: topic, FromApi: true}}
		n.MustPropose(&logpb.Item{Kind: &logpb.Item_DelayedPut{DelayedPut: put}})
	}
	first, err := s.ListDelayed(t.Context(), api.DelayedQuery{Filter: "a/#", Limit: 2})
	if err != nil || len(first.Items) != 2 || first.Items[0].Topic != "a/1" || first.Items[1].Topic != "a/2" {
		t.Fatalf("the first page: %+v, %v", first, err)
	}
	if _, err := s.CancelDelayed(t.Context(), first.Items[1].Position); err != nil {
		t.Fatal(err)
	}
	if _, err := s.CancelDelayed(t.Context(), first.Items[1].Position); err == nil || fault.From(err).Code != fault.DelayedNotFound {
		t.Errorf("cancelling again: %v", err)
	}
	last, err := s.ListDelayed(t.Context(), api.DelayedQuery{Filter: "a/#", Limit: 1, Cursor: first.Next})
	if err != nil || len(last.Items) != 1 || last.Items[0].Topic != "a/3" || last.Next != "" {
		t.Errorf("the last page: %+v, %v", last, err)
	}
	for _, q := range []api.DelayedQuery{{Filter: "a/#/b"}, {Filter: "$delayed/#"}, {Cursor: "x"}} {
		if _, err := s.ListDelayed(t.Context(), q); fault.KindOf(err) != fault.Invalid {
			t.Errorf("%+v: %v", q, err)
		}
	}
}
