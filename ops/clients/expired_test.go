package clients

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/ops/messages"
)

func TestExpiredMessagesAreNotQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Each queue has messages that expire (e) or that do not (k).
		queues := []struct{ client, messages string }{{"all", "eee"}, {"first", "eek"}, {"later", "kee"}, {"online", "ee"}, {"sent", "ee"}}
		var items []*logpb.Item
		next := func() uint64 { return uint64(session.At(2, len(items))) }
		for _, q := range queues {
			epoch := next()
			items = append(items,
				&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: q.client, Protocol: 5, Expiry: 3600}}},
				&logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{
					Client: q.client, Epoch: epoch, Subscriptions: []*logpb.Subscription{{Filter: q.client, Qos: 1}},
				}}})
			release := &logpb.Release{Client: q.client, Epoch: epoch}
			if q.client == "sent" {
				release.Inflight = []*logpb.Inflight{{Pos: next(), PacketId: 1}}
			}
			for _, kind := range q.messages {
				m := api.Message{Topic: q.client, Payload: []byte{byte(kind)}, QoS: 1}
				if kind == 'e' {
					m.Expiry = new(uint32(1))
				}
				items = append(items, messages.PublishItem(m))
			}
			if q.client != "online" {
				items = append(items, &logpb.Item{Kind: &logpb.Item_Release{Release: release}})
			}
		}
		svc := serviceWith(t, items...)
		time.Sleep(1001 * time.Millisecond) // advances synctest's clock

		list, err := svc.SessionPage(t.Context(), api.SessionQuery{Limit: 10})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, row := range list.Items {
			shown, err := svc.ShowSession(t.Context(), row.Client)
			if err != nil {
				t.Fatal(err)
			}
			listed := ""
			for q := (api.QueueQuery{Client: row.Client, Limit: 1}); ; {
				page, err := svc.QueuedMessages(t.Context(), q)
				if err != nil {
					t.Fatal(err)
				}
				for _, m := range page.Items {
					listed += string(m.Payload)
				}
				if q.Cursor = page.Next; page.Next == "" {
					break
				}
			}
			if shown.Waiting != shown.Queued || (shown.Queued == 0) != (shown.QueuedBytes == 0) || (shown.Queued == 0) != shown.Oldest.IsZero() {
				t.Errorf("the figures disagree: %+v", shown.SessionState)
			}
			got = append(got, fmt.Sprintf("%s: list %d+%d, shown %d+%d, %q", row.Client, row.Queued, row.Expired, shown.Queued, shown.Expired, listed))
		}
		want := []string{
			`all: list 0+3, shown 0+3, ""`,
			`first: list 1+2, shown 1+2, "k"`,
			`later: list 3+0, shown 1+2, "k"`,
			`online: list 2+0, shown 2+0, "ee"`,
			`sent: list 2+0, shown 1+1, "e"`,
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Error(diff)
		}
	})
}
