package history

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// published is a message as the test's model has it.
type published struct {
	fsm.Record
	stream fsm.StreamID
	real   int64 // Time, had the clock been right
}

// TestReaderAgainstModel pages through random queries over two histories with sealed segments, closed
// and open heads, trimmed and expired records, gaps, and times that jump both ways.
// Every record that is kept must come once and
// in order, and every other one that the query asks for must be covered by a gap.
func TestReaderAgainstModel(t *testing.T) {
	queries := seed.Cases(30)
	for seed := range uint64(7) {
		inWorld(t, 1, func(t *testing.T, w *world) {
			r, n := rand.New(rand.NewPCG(seed, 17)), w.node("a")
			lossy, wrongClock := seed%4 > 0, seed >= 4
			streams := map[string]fsm.StreamID{"p": w.define("p", 128<<10, 0), "q": w.define("q", 128<<10, 0)}
			if lossy {
				w.define("p", 64<<10, 0)
				w.define("q", 128<<10, 100*time.Second)
			}
			var model []published
			var ahead int64
			for round := range 150 {
				if wrongClock && r.IntN(10) == 0 {
					ahead = []int64{0, 0, 1, -1, 8}[r.IntN(5)] * time.Hour.Milliseconds()
					w.append(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{Ahead: &ahead}}})
				}
				n.unwritable.Store(round >= 135)
				var items []*logpb.Item
				for range 1 + r.IntN(12) {
					name, payload := []string{"p", "q"}[r.IntN(2)], make([]byte, 150)
					for j := range payload {
						payload[j] = byte(r.Uint32())
					}
					topic := fmt.Sprintf("%s/%d/%d", name, r.IntN(3), r.IntN(4))
					items = append(items, message(topic, payload))
					model = append(model, published{fsm.Record{Time: time.Now().UnixMilli() + ahead, Topic: topic}, streams[name], time.Now().UnixMilli()})
				}
				index := w.propose(items...)
				for i := range items {
					model[len(model)-len(items)+i].Offset.Pos = session.At(index, i)
				}
				settle(time.Duration(r.IntN(3)) * time.Second)
				if sealed := n.sealed(); lossy && len(sealed) > 0 && r.IntN(40) == 0 {
					w.propose(fsm.GapItem(sealed[r.IntN(len(sealed))].Segment, fsm.GapLost))
				}
			}
			if len(n.sealed()) < 8 || len(n.state.Catalogue().Closed()) == 0 {
				t.Fatalf("%d sealed and %d closed segments are too few", len(n.sealed()), len(n.state.Catalogue().Closed()))
			}
			for range queries {
				checkQuery(t, n, model, randomQuery(r, model, streams), lossy)
			}
		})
	}
}

func randomQuery(r *rand.Rand, model []published, streams map[string]fsm.StreamID) fsm.StreamQuery {
	q := fsm.StreamQuery{Backward: r.IntN(2) == 0, Limit: 5 + r.IntN(100), Streams: []fsm.StreamID{streams["p"], streams["q"], 998}}
	q.Streams = q.Streams[r.IntN(2):]
	pick := func() published { return model[r.IntN(len(model))] }
	for _, set := range []func(){
		func() { q.After = pick().Offset }, func() { q.Before = pick().Offset },
		func() { q.Since = pick().Time + r.Int64N(2) }, func() { q.Until = pick().Time + r.Int64N(2) },
		func() { q.Filter = []string{"#", "+/1/#", "q/+/2", "p/0/0"}[r.IntN(4)] }, func() { q.Topic = pick().Topic },
		func() { q.Match = func(topic string) bool { return topic[4] != '3' } }, func() { q.Bytes = 2000 },
	} {
		if r.IntN(4) == 0 {
			set()
		}
	}
	return q
}

func asksFor(q fsm.StreamQuery, m published) bool {
	return slices.Contains(q.Streams, m.stream) && m.Offset.Compare(q.After) > 0 && (q.Before.IsZero() || m.Offset.Compare(q.Before) < 0) &&
		m.Time >= q.Since && (q.Until == 0 || m.Time < q.Until) && (q.Match == nil || q.Match(m.Topic)) &&
		(m.Topic == q.Topic || q.Topic == "" && (q.Filter == "" || topics.Match(q.Filter, m.Topic)))
}

func checkQuery(t *testing.T, n *testNode, model []published, q fsm.StreamQuery, lossy bool) {
	t.Helper()
	var want, got []fsm.Offset
	var missing []published
	for _, m := range model {
		stream := n.state.Catalogue().Stream(m.stream)
		switch {
		case !asksFor(q, m):
		case m.Offset.Compare(stream.Trimmed) <= 0 || m.Time < stream.Cutoff(time.Now()):
			if (!q.After.IsZero() || q.Since != 0) && m.real >= q.Since {
				missing = append(missing, m)
			}
		case stream.At(stream.Search(m.Offset)).State == fsm.SegmentGap:
			missing = append(missing, m)
		default:
			want = append(want, m.Offset)
		}
	}
	// unflagged holds, for each stream, the last record that was returned before any gap.
	gaps, unflagged := 0, map[fsm.StreamID]fsm.Offset{}
	for next, done := q, false; !done; {
		page, err := n.Read(next)
		if err != nil || page.Waiting || len(page.Records) > q.Limit {
			t.Fatalf("%+v: %d records, waiting %v, %v", next, len(page.Records), page.Waiting, err)
		}
		for _, r := range page.Records {
			if got = append(got, r.Offset); r.Gap {
				gaps++
			}
			if gaps == 0 {
				unflagged[r.Stream] = r.Offset
			}
		}
		if page.Gap {
			gaps++
		}
		next, done = next.Continue(page), page.Done
	}
	if q.Backward {
		slices.Reverse(want)
	}
	if !slices.Equal(want, got) {
		t.Fatalf("%+v:\n got %v\nwant %v", q, got, want)
	}
	if !lossy && gaps > 0 {
		t.Fatalf("%+v: %d gaps in a complete history", q, gaps)
	}
	for _, m := range missing {
		if at, ok := unflagged[m.stream]; gaps == 0 || ok && (at.Compare(m.Offset) > 0) != q.Backward {
			t.Fatalf("%+v: the reader passed the missing record %v without a gap", q, m.Offset)
		}
	}
}

func TestExpiredRecordsAreAGapOnlyForReadersThatAskForThem(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		n, id := w.node("a"), w.define("p", 1<<20, 160*time.Second)
		for range 200 {
			w.propose(message("p/x", nil))
			settle(time.Second)
		}
		settle(3500 * time.Millisecond)
		kept, gaps := n.readAll(all(id))
		if len(kept) != 156 || gaps != 0 {
			t.Errorf("from the oldest record: %d records and %d gaps, want 156 and 0", len(kept), gaps)
		}
		q := all(id)
		q.Since = time.Now().Add(-time.Hour).UnixMilli()
		if got, gaps := n.readAll(q); len(got) != 156 || gaps != 1 || !got[0].Gap {
			t.Errorf("from an hour ago: %d records and %d gaps, want 156 and 1", len(got), gaps)
		}
		q.Since, q.After = 0, kept[0].Offset.Prev()
		if _, gaps := n.readAll(q); gaps != 0 {
			t.Errorf("from just before the oldest record: %d gaps", gaps)
		}
	})
}

func TestFollowerIsWokenAndPassesOtherTopics(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		n, q := w.node("a"), all(w.define("p", 1<<20, 0))
		q.Filter = "p/rare"
		for range 3 { // each round replaces more than the whole history
			for range 20 {
				changed := n.Changed()
				w.closeSegments("p", 1)
				select {
				case <-changed:
				default:
					t.Fatal("the reader was not woken")
				}
				page, err := n.Read(q)
				if err != nil || !page.Done || page.Gap || len(page.Records) > 0 {
					t.Fatalf("%+v, %v", page, err)
				}
				q = q.Continue(page)
			}
			settle(time.Second)
		}
	})
}

func TestWorkOfAPageIsBounded(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		q := all(w.define("p", 32<<20, 0))
		for range 3 * maxPageWork / 1000 {
			w.propose(slices.Repeat([]*logpb.Item{message("p/x", nil)}, 1000)...)
		}
		settle(time.Second)
		q.Match = func(string) bool { return false }
		pages := 0
		for done := false; !done; pages++ {
			page, err := w.node("a").Read(q)
			if err != nil {
				t.Fatal(err)
			}
			q, done = q.Continue(page), page.Done
		}
		if pages < 3 || pages > 5 {
			t.Errorf("%d pages, want 3 to 5", pages)
		}
	})
}
