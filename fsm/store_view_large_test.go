package fsm

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// A retained message that is too large for the block cache is not read for the lookups of its neighbours.
func TestLookupsBesideALargeRetainedMessage(t *testing.T) {
	r := newTape(t)
	_, epoch := r.connect("a", &logpb.Claim{Client: "pub"})
	for topic, size := range map[string]int{"a": 100, "z": 8 << 20} {
		r.admin("a", &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
			Client: "pub", Epoch: epoch, Topic: topic, Payload: []byte(strings.Repeat("x", size)), Retain: true,
		}}})
	}
	var reads atomic.Int64
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt {
			reads.Add(1)
		}
		return nil
	}))
	s, err := Open(t.Context(), Config{Dir: "state", Node: "a", FS: fs, CacheBytes: 1 << 20, MemTableBytes: 1 << 20}, Deps{})
	require.NoError(t, err)
	defer closeStore(t, s)
	s.ApplyBatch(r.logs)
	require.NoError(t, s.gen.Load().db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))

	view := s.View()
	defer view.Close()
	found := 0
	reads.Store(0)
	for i := range 500 {
		for _, topic := range []string{"a", fmt.Sprint("missing/", i)} {
			require.NoError(t, view.Retained(topic, nil, view.Pos(), func(session.Pos, *session.Message) bool { found++; return true }))
		}
	}
	if found != 500 || reads.Load() > 50 {
		t.Errorf("1,000 lookups found %d messages with %d reads of a file, want 500 with at most 50", found, reads.Load())
	}
}
