package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// memoryLog is a LogReader whose entries up to truncated are gone.
type memoryLog struct {
	logs      []*raft.Log
	truncated uint64
}

func (m memoryLog) open() LogReader { return m }
func (m memoryLog) Close() error    { return nil }

func (m memoryLog) Entry(index, sum uint64) ([]byte, error) {
	for _, l := range m.logs {
		if l.Index == index && index > m.truncated && EntrySum(l.Data) == sum {
			return l.Data, nil
		}
	}
	return nil, fmt.Errorf("%w: entry %d", ErrEntryLost, index)
}

// noise returns the n-th payload that cannot be compressed.
func noise(n, size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(n), byte(n >> 8)}).Read(b) // It never fails.
	return b
}

// closeWithReferences leaves on disk what a crash leaves just after Pebble has flushed by itself.
func closeWithReferences(s *Store) error {
	s.gen.Load().payloads.hasMarker = false
	return s.Close()
}

// referringTape is a tape whose store refers to payloads. The absent sessions "one" and "two" subscribe to their names.
type referringTape struct {
	*tape
	cfg   Config
	epoch uint64
}

func newReferringTape(t *testing.T, level uint32, cfg Config) *referringTape {
	r := &referringTape{tape: newTapeAt(t, level), cfg: cfg}
	r.cfg.Dir, r.cfg.Node, r.cfg.FS = "state", "a", vfs.NewMem()
	require.NoError(t, r.start(nil))
	r.store.ApplyBatch(r.logs)
	r.away("one", "one")
	r.away("two", "two")
	_, r.epoch = r.connect("a", &logpb.Claim{Client: "pub"})
	return r
}

func (r *referringTape) start(logs []*raft.Log) error {
	s, err := Open(r.t.Context(), r.cfg, Deps{OpenLog: memoryLog{logs: logs}.open})
	if err == nil {
		r.store = s
		r.t.Cleanup(func() { _ = s.Close() })
	}
	return err
}

const pictureBytes = 32 << 10

func (r *referringTape) sendPicture(topic string, n int) {
	r.publish("a", "pub", r.epoch, topic, string(noise(n, pictureBytes)), 1)
}

// wantPictures checks the numbers of the pictures in a queue.
func (r *referringTape) wantPictures(v View, client string, numbers ...int) {
	r.t.Helper()
	queue, err := v.Queue(nil, client, 0, 100)
	require.NoError(r.t, errors.Join(err, v.Close()))
	if !slices.EqualFunc(queue, numbers, func(q Queued, n int) bool { return bytes.Equal(q.Message.Payload, noise(n, pictureBytes)) }) {
		r.t.Fatalf("the %d messages of %s are not the pictures %v", len(queue), client, numbers)
	}
}

func (r *referringTape) wantReferenced(when string, bytes int) {
	r.t.Helper()
	if got := r.store.ReferencedBytes(); got != uint64(bytes) {
		r.t.Errorf("%s: %d bytes are referenced, want %d", when, got, bytes)
	}
}

func (r *referringTape) tableBytesWritten() (written uint64) {
	for _, l := range r.store.gen.Load().db.Metrics().Levels {
		written += l.TableBytesFlushed + l.TableBytesCompacted
	}
	return written
}

func TestOnlyLargePayloadsAreReferencedFromLevel22(t *testing.T) {
	for _, tt := range []struct {
		level      uint32
		size, want int
	}{{levelV060, minReferencedPayload, minReferencedPayload}, {levelV060, minReferencedPayload - 1, 0}, {levelV050, minReferencedPayload, 0}} {
		r := newReferringTape(t, tt.level, Config{KeepDead: true})
		r.publish("a", "pub", r.epoch, "one", string(noise(0, tt.size)), 1)
		r.publish("a", "pub", r.epoch, "nobody", string(noise(1, tt.size)), 1)
		r.wantReferenced(fmt.Sprintf("level %d, %d bytes", tt.level, tt.size), tt.want)
	}
}

// Twice the memtable is in flight. Without references, every message would reach a table.
func TestDeliveredPayloadsAreNeverWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReferringTape(t, Level, Config{MemTableBytes: 1 << 20})
		for n := range 600 {
			if r.sendPicture("one", n); n%50 == 49 {
				r.purge("one")
			}
			synctest.Wait()
		}
		require.NoError(t, r.store.FlushAll())
		r.wantReferenced("at the end", 0)
		if written := r.tableBytesWritten(); written > pictureBytes {
			t.Errorf("%d bytes were written to tables, want less than one payload", written)
		}
	})
}

func TestBacklogIsStoredDirectlyUntilItIsDelivered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const messages, window = 512, 2 << 20
		r := newReferringTape(t, Level, Config{MemTableBytes: window / 2})
		for n := range messages {
			if r.sendPicture("one", n); r.store.ReferencedBytes() > window {
				t.Fatalf("%d bytes are kept in memory", r.store.ReferencedBytes())
			}
			synctest.Wait() // Compactions keep up, as under a light load.
		}
		r.wantReferenced("behind a backlog", 0)
		if times := float64(r.tableBytesWritten()) / (messages * pictureBytes); times < 0.9 || times > 2.2 {
			t.Errorf("the backlog was written %.1f times, want once or twice", times)
		}
		r.sendPicture("two", 0)
		r.wantReferenced("in a queue beside it", pictureBytes)
		r.purge("one")
		synctest.Wait()
		r.sendPicture("one", 1)
		r.wantReferenced("after the backlog", 2*pictureBytes)
	})
}

func TestReadersKeepTheirPayloads(t *testing.T) {
	r := newReferringTape(t, Level, Config{KeepDead: true})
	r.sendPicture("one", 0)
	r.sendPicture("two", 1)
	want := digestOf(t, r.store)
	view := r.store.View()
	state, err := r.store.Copy()
	require.NoError(t, err)
	defer state.Close()

	r.purge("two")
	collectAnew(t, r.store)
	r.wantReferenced("after one is collected", pictureBytes)
	require.NoError(t, r.store.FlushAll())
	r.wantReferenced("after the other is copied", 0)

	r.wantPictures(view, "one", 0)
	got, err := state.Digest(func() error { return nil })
	require.NoError(t, err)
	if diff := digestDiff(want, got); diff != "" {
		t.Error(diff)
	}
	var contents Contents
	require.NoError(t, state.Each(contents.Count))
	if contents.Messages != 2 || contents.Bytes < 2*pictureBytes {
		t.Errorf("the backup has %d messages in %d bytes", contents.Messages, contents.Bytes)
	}
}

// A copy must not bring back a message that the collector has just deleted, and no reader may miss a payload.
func TestCopyBesideTheCollectorAndReaders(t *testing.T) {
	r := newReferringTape(t, Level, Config{KeepDead: true})
	s, gc, done := r.store, newCollector(r.store), make(chan struct{})
	s.gc = gc
	var wg sync.WaitGroup
	for _, work := range []func() error{gc.collectRound, s.FlushAll, func() error {
		v := s.View()
		_, err := v.Queue(nil, "one", 0, 10)
		return errors.Join(err, v.Close())
	}} {
		wg.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				if err := work(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for n := range 200 {
		if r.sendPicture("one", n); n%4 == 3 {
			r.purge("one")
		}
	}
	close(done)
	wg.Wait()
	collectAll(t, s)
	tallied(t, s)
	if messages, _, _ := s.Stored(); messages != 0 || s.ReferencedBytes() != 0 {
		t.Errorf("%d messages and %d referenced bytes are left", messages, s.ReferencedBytes())
	}
}

func TestWaitingPayloadIsCopied(t *testing.T) {
	r := newReferringTape(t, Level, Config{KeepDead: true})
	r.sendPicture("one", 0)
	r.stamp += maxReferenceAge.Milliseconds()
	r.sendPicture("one", 1)
	r.wantReferenced("at the limit", 2*pictureBytes)
	r.stamp++
	r.sendPicture("two", 2)
	r.wantReferenced("after the limit", 2*pictureBytes)
	r.wantPictures(r.store.View(), "one", 0, 1)
}

func TestStateOnDiskNeedsTheLogOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReferringTape(t, Level, Config{})
		db := r.store.gen.Load().db
		want := func(when string, needsLog bool, flushes int64) {
			t.Helper()
			synctest.Wait()
			oldest, err := readFlushedUint64(db, referenceMarkerKey)
			if got := db.Metrics().Flush.Count; err != nil || (oldest != 0) != needsLog || got != flushes {
				t.Fatalf("%s: %d flushes, the oldest reference on disk is %d, error %v", when, got, oldest, err)
			}
		}
		r.sendPicture("one", 0)
		require.NoError(t, db.Flush()) // as when the memtable is full
		want("after Pebble's flush", true, 1)
		time.Sleep(completeFlushDelay) // virtual time, until completeFlushLoop examines the flush
		want("after the delay", false, 2)

		// References that are only in the memtable cause no flush.
		r.sendPicture("one", 1)
		time.Sleep(10 * completeFlushDelay) // virtual time, in which no flush may follow
		want("later", false, 2)
		r.admin("a", &logpb.Item{Kind: &logpb.Item_ApiTokenPut{ApiTokenPut: &logpb.ApiTokenPut{Id: "id", Name: "name", Role: "viewer"}}})
		want("after the flush for a token", false, 3)
	})
}

func TestStopAndSnapshotNeedNoLog(t *testing.T) {
	r := newReferringTape(t, Level, Config{KeepDead: true})
	r.sendPicture("one", 0)
	before := r.store.SelfContainedIndex()
	snapshot := saved(t, r.store)
	r.sendPicture("one", 1)
	equal(t, "self-contained before and after the snapshot", []uint64{before, r.store.SelfContainedIndex()}, []uint64{0, snapshot.index})
	require.NoError(t, errors.Join(r.store.Close(), r.start(nil)))
	r.wantPictures(r.store.View(), "one", 0, 1)

	other := r.open(vfs.NewMem())
	require.NoError(t, other.Restore(io.NopCloser(bytes.NewReader(snapshot.data))))
	r.wantPictures(other.View(), "one", 0)
}

func TestLostPayloads(t *testing.T) {
	r := newReferringTape(t, Level, Config{KeepDead: true})
	for n := range 3 {
		r.sendPicture("one", n)
	}
	require.NoError(t, closeWithReferences(r.store))
	if _, err := Open(t.Context(), r.cfg, Deps{}); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("without a Raft log: %v", err)
	}
	n := len(r.logs)
	lost, ok := errors.AsType[*LostPayloadError](r.start(slices.Delete(slices.Clone(r.logs), n-2, n-1)))
	if !ok || len(lost.Members) != 2 || !errors.Is(lost, ErrEntryLost) {
		t.Fatalf("without the second entry: %v", lost)
	}
	// The failed start has saved the first and the third picture.
	clone := vfs.NewMem()
	_, err := vfs.Clone(r.cfg.FS, clone, "state", "state")
	require.NoError(t, errors.Join(err, r.start(r.logs[n-2:n-1])))
	r.wantPictures(r.store.View(), "one", 0, 1, 2)

	r.cfg.FS, r.cfg.DropLostPayloads = clone, true
	require.NoError(t, r.start(nil))
	r.wantPictures(r.store.View(), "one", 0, 2)
	equal(t, "faults", digestOf(t, r.store).Faults, nil)
	if waiting, _, err := r.store.Waiting("one", 10); err != nil || waiting != 2 {
		t.Errorf("%d messages wait, want 2 (%v)", waiting, err)
	}
}

func TestLostPayloadsAreListed(t *testing.T) {
	r := newReferringTape(t, Level, Config{KeepDead: true})
	for n := range 3 {
		r.sendPicture("one", n)
	}
	n := len(r.logs)
	second := session.At(r.logs[n-2].Index, 0)
	_, epoch := r.connect("a", &logpb.Claim{Client: "one", Expiry: 100})
	r.release("a", &logpb.Release{Client: "one", Epoch: epoch, Cursor: uint64(second - 1)})
	find := func(logs []*raft.Log) LostPayloads {
		lost, err := findLostPayloads(r.store.gen.Load().db, memoryLog{logs: logs}.open)
		require.NoError(t, err)
		return lost
	}
	equal(t, "with the whole log", []int{find(r.logs).Messages}, []int{0})
	// The first picture is acknowledged, and the third can be read.
	lost := find(r.logs[n-1:])
	if lost.Messages != 1 || lost.Bytes < minReferencedPayload {
		t.Errorf("%d messages of %d bytes are lost", lost.Messages, lost.Bytes)
	}
	want := []LostPayload{
		{Position: Offset{Pos: second}.String(), Topic: "one", Publisher: "pub", Bytes: uint32(lost.Bytes), Queues: []string{"one"}},
	}
	if !reflect.DeepEqual(lost.Oldest, want) {
		t.Errorf("got %+v, want %+v", lost.Oldest, want)
	}

	var many LostPayloads
	for range maxLostListed + 1 {
		many.add(second, new(logpb.Message), 2, make([]string, maxLostQueues+1))
	}
	if m := many.Oldest[0]; many.Messages != maxLostListed+1 || len(many.Oldest) != maxLostListed || len(m.Queues) != maxLostQueues || !m.MoreQueues {
		t.Errorf("%d of %d messages are listed, such as %+v", len(many.Oldest), many.Messages, m)
	}
}

// Whenever a store copies, collects, takes a snapshot or crashes, it is the same as one that stores every payload.
func TestReferencesChangeNothing(t *testing.T) {
	seed.Check(t, func(rt *rapid.T) {
		r := newTape(t)
		w := &world{T: rt, tape: r, epochs: map[string]uint64{}, large: true}
		for _, c := range []string{"c1", "c2", "c3"} {
			_, w.epochs[c] = r.connect("a", &logpb.Claim{Client: c, Expiry: session.Never, Window: w.small("window", 2)})
			r.subscribe("a", c, w.epochs[c], 2, w.filter(), w.filter())
		}
		for range rapid.IntRange(5, 40).Draw(rt, "steps") {
			w.step()
		}
		cfg, log := Config{Dir: "state", Node: "a", FS: vfs.NewMem(), KeepDead: true}, memoryLog{logs: r.logs}
		open := func() *Store {
			s, err := Open(t.Context(), cfg, Deps{OpenLog: log.open})
			require.NoError(rt, err)
			s.gc, s.gen.Load().payloads.maxBytes = newCollector(s), int64(1+w.small("window", 5))*minReferencedPayload
			return s
		}
		s := open()
		for rest := r.logs; len(rest) > 0; {
			n := rapid.IntRange(1, min(len(rest), 6)).Draw(rt, "batch")
			s.ApplyBatch(rest[:n])
			rest = rest[n:]
			switch w.small("event", 7) {
			case 0, 1, 2:
				collectAll(t, s)
			case 3:
				log.truncated = saved(t, s).index
			case 4:
				require.NoError(rt, closeWithReferences(s))
				s = open()
			}
		}
		same(t, "with references", outlook(t, r.store), outlook(t, s))
		if diff := digestDiff(digestOf(t, r.store), digestOf(t, s)); diff != "" {
			rt.Fatal(diff)
		}
		collectAll(t, s)
		tallied(t, s)
		queuesCounted(t, s, "c1", "c2", "c3", "c4")
		require.NoError(rt, errors.Join(s.Close(), r.store.Close()))
	})
}

func TestUnmarshalBorrowingEqualsUnmarshal(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		field := func(name string) []byte { return rapid.SliceOfN(rapid.Byte(), 0, 200).Draw(t, name) }
		want := &logpb.Message{Topic: rapid.StringMatching("[a-z/]*").Draw(t, "topic"), Payload: field("payload"), Properties: field("properties"), Qos: 1}
		record, err := proto.Marshal(want)
		got, err2 := unmarshalBorrowing(record)
		if err != nil || err2 != nil || !proto.Equal(got, want) {
			t.Fatalf("got %v, want %v: %v, %v", got, want, err, err2)
		}
		if clear(record); slices.ContainsFunc(got.Payload, func(b byte) bool { return b != 0 }) {
			t.Fatal("the payload was copied")
		}
	})
}
