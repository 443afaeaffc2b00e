package fsm

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

const playbackFilter = "$history/2h/+/plant/#"

func (r *tape) startPlayback(client string, epoch uint64, after session.Pos) session.Pos {
	r.t.Helper()
	return r.admin("a", &logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{Client: client, Epoch: epoch, Subscriptions: []*logpb.Subscription{
		{Filter: playbackFilter, Qos: 1, Start: PlaybackRecord(0, playback.Cursor{After: after})},
	}}}}).Pos
}

func playbackReport(at, after session.Pos, gap bool) []*logpb.PlaybackProgress {
	return []*logpb.PlaybackProgress{{Filter: playbackFilter, Playback: PlaybackRecord(at, playback.Cursor{After: after, Gap: gap})}}
}

func (r *tape) reportPlayback(client string, epoch uint64, at, after session.Pos, gap bool) {
	r.t.Helper()
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Sessions: []*logpb.SessionProgress{
		{Client: client, Epoch: epoch, Playbacks: playbackReport(at, after, gap)},
	}}}})
}

func (r *tape) putSink(name string, since *int64, filter string) Result {
	r.t.Helper()
	return r.admin("a", &logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: &logpb.ConnectorPut{
		Name: name, Spec: []byte("{}"), Level: levelHistory, Since: since, Subscriptions: []*logpb.Subscription{{Filter: filter, Qos: 1, RetainHandling: 2}},
	}}})
}

func (r *tape) claimSink(name string) uint64 {
	r.t.Helper()
	_, epoch := r.connect("a", &logpb.Claim{Client: ConnectorClient(name), User: ConnectorUser, Expiry: session.Never, Connector: r.store.Connectors()[name].Version})
	return epoch
}

func (r *tape) settleBackfill(name string, epoch uint64, by *logpb.Backfill) {
	r.t.Helper()
	r.admin("a", &logpb.Item{Kind: &logpb.Item_ConnectorNote{ConnectorNote: &logpb.ConnectorNote{
		Name: name, Version: r.store.Connectors()[name].Version, Settlement: &logpb.Settlement{Epoch: epoch, Backfill: by},
	}}})
}

// goldenPlayback uses every field that playbacks and backfills have added to the Raft log and the state.
func goldenPlayback(r *tape) {
	_, e := r.connect("a", &logpb.Claim{Client: "playback", Expiry: session.Never})
	at := r.startPlayback("playback", e, 5)
	r.reportPlayback("playback", e, at, 6, false)
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "playback", Epoch: e, Playbacks: playbackReport(at, 7, true)}}})
	r.putSink("backfill", new(int64(1000)), "plant/#")
	r.settleBackfill("backfill", r.claimSink("backfill"), &logpb.Backfill{After: 7, Time: 2000, Messages: 3, Gaps: 1})
}

func TestPlaybackCursor(t *testing.T) {
	r := newTape(t)
	want := func(when string, after session.Pos, gap bool) {
		t.Helper()
		if got := r.store.state.sessions["c"].historyReplays(); len(got) != 1 || got[0].Cursor != (playback.Cursor{After: after, Gap: gap}) {
			t.Fatalf("%s: %+v, want after %d, gap %v", when, got, after, gap)
		}
	}
	_, e := r.connect("a", &logpb.Claim{Client: "c", Expiry: session.Never})
	at := r.startPlayback("c", e, 10)
	want("at first", 10, false)
	r.reportPlayback("c", e, at, 20, false)
	r.reportPlayback("c", e, at, 20, true)
	want("after a gap", 20, true)
	r.reportPlayback("c", e, at, 20, false)
	r.reportPlayback("c", e, at, 15, false)
	want("after late reports", 20, true)
	r.startPlayback("c", e, 90)
	r.subscribe("a", "c", e, 0, playbackFilter)
	want("after subscribing again", 20, true)

	r.down("a")
	r.up("a")
	r.reportPlayback("c", e, at, 30, false)
	res, e := r.connect("a", &logpb.Claim{Client: "c", Expiry: session.Never})
	if got := res.Claim; len(got.Playbacks) != 1 || got.Playbacks[0].At != at || got.Playbacks[0].Cursor.After != 20 || len(got.Replays) != 0 {
		t.Fatalf("claimed %+v", got)
	}
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: &logpb.Unsubscribe{Client: "c", Epoch: e, Filters: []string{playbackFilter}}}})
	next := r.startPlayback("c", e, 5)
	r.reportPlayback("c", e, at, 40, false)
	want("after a report for the earlier subscription", 5, false)
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "c", Epoch: e, Playbacks: playbackReport(next, 6, true)}}})
	want("after the release", 6, true)

	loaded, err := loadState(r.store.gen.Load().db, "a")
	require.NoError(t, err)
	equal(t, "loaded", loaded.sessions["c"].historyReplays(), r.store.state.sessions["c"].historyReplays())
}

func TestPlaybackNeedsItsLevel(t *testing.T) {
	r := newTape(t)
	_, e := r.connect("a", &logpb.Claim{Client: "c", Expiry: session.Never})
	r.store.state.reached = levelHistory - 1
	r.reportPlayback("c", e, r.startPlayback("c", e, 10), 20, false)
	if got := r.store.Session("c").Subscriptions[0]; got.Playback != nil || got.Subscription.Start != nil {
		t.Errorf("stored %v", got)
	}
}

func TestBackfill(t *testing.T) {
	r := newTape(t)
	want := func(when, name string, b *logpb.Backfill) {
		t.Helper()
		if got := r.store.Connectors()[name].Backfill; !proto.Equal(got, b) {
			t.Fatalf("%s: %v, want %v", when, got, b)
		}
	}
	at := uint64(r.putSink("k", new(int64(1000)), "plant/#").Pos)
	r.putSink("k", new(int64(5000)), "plant/#")
	if r.store.Connectors()["k"].Version != at {
		t.Error("the same connector with a later start counts as an edit")
	}
	first := r.claimSink("k")
	r.settleBackfill("k", first, &logpb.Backfill{After: 7, Time: 2000, Messages: 3, Gaps: 1})
	r.settleBackfill("k", first, &logpb.Backfill{After: 7, Time: 2000, Messages: 3, Gaps: 1})
	r.putSink("k", new(int64(9000)), "plant/a")
	second := r.claimSink("k")
	r.settleBackfill("k", first, &logpb.Backfill{After: 8, Messages: 1})
	want("after an edit", "k", &logpb.Backfill{Since: 1000, Until: at, After: 7, Time: 2000, Messages: 3, Gaps: 1})
	r.settleBackfill("k", second, &logpb.Backfill{After: at, Messages: 2, Done: true})
	r.putSink("k", nil, "plant/b")
	want("at the end", "k", &logpb.Backfill{Since: 1000, Until: at, After: at, Time: 2000, Messages: 5, Gaps: 1, Done: true})

	at = uint64(r.putSink("cancelled", new(int64(0)), "a").Pos)
	r.putSink("cancelled", nil, "b")
	want("without since", "cancelled", &logpb.Backfill{Until: at, Done: true, Cancelled: true})
	r.putSink("old", nil, "a")
	r.putSink("old", new(int64(0)), "b")
	want("with since added", "old", nil)
}
