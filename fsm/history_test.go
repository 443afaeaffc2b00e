package fsm

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
	"google.golang.org/protobuf/proto"
)

func historyPutItem(put *logpb.HistoryPut) *logpb.Item {
	if put.MaxBytes == 0 {
		put.MaxBytes = 1 << 30
	}
	return &logpb.Item{Kind: &logpb.Item_HistoryPut{HistoryPut: put}}
}

func historyRemoveItem(name string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_HistoryRemove{HistoryRemove: &logpb.HistoryRemove{Name: name}}}
}

func trimBeforeItem(id StreamID, ms int64) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_HistoryTrim{HistoryTrim: &logpb.HistoryTrim{Stream: uint64(id), Before: ms}}}
}

func operatorMessage(topic, payload string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: topic, Payload: []byte(payload), Qos: 1}}}
}

// mustApply applies an item that must not be refused.
func (r *tape) mustApply(it *logpb.Item) {
	r.t.Helper()
	require.NoError(r.t, r.admin("a", it).Err)
}

// defineHistory returns the history's stream of messages.
func (r *tape) defineHistory(put *logpb.HistoryPut) StreamID {
	r.t.Helper()
	r.mustApply(historyPutItem(put))
	return r.store.Catalogue().History(put.Name).Messages
}

func (r *tape) streamOf(id StreamID) *Stream { return r.store.Catalogue().Stream(id) }

func (r *tape) elapse(d time.Duration) {
	r.stamp += d.Milliseconds()
	r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
}

// fill publishes messages of 500 bytes.
func (r *tape) fill(topic string, n int) {
	for range n {
		r.mustApply(operatorMessage(topic, strings.Repeat("x", 500)))
	}
}

// appendRaw appends a record under a log index of its own.
func (r *tape) appendRaw(id StreamID, topic string, size int) {
	r.t.Helper()
	r.index++
	require.NoError(r.t, r.store.applyWithoutEntry(func(a *applier) { a.histories.appendToStream(id, a.lastAllocatedPos(), topic, make([]byte, size)) }))
}

// scanUnsealed returns the selected records that the state holds, in the order of the scan.
func scanUnsealed(t testing.TB, s *Store, id StreamID, q Scan) (all []Record) {
	t.Helper()
	v := s.HistoryView()
	defer v.Close()
	stream := v.Stream(id)
	for i := range stream.Len() {
		if q.Reverse {
			i = stream.Len() - 1 - i
		}
		if seg := stream.At(i); seg.isInState() {
			err := v.Scan(seg, q, func(r Record) bool {
				r.Body = slices.Clone(r.Body)
				all = append(all, r)
				return true
			})
			require.NoError(t, err)
		}
	}
	return all
}

func (r *tape) wantRecorded(id StreamID, want ...string) {
	r.t.Helper()
	var got []string
	for _, rec := range scanUnsealed(r.t, r.store, id, Scan{}) {
		m, err := DecodeMessage(rec)
		require.NoError(r.t, err)
		got = append(got, fmt.Sprintf("%s by %s/%s", m.Topic, m.Publisher, m.User))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		r.t.Errorf("recorded messages (-want +got):\n%s", diff)
	}
}

func TestHistoryRecordsEverySource(t *testing.T) {
	r := newTape(t)
	_, epoch := r.connect("a", &logpb.Claim{Client: "c", User: "u", Will: &logpb.Will{Topic: "p/will"}})
	r.publish("a", "c", epoch, "p/early", "", 1)
	id := r.defineHistory(&logpb.HistoryPut{Name: "p", Filters: []string{"p/#", "p/+", "$presence/#"}, SkipQos0: true})
	r.set("presence", "on")
	r.publish("a", "c", epoch, "p/early", "", 1)
	if i := slices.IndexFunc(r.events, func(e Event) bool { return e.Kind == EventMessage }); r.events[i].Recorded != id || r.events[i].Time != r.stamp {
		t.Errorf("the event is %+v", r.events[i])
	}
	r.publish("a", "c", epoch, "other", "", 1)
	r.publish("a", "c", epoch, "p/qos0", "", 0)
	r.publish("a", "c", epoch-1, "p/stale", "", 1)
	twice := &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{Client: "c", Epoch: epoch, Topic: "p/qos2", Qos: 2, PacketId: 7}}}
	r.apply(r.pack("a", twice, twice, operatorMessage("p/operator", "")))
	r.down("a")
	r.wantRecorded(id, "p/early by c/u", "p/qos2 by c/u", "p/operator by /", "$presence/c by /", "p/will by c/u")
}

func TestHistoryRoutesQoS0ThroughTheLog(t *testing.T) {
	r := newTape(t)
	r.defineHistory(&logpb.HistoryPut{Name: "with", Filters: []string{"a/#"}})
	r.defineHistory(&logpb.HistoryPut{Name: "without", Filters: []string{"b/#"}, SkipQos0: true})
	if !r.store.Queues("a/1") || r.store.Queues("b/1") || r.store.Queues("c") {
		t.Error("only a/1 must go through the log")
	}
	r.mustApply(historyRemoveItem("with"))
	if r.store.Queues("a/1") {
		t.Error("a/1 goes through the log although its history was removed")
	}
}

func TestHistoryWritesNothingUnlessDefined(t *testing.T) {
	r := newTape(t)
	r.defineHistory(&logpb.HistoryPut{Name: "p", Filters: []string{"p"}})
	before, catalogue := len(dump(t, r.store)), r.store.Catalogue()
	r.fill("other", 10)
	if n := len(dump(t, r.store)); n != before || r.store.Catalogue() != catalogue {
		t.Errorf("unrecorded messages changed the catalogue, or added %d keys", n-before)
	}
}

func TestStreamsStayEmptyBelowTheirLevel(t *testing.T) {
	r := &tape{t: t, stamp: 1, level: levelHistory - 1, packs: map[string]uint64{}, inc: map[string]uint64{}}
	r.store = r.open(vfs.NewMem())
	r.up("a")
	r.appendRaw(DeviceStream, "c", 1)
	if keys := historyKeys(t, r.store); len(keys) > 0 {
		t.Errorf("level %d stores %q", r.level, keys)
	}
}

func historyKeys(t testing.TB, s *Store) []string {
	return slices.DeleteFunc(dump(t, s), func(line string) bool { return !strings.ContainsRune("TSgh", rune(line[1])) })
}

func TestHistoryRefusals(t *testing.T) {
	r := newTape(t)
	for i := range MaxHistories - 1 {
		r.defineHistory(&logpb.HistoryPut{Name: fmt.Sprint("h", i), Filters: []string{fmt.Sprintf("t%d/#", i)}})
	}
	refuses := func(it *logpb.Item, want string) {
		t.Helper()
		before := historyKeys(t, r.store)
		if err := r.admin("a", it).Err; !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a refusal with %q", err, want)
		}
		same(t, want, before, historyKeys(t, r.store))
	}
	refuses(historyPutItem(&logpb.HistoryPut{Name: "new", Filters: []string{"+/alarm"}}), `"+/alarm" of history "new" overlaps the filter "t0/#" of history "h0"`)
	refuses(historyPutItem(&logpb.HistoryPut{Name: "h0", Filters: []string{"t0/#"}, Version: new(uint64(0))}), "changed at the same time")
	refuses(historyRemoveItem("none"), "there is no history")
	refuses(trimBeforeItem(4, 1), "has been removed")
	refuses(SealItem(&Segment{Stream: 4}, nil, 1), "sealed or removed")
	r.defineHistory(&logpb.HistoryPut{Name: "last", Filters: []string{"last"}, Version: new(uint64(0))})
	refuses(historyPutItem(&logpb.HistoryPut{Name: "new", Filters: []string{"new"}}), "at most 16 histories")

	edit := func(name, filter string) *logpb.ObjectChange {
		return &logpb.ObjectChange{Kind: KindHistory, Name: name, Exists: true, Items: []*logpb.Item{historyPutItem(&logpb.HistoryPut{Name: name, Filters: []string{filter}})}}
	}
	refuses(applyItem("o", edit("h0", "fine"), edit("h1", "t2/x")), "overlaps")
	r.mustApply(applyItem("o", edit("h0", "t1/#"), edit("h1", "t0/#")))
	if h := r.store.state.histories.historyForTopic("t0/x"); h.Name != "h1" {
		t.Errorf("after swapping the filters, t0/x is recorded in %s", h.Name)
	}
}

func TestCheckHistory(t *testing.T) {
	for want, change := range map[string]func(*logpb.HistoryPut){
		"":                    func(*logpb.HistoryPut) {},
		"valid history name":  func(p *logpb.HistoryPut) { p.Name = "../x" },
		"at least one":        func(p *logpb.HistoryPut) { p.Filters = nil },
		"at most 64":          func(p *logpb.HistoryPut) { p.Filters = slices.Repeat(p.Filters, 65) },
		"at least 1s":         func(p *logpb.HistoryPut) { p.MaxAge = -1 },
		"at least 64KiB":      func(p *logpb.HistoryPut) { p.MaxBytes-- },
		`"a/#/b" cannot be`:   func(p *logpb.HistoryPut) { p.Filters = []string{"a/#/b"} },
		"shared subscription": func(p *logpb.HistoryPut) { p.Filters = []string{"$share/g/a"} },
		"original topics":     func(p *logpb.HistoryPut) { p.Filters = []string{"$history/#"} },
		"local to each node":  func(p *logpb.HistoryPut) { p.Filters = []string{"$SYS/#"} },
		"UTF-8":               func(p *logpb.HistoryPut) { p.Filters = []string{"\xff"} },
	} {
		put := &logpb.HistoryPut{Name: "plant-1", Filters: []string{"a/#"}, MaxBytes: MinHistoryBytes}
		change(put)
		if err := CheckHistory(put); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestHistoryEditRemoveAndCreateAgain(t *testing.T) {
	r := newTape(t)
	empty := historyKeys(t, r.store)
	id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a", "b"}})
	first := r.store.Catalogue().History("h")
	if r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"b", "a", "b"}}); r.store.Catalogue().History("h") != first {
		t.Error("the same definition again changed the history")
	}
	r.fill("a", 1)
	r.fill("c", 1)
	r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"b", "c"}})
	other := r.defineHistory(&logpb.HistoryPut{Name: "a-first", Filters: []string{"a"}})
	r.fill("a", 1)
	r.fill("c", 1)
	r.wantRecorded(id, "a by /", "c by /")
	r.wantRecorded(other, "a by /")
	h := r.store.Catalogue().History("h")
	if h.Filters[0].Since != first.Version || h.Filters[1].Since != h.Version || len(r.store.Catalogue().Overlapping("a")) != 2 {
		t.Errorf("after the edit the history is %+v", h)
	}

	r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"c"}, MaxBytes: MinHistoryBytes})
	r.fill("c", 200)
	r.mustApply(SealItem(r.store.Catalogue().Closed()[0], []byte("digest"), 100))
	if r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"c"}}); r.store.Catalogue().History("h").Overlaps("a") {
		t.Error("a former filter outlives its messages")
	}
	r.apply(r.pack("a", operatorMessage("c", "in the same batch"), historyRemoveItem("h"), historyRemoveItem("a-first")))
	same(t, "after the removal", empty, historyKeys(t, r.store))
	if again := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"c"}}); again == id || r.streamOf(id) != nil || r.streamOf(again).Len() != 0 {
		t.Errorf("the new history has stream %d, the old one had %d", again, id)
	}
}

func TestHistoryAgeLimit(t *testing.T) {
	const day = 24 * time.Hour
	r := newTape(t)
	id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a"}, MaxAge: (16 * day).Milliseconds()})
	for range 60 {
		r.fill("a", 1)
		r.elapse(day / 2)
	}
	if s := r.streamOf(id); s.Count != 32 || len(s.Segments) != 16 || s.Appended != 60 {
		t.Errorf("after 30 days there are %d messages in %d segments", s.Count, len(s.Segments))
	}
	// An idle cluster is woken once for each segment, until none is left.
	for ticks := 0; ; ticks++ {
		due, ok := r.store.Due()
		if !ok {
			break
		}
		if due <= r.stamp || ticks > 16 {
			t.Fatalf("tick %d is due at %d, and it is %d", ticks, due, r.stamp)
		}
		r.elapse(time.Duration(due-r.stamp) * time.Millisecond)
	}
	if s := r.streamOf(id); s.Len() != 0 || s.Bytes != 0 || s.Trimmed != s.Last {
		t.Errorf("the expired stream is %+v", s)
	}
}

func TestHistorySurvivesAWrongClock(t *testing.T) {
	r := newTape(t)
	id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a"}, MaxAge: time.Hour.Milliseconds()})
	var want []int64
	for _, step := range []struct{ ahead, recorded int64 }{{0, 0}, {1 << 40, 1 << 40}, {5000, 5000}, {0, 5000}} {
		r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{Ahead: &step.ahead}}})
		r.fill("a", 1)
		want = append(want, r.stamp+step.recorded)
	}
	var got []int64
	for _, rec := range scanUnsealed(t, r.store, id, Scan{}) {
		got = append(got, rec.Time)
	}
	if !slices.Equal(got, want) || r.streamOf(id).Len() != 2 {
		t.Errorf("times %v in %d segments, want %v in 2", got, r.streamOf(id).Len(), want)
	}
}

func TestHistorySizeLimitCountsFiles(t *testing.T) {
	r := newTape(t)
	id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a"}, MaxBytes: MinHistoryBytes})
	r.fill("a", 300)
	unsealed := r.streamOf(id).Count
	for range 300 {
		r.fill("a", 1)
		for _, seg := range r.store.Catalogue().Closed() {
			r.mustApply(SealItem(seg, []byte("digest"), seg.Bytes/2))
		}
	}
	if s := r.streamOf(id); s.Bytes > s.MaxBytes || s.Bytes < s.MaxBytes*7/8 || s.Count < unsealed*7/4 {
		t.Errorf("%d messages in %d bytes; without compression there were %d", s.Count, s.Bytes, unsealed)
	}
	checkStreams(t, r.store)
}

func TestSealingReturnsSpaceWithoutTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, fill := backlogTape(t, nil)
		id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a"}, MaxBytes: 4 << 20 * headLimitDivisor})
		fill(4*128+10, "a")
		time.Sleep(3 * reclaimDelay)
		for _, seg := range r.store.Catalogue().Closed() {
			r.mustApply(SealItem(seg, nil, 100))
		}
		time.Sleep(3 * reclaimDelay)
		if size := r.store.gen.Load().db.Metrics().Total().TablesSize; size > 1<<20 {
			t.Errorf("the tables still have %d bytes", size)
		}
		if n := len(scanUnsealed(t, r.store, id, Scan{})); n != 10 {
			t.Errorf("the head has %d of its 10 records", n)
		}
	})
}

func TestHistoryTrimBefore(t *testing.T) {
	r := newTape(t)
	id, start := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a"}, MaxBytes: MinHistoryBytes}), r.stamp
	for range 20 { // 8 to a segment
		r.fill("a", 1)
		r.stamp += 1000
	}
	r.mustApply(trimBeforeItem(id, start+10_000))
	if s := r.streamOf(id); s.Count != 12 || s.Cutoff(time.UnixMilli(r.stamp)) != start+10_000 {
		t.Errorf("after the trim the stream is %+v", s)
	}
	r.mustApply(trimBeforeItem(id, math.MaxInt64))
	r.fill("a", 1)
	if s := r.streamOf(id); s.Count != 1 || s.Head.FirstTime < s.NotBefore {
		t.Errorf("a trim hides a later message: %+v", s)
	}
}

func TestReceiptsAreDroppedAfterTheirMessages(t *testing.T) {
	r := newTape(t)
	id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a"}, MaxBytes: MinHistoryBytes, Receipts: true})
	receipts := r.store.Catalogue().History("h").Receipts
	for i := range 60 {
		r.mustApply(operatorMessage("a", ""))
		for range 10 {
			r.appendRaw(receipts, "c", 200)
		}
		m, kept := r.streamOf(id), r.streamOf(receipts)
		if m.Bytes+kept.Bytes > m.MaxBytes || m.Count < uint64(min(i, 20)) || kept.Trimmed.Pos > m.At(0).First.Pos {
			t.Fatalf("%d messages from %s, receipts trimmed to %s, %d bytes", m.Count, m.At(0).First, kept.Trimmed, m.Bytes+kept.Bytes)
		}
	}
	r.mustApply(TrimItem(id, EndOf(session.At(r.index, 0))))
	if n := r.streamOf(receipts).Len(); n != 0 {
		t.Errorf("%d segments of receipts outlive all messages", n)
	}
}

// withSmallHeads lowers maxOpenBytes.
func withSmallHeads(s *Store, bytes uint64) *Store {
	s.cfg.maxOpenBytes, s.state.histories.streams.maxOpen = bytes, bytes
	return s
}

// However many records wait to be sealed, all can be read, and their indexes take no more memory.
func TestStalledSealingLosesNothing(t *testing.T) {
	r := newTape(t)
	withSmallHeads(r.store, 4000)
	id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a/+"}})
	r.fill("a/1", 40)
	indexBytes := r.store.Catalogue().IndexBytes()
	for range 80 {
		r.fill("a/1", 1)
		r.fill("a/2", 1)
	}
	c := r.store.Catalogue()
	if s := c.Stream(id); s.Lost != 0 || s.Count != 200 || c.UnsealedBytes() < 5*stallFactor*4000 {
		t.Errorf("the stream is %+v", s)
	}
	if c.IndexBytes() > indexBytes {
		t.Errorf("the indexes have grown from %d to %d bytes", indexBytes, c.IndexBytes())
	}
	all := scanUnsealed(t, r.store, id, Scan{})
	for q, want := range map[Scan]int{{Topic: "a/2"}: 80, {Filter: "+/1", Reverse: true}: 120, {From: all[101].Offset, To: all[110].Offset}: 10} {
		if got := len(scanUnsealed(t, r.store, id, q)); got != want {
			t.Errorf("%+v finds %d records, want %d", q, got, want)
		}
	}
	checkStreams(t, r.store)
}

func TestStalledSealingLeavesOneGapAtAnOlderLevel(t *testing.T) {
	r := newTapeAt(t, levelV060)
	withSmallHeads(r.store, 4000)
	id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a"}})
	r.fill("a", 10)
	overtaken := r.store.Catalogue().Closed()[0]
	r.fill("a", 190)
	s := r.streamOf(id)
	if gap := s.At(0); gap.Gap != GapStalled || s.At(1).State != SegmentClosed || gap.Count != s.Lost || s.Lost+s.Count != 200 {
		t.Errorf("the stream is %+v, beginning with %+v", s, gap)
	}
	if n := r.store.Catalogue().UnsealedBytes(); n > stallFactor*4000 {
		t.Errorf("the state holds %d bytes", n)
	}
	if err := r.admin("a", SealItem(overtaken, nil, 1)).Err; !errors.Is(err, ErrRefused) {
		t.Errorf("sealing a segment that became a gap: %v", err)
	}
	checkStreams(t, r.store)
}

func TestDeviceStreamFollowsItsSettings(t *testing.T) {
	r := newTape(t)
	for range 100 {
		r.appendRaw(DeviceStream, "c", 1000)
	}
	if s := r.streamOf(DeviceStream); s.Count != 100 || s.MaxAge != 30*24*time.Hour {
		t.Errorf("with the defaults the stream is %+v", s)
	}
	r.set("devices.max_bytes", "64KiB")
	r.appendRaw(DeviceStream, "c", 1000)
	if s := r.streamOf(DeviceStream); s.Bytes > 64<<10 || s.Count == 0 {
		t.Errorf("it has %d bytes", s.Bytes)
	}
	r.set("devices.max_age", "2d")
	r.elapse(49 * time.Hour)
	if n := r.streamOf(DeviceStream).Count; n != 0 {
		t.Errorf("%d events outlive devices.max_age", n)
	}
	for key, value := range map[string]string{"devices.max": "0", "devices.max_age": "0d", "devices.max_bytes": "63KiB"} {
		if CheckSetting(key, value) == nil {
			t.Errorf("%s accepts %s", key, value)
		}
	}
}

func TestRestoreRecordsGaps(t *testing.T) {
	r := newTape(t)
	id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a"}, MaxBytes: MinHistoryBytes})
	r.fill("a", 4*8+1)
	closed := r.store.Catalogue().Closed()
	for _, seg := range closed {
		r.mustApply(SealItem(seg, []byte("digest"), 100))
	}
	_, records := copied(t, r.store)
	for want, has := range map[string]func(*Segment) bool{
		"not_restored:32 closed:1 after_backup:0":                         nil,
		"not_restored:8 sealed:8 not_restored:16 closed:1 after_backup:0": func(seg *Segment) bool { return seg.First == closed[1].First },
	} {
		s := build(t, records)
		require.NoError(t, s.Found(Founding{HasSegment: has}))
		var got []string
		for _, seg := range s.Catalogue().Stream(id).Segments {
			state := seg.State.String()
			if seg.State == SegmentGap {
				state = seg.Gap.String()
			}
			got = append(got, fmt.Sprint(state, ":", seg.Count))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got %s, want %s", got, want)
		}
		checkStreams(t, s)
	}
}

func TestCatalogueWakesReaders(t *testing.T) {
	r := newTape(t)
	r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a"}, MaxBytes: MinHistoryBytes})
	isClosed := func(c <-chan struct{}) bool {
		select {
		case <-c:
			return true
		default:
			return false
		}
	}
	c := r.store.Catalogue()
	if r.fill("a", 1); r.store.Catalogue() == c || isClosed(c.Reshaped()) {
		t.Error("an append must make a new catalogue and not close Reshaped")
	}
	if r.fill("a", 7); !isClosed(c.Reshaped()) {
		t.Error("closing a head must close Reshaped")
	}
	c = r.store.Catalogue()
	if restoreInto(t, r.store, r.store); !isClosed(c.Reshaped()) {
		t.Error("a restored snapshot must close Reshaped")
	}
}

func TestMessageBodyIsProtobuf(t *testing.T) {
	want := &RecordedMessage{
		Message: session.Message{Topic: "t", Payload: []byte("p"), Properties: []byte{1, 1}, QoS: 2, Retain: true, Publisher: "c", Stamp: 5000, ExpiresAt: 5000},
		User:    "u", Will: true, Picks: []Pick{{Client: "m", Subscription: session.Subscription{Filter: "$share/g/t", QoS: 1}}},
	}
	body := EncodeMessage(nil, want)
	got, err := DecodeMessage(Record{Topic: "t", Time: 5000, Body: body})
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v: %s", err, diff)
	}
	var parsed logpb.HistoryMessage
	if err := proto.Unmarshal(body, &parsed); err != nil || proto.Size(&parsed) != len(body) || len(parsed.ProtoReflect().GetUnknown()) > 0 {
		t.Errorf("%q is not a HistoryMessage: %v", body, err)
	}
}

func FuzzParseOffset(f *testing.F) {
	for _, seed := range []string{"4711.3", "2.3.4", "0.0", "1.1048576", "-2.3", "8796093022208.0", "1.0.4294967295", "2", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		o, err := ParseOffset(text)
		if err != nil {
			return
		}
		again, err := ParseOffset(o.String())
		if err != nil || again != o || o.Pos.Retained() || o.Next().Prev() != o {
			t.Errorf("%q is %v, which is read as %v: %v", text, o, again, err)
		}
	})
}

// FuzzHistoryRecord: a record from a backup is refused or read, and never causes a panic.
func FuzzHistoryRecord(f *testing.F) {
	f.Add(EncodeMessage([]byte{5, 1, 't'}, &RecordedMessage{User: "u", Picks: []Pick{{Client: "c"}}}))
	f.Add([]byte{5, 9, 't'})
	f.Fuzz(func(t *testing.T, value []byte) {
		ms, topic, body, err := parseStreamRecord(value)
		if err != nil {
			return
		}
		if m, err := DecodeMessage(Record{Time: ms, Topic: string(topic), Body: body}); err == nil && len(m.Topic)+len(m.Payload) > len(value) {
			t.Errorf("%d bytes hold %+v", len(value), m)
		}
	})
}

// goldenHistory has every history command, and leaves every kind of segment behind.
func goldenHistory(r *tape) {
	r.set("devices.max_age", "90d")
	r.mustApply(applyItem("team", creation(KindHistory, "declared", historyPutItem(&logpb.HistoryPut{Name: "declared", Filters: []string{"declared/#"}, SkipQos0: true}))))
	r.defineHistory(&logpb.HistoryPut{Name: "removed", Filters: []string{"removed"}})
	r.mustApply(operatorMessage("removed", "deleted"))
	r.mustApply(historyRemoveItem("removed"))
	put := &logpb.HistoryPut{Name: "plant", Filters: []string{"plant/#", "old/#"}, MaxAge: 160_000, MaxBytes: MinHistoryBytes, Version: new(uint64(0))}
	id := r.defineHistory(put)
	_, epoch := r.connect("a", &logpb.Claim{Client: "recorded", User: "dev1", Protocol: 5})
	for i := range 6 {
		r.admin("a", &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
			Client: "recorded", Epoch: epoch, Topic: "old/1", Payload: fmt.Append(nil, "reading ", i), Qos: uint32(i % 2), Properties: []byte{1, 1}, Expiry: new(uint32(i)),
		}}})
		r.elapse(10 * time.Second)
	}
	segments := r.streamOf(id).Segments
	r.mustApply(TrimItem(id, segments[0].Last))
	r.mustApply(trimBeforeItem(id, segments[2].FirstTime))
	r.mustApply(SealItem(segments[2], []byte("digest"), 700))
	r.mustApply(SealItem(segments[3], []byte("digest"), 700))
	r.mustApply(GapItem(segments[3], GapLost))
	r.mustApply(GapItem(segments[4], GapLost))
	r.mustApply(r.skipItem(id, GapStorageFull, 3))
	put.Filters, put.Version = put.Filters[:1], nil
	r.defineHistory(put)
	r.mustApply(operatorMessage("plant/1", "in the head"))
}

func BenchmarkRecordedPublish(b *testing.B) {
	for _, filter := range []string{"other/#", "plant/#"} {
		b.Run("history="+filter[:5], func(b *testing.B) {
			r := newTape(b)
			r.store.deps.Observe = func([]Event) {}
			r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{filter}, MaxBytes: 64 << 20})
			_, epoch := r.connect("a", &logpb.Claim{Client: "c"})
			items := make([]*logpb.Item, 5000)
			for i := range items {
				items[i] = &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{Client: "c", Epoch: epoch, Topic: fmt.Sprint("plant/", i), Payload: make([]byte, 100), Qos: 1}}}
			}
			for i := 0; b.Loop(); i = (i + 50) % len(items) {
				r.store.Apply(r.entry(r.pack("a", items[i:i+50]...)))
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*50), "ns/message")
		})
	}
}
