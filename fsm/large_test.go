package fsm

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func (r *tape) publishEntry(epoch uint64, payload []byte) *raft.Log {
	return r.entry(r.pack("a", &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
		Client: "pub", Epoch: epoch, Topic: "t", Payload: payload, Qos: 1,
	}}}))
}

func TestOnlyKeepCopiesALargePayload(t *testing.T) {
	for _, size := range []int{LargePayload - 1, LargePayload} {
		r, payload := newTape(t), bytes.Repeat([]byte("x"), size)
		r.away("sub", "t")
		_, epoch := r.connect("a", &logpb.Claim{Client: "pub"})
		l := r.publishEntry(epoch, payload)
		r.store.Apply(l)
		lent := r.events[slices.IndexFunc(r.events, func(e Event) bool { return e.Kind == EventMessage })]
		kept := lent
		kept.Keep()
		first := kept.Message
		if kept.Keep(); kept.Message != first {
			t.Errorf("%d bytes: a second Keep made another copy", size)
		}
		clear(l.Data)
		if shared := !bytes.Equal(lent.Message.Payload, payload); shared != (size >= LargePayload) {
			t.Errorf("%d bytes: the payload is a slice of the entry: %v", size, shared)
		}
		if !bytes.Equal(kept.Message.Payload, payload) || !bytes.Equal(owed(t, r.store, "sub")[0].Message.Payload, payload) {
			t.Errorf("%d bytes: the kept or the stored payload changed with the entry", size)
		}
	}
}

func TestLargeBatchIsAppliedInParts(t *testing.T) {
	r := newTape(t)
	r.away("sub", "t")
	_, epoch := r.connect("a", &logpb.Claim{Client: "pub"})
	s := r.open(vfs.NewMem())
	s.ApplyBatch(r.logs)
	var logs []*raft.Log
	for _, size := range []int{2 * maxPebbleBatchBytes, maxPebbleBatchBytes / 3, maxPebbleBatchBytes / 3, maxPebbleBatchBytes / 3, 10, maxPebbleBatchBytes, 10} {
		logs = append(logs, r.publishEntry(epoch, make([]byte, size)))
		r.store.Apply(logs[len(logs)-1])
	}
	var ends []uint64
	s.deps.Observe = func([]Event) { ends = append(ends, s.AppliedIndex()-logs[0].Index) }
	if results := s.ApplyBatch(logs); len(results) != len(logs) {
		t.Errorf("%d results for %d entries", len(results), len(logs))
	}
	equal(t, "the last entries of the parts", ends, []uint64{0, 2, 4, 5, 6})
	same(t, "applied in parts", dump(t, r.store), dump(t, s))
}

// No time passes here, so only the amount of traffic can start the collector.
func TestAcknowledgedLargeMessagesAreNotFlushed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTape(t)
		s, err := Open(t.Context(), Config{Dir: "state", Node: "a", FS: vfs.NewMem(), MemTableBytes: 8 << 20}, Deps{})
		require.NoError(t, err)
		defer s.Close()
		s.ApplyBatch(r.logs)
		r.store = s
		r.away("sub", "t")
		_, epoch := r.connect("a", &logpb.Claim{Client: "pub"})
		const messages, size = 1024, 32 << 10
		noise, payload := rand.NewChaCha8([32]byte{}), make([]byte, size)
		for i := range messages {
			_, _ = noise.Read(payload)
			if s.Apply(r.publishEntry(epoch, payload)); i%16 == 15 {
				r.purge("sub")
			}
			synctest.Wait()
		}
		m := s.gen.Load().db.Metrics()
		if flushed := m.Levels[0].TableBytesFlushed; m.Flush.Count == 0 || flushed > messages*size/8 {
			t.Errorf("%d flushes wrote %d of %d bytes, want at most an eighth", m.Flush.Count, flushed, messages*size)
		}
	})
}
