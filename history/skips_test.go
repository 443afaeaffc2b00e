package history

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// skip reports a message of history a that was skipped before the given messages were recorded.
func (r *recorder) skip(meanwhile string) {
	skip := &fsm.Segment{
		Stream: r.store.Catalogue().History("a").Messages, Gap: fsm.GapStorageFull, Count: 1,
		First: fsm.EndOf(session.At(r.index+1, 0) - 1), FirstTime: r.now.UnixMilli(),
	}
	r.publish(meanwhile)
	skip.LastTime = r.now.UnixMilli()
	r.item(fsm.SkipItem(skip))
}

func TestSkippedMessagesAreAGap(t *testing.T) {
	r := newRecorder(t)
	r.record("a")
	r.record("b")
	r.publish("a1")
	follower := r.want("a1", r.locate("earliest", "a/#"), "a/#")
	r.skip("a2 b1 a3")
	r.publish("a4 a5")

	r.want("a1 gap a2 gap a3 gap a4 a5", r.locate("earliest", "a/#"), "a/#")
	r.want("gap a2 gap a3 gap a4 a5", follower, "a/#")
	r.want("a1 gap", r.locate("earliest", "a/1"), "a/1")
	r.want("a5", r.locate(r.offsets["a4"].String(), "a/#"), "a/#")
	r.want("b1", r.locate("earliest", "b/#"), "b/#")
	for _, from := range []string{"earliest", time.UnixMilli(r.offsets["a3"].Millis).Format(time.RFC3339)} {
		page, err := r.Read(playback.Query{Filters: []string{"a/4"}, From: r.locate(from, "a/4")})
		if err != nil || len(page.Records) != 1 || page.Records[0].GapReason != "storage_full" {
			t.Errorf("from %s: %+v, %v", from, page.Records, err)
		}
	}

	r.trimThrough("a5")
	r.publish("a6")
	r.want("a6", r.locate("earliest", "a/#"), "a/#")
}

// The reason of a skip says that only QoS 0 messages are missing.
func TestSkipDoesNotHideATrim(t *testing.T) {
	r := newRecorder(t)
	r.record("a")
	r.publish("a1")
	follower := r.want("a1", r.locate("earliest", "a/#"), "a/#")
	r.publish("a2")
	r.trimThrough("a2")
	r.skip("a3 a4")
	page, err := r.Read(playback.Query{Filters: []string{"a/#"}, From: follower})
	if err != nil || len(page.Records) != 2 {
		t.Fatalf("got %+v, %v", page.Records, err)
	}
	for i, want := range []string{"", "storage_full"} {
		if got := page.Records[i]; !got.Gap || got.GapReason != want {
			t.Errorf("record %d has the gap %t with the reason %q, want %q", i, got.Gap, got.GapReason, want)
		}
	}
}

func TestHistoryThatHasOnlySkippedIsAGap(t *testing.T) {
	r := newRecorder(t)
	r.record("a")
	r.skip("")
	if end := r.want("gap", r.locate("earliest", "a/#"), "a/#"); end.GapReason != "storage_full" {
		t.Errorf("the reason is %q", end.GapReason)
	}
}

func TestSkippedMessagesAreReportedTogether(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		id, n := w.define("h", 1<<20, 0), w.leader()
		settle(2 * idleInterval)
		before := w.length()
		for range 1000 {
			n.CountSkipped("h/x", fsm.GapStorageFull)
			n.CountSkipped("not/recorded", fsm.GapNotCommitted)
		}
		n.running.Store(false) // Its proposals fail.
		settle(2 * idleInterval)
		n.running.Store(true)
		settle(3 * idleInterval)
		skips := n.state.Catalogue().Stream(id).Skips
		if len(skips) != 1 || skips[0].Count != 1000 || w.length() != before+1 || n.Status().GapAt.IsZero() {
			t.Errorf("%d entries have left %+v, and the alarm's time is %v", w.length()-before, skips, n.Status().GapAt)
		}
		if _, gaps := n.readAll(fsm.StreamQuery{Streams: []fsm.StreamID{id}, Backward: true}); gaps != 1 {
			t.Errorf("a backward read finds %d gaps", gaps)
		}
	})
}
