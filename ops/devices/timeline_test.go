package devices

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// timelineTexts pages through events that are ten seconds apart, as DeviceTimeline does.
func timelineTexts(t *testing.T, limit int, events ...*logpb.DeviceEvent) (texts []string) {
	t.Helper()
	for q := (api.TimelineQuery{Client: "c"}); ; {
		query, _, err := timelineQuery(q, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		p := timelinePage{limit: limit, bytesLeft: api.ListBytes}
		for i, e := range slices.Backward(events) {
			body, _ := proto.Marshal(e)
			r := fsm.Record{Offset: fsm.Offset{Pos: session.At(7, 0), N: uint32(i)}, Time: int64(i+1) * 10_000, Body: body}
			if (query.Before.IsZero() || r.Offset.Compare(query.Before) < 0) && !p.add(fsm.StreamRecord{Record: r}) {
				break
			}
		}
		page := p.timeline()
		if len(page.Items) > limit {
			t.Fatalf("%d events on a page of %d", len(page.Items), limit)
		}
		for _, e := range page.Items {
			texts = append(texts, e.Kind+": "+e.Text)
		}
		if q.Cursor = page.Next; q.Cursor == "" {
			return texts
		}
	}
}

func TestTimelinePages(t *testing.T) {
	events := []*logpb.DeviceEvent{
		{Kind: uint32(fsm.DeviceTrimmed)},
		{Kind: uint32(fsm.DeviceForgotten)},
		{Kind: uint32(fsm.DeviceConnected), Address: "192.0.2.1:1", User: "u", Node: "a", Expiry: 60},
		{Kind: uint32(fsm.DeviceSubscribed), Subscriptions: []*logpb.DeviceSubscription{{Filter: "cmd/#", Qos: 1}}},
		{Kind: uint32(fsm.DeviceDisconnected), Reason: uint32(fsm.ReasonTakenOver), Since: 30_000, QuietMs: 9000},
		{Kind: uint32(fsm.DeviceSessionEnded), Reason: uint32(fsm.SessionCleanStart)},
		{Kind: uint32(fsm.DeviceConnected), Address: "192.0.2.2:2", Node: "b"},
		{Kind: uint32(fsm.DeviceTrimmed), Reason: fsm.TrimBytes, To: uint64(session.At(5, 3))},
		{Kind: uint32(fsm.DeviceDisconnected), Reason: uint32(fsm.ReasonProtocolError), Detail: "unexpected packet", Since: 70_000},
	}
	want := []string{
		"disconnected: protocol error (unexpected packet); connected for 20s",
		"trimmed: queue.max_bytes dropped the queued messages up to position 5.3",
		"connected: from 192.0.2.2:2 without a user on node b, clean session",
		"session_ended: the client asked for a new session",
		"disconnected: taken over by a newer connection from 192.0.2.2:2 without a user on node b; connected for 20s, last packet 9s earlier",
		"subscribed: cmd/# (QoS 1)",
		"connected: from 192.0.2.1:1 as u on node a, new persistent session",
	}
	for limit := 3; limit <= len(want)+1; limit++ {
		if diff := cmp.Diff(want, timelineTexts(t, limit, events...)); diff != "" {
			t.Errorf("pages of %d (-want +got):\n%s", limit, diff)
		}
	}
	if got := timelineTexts(t, 1, events...); len(got) != len(want) {
		t.Errorf("pages of one event: %q", got)
	}
}

func TestInvalidTimelineQueries(t *testing.T) {
	for _, q := range []api.TimelineQuery{{}, {Client: fsm.AllClients}, {Client: "c", Since: "x"}, {Client: "c", Until: "x"}, {Client: "c", Cursor: "x"}} {
		if _, _, err := timelineQuery(q, time.Now()); err == nil {
			t.Errorf("%+v was accepted", q)
		}
	}
}
