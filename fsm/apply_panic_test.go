package fsm

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestPanicHaltsAndNamesTheEntry(t *testing.T) {
	r := newTape(t)
	before := len(r.logs)
	r.connect("a", &logpb.Claim{Client: "meter"})
	r.allow("anonymous", "allow both #")

	var halts []error
	s, err := Open(t.Context(), Config{Dir: "state", Node: "a", FS: vfs.NewMem(), KeepDead: true}, Deps{Halt: func(err error) { halts = append(halts, err) }})
	require.NoError(t, err)
	defer closeStore(t, s)
	s.ApplyBatch(r.logs[:before])
	s.state.sessions = nil // The claim writes to this map.
	s.ApplyBatch(r.logs[before : before+1])
	s.ApplyBatch(r.logs[before+1:])

	bug, ok := errors.AsType[*PanicError](errors.Join(halts...))
	if !ok || len(halts) != 1 || bug.Index != r.logs[before].Index || bug.Command != "claim" || bug.Client != "meter" {
		t.Fatalf("the store halted with %v", halts)
	}
	if _, err := s.Snapshot(); err == nil || s.AppliedIndex() != r.logs[before-1].Index {
		t.Errorf("the store went on to entry %d, and its snapshot ended with %v", s.AppliedIndex(), err)
	}
}

func TestCheckNodeLevel(t *testing.T) {
	s := newTape(t).store
	if s.CheckNodeLevel(Level) != nil || s.CheckNodeLevel(Level-1) == nil {
		t.Errorf("at level %d: %v for that level, and %v for the one before", s.Reached(), s.CheckNodeLevel(Level), s.CheckNodeLevel(Level-1))
	}
}
