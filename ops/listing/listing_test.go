package listing_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/clients"
	"github.com/mqcluster/mqcluster/ops/messages"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

// A list ends when nobody waits for it, and is there for who does.
func TestListsEndWithWhoAsks(t *testing.T) {
	const many = 768 // three times as many as pass between two checks of the context
	var items []*logpb.Item
	for i := range many {
		name := fmt.Sprintf("c%04d", i)
		items = append(items,
			&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: name, Protocol: 5, Expiry: 3600}}},
			messages.PublishItem(api.Message{Topic: "t/" + name, Payload: []byte("x"), Retain: true}))
	}
	store := opstest.StoreWith(t, items...)
	sessions, retained := &clients.Service{Store: store, Changes: &change.Service{Store: store}}, &messages.Service{Store: store}
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for name, list := range map[string]func(context.Context) (int, error){
		"sessions": func(ctx context.Context) (int, error) {
			p, err := sessions.SessionPage(ctx, api.SessionQuery{Limit: many})
			return len(p.Items), err
		},
		"retained messages": func(ctx context.Context) (int, error) {
			p, err := retained.Retained(ctx, api.RetainedQuery{Limit: many})
			return len(p.Items), err
		},
		"retained messages of a filter": func(ctx context.Context) (int, error) {
			p, err := retained.Retained(ctx, api.RetainedQuery{Filter: "t/+", Limit: many})
			return len(p.Items), err
		},
	} {
		if got, err := list(t.Context()); got != many || err != nil {
			t.Errorf("%s: %d, %v", name, got, err)
		}
		if got, err := list(gone); got >= many || !errors.Is(err, context.Canceled) {
			t.Errorf("%s that nobody waits for: %d, %v", name, got, err)
		}
	}
}
