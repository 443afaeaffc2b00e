package fsm

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// An archive that does not fit beside the reserve is not begun, or given up, and
// the state stays what it was.
func TestNoRoomForASnapshot(t *testing.T) {
	c := newScript(t)
	full := false
	s, err := Open(t.Context(), Config{Dir: "state", Node: "a", FS: vfs.NewMem(), KeepDead: true}, Deps{
		Room: func(uint64) bool { return !full },
	})
	require.NoError(t, err)
	defer s.Close()
	s.ApplyBatch(c.logs[:10])
	before := dump(t, s)
	full = true
	snap, err := s.Snapshot()
	require.NoError(t, err)
	defer snap.Release()
	if err := snap.Persist(&memSink{}); !errors.Is(err, ErrNoRoom) {
		t.Errorf("a snapshot on a full disk: %v", err)
	}
	if err := s.Restore(io.NopCloser(bytes.NewReader(c.install))); !errors.Is(err, ErrNoRoom) {
		t.Errorf("a restore on a full disk: %v", err)
	}
	same(t, "on a full disk", before, dump(t, s))
	full = false
	require.NoError(t, s.Restore(io.NopCloser(bytes.NewReader(c.install))))
	s.ApplyBatch(c.logs)
	same(t, "with room again", c.want, dump(t, s))
}

// faultyDisk refuses or hangs every write from the moment that fault is set.
type faultyDisk struct {
	vfs.FS
	fault  chan struct{} // closed: from now on
	err    error         // nil: hang
	healed chan struct{} // closed: the hang ends
}

func (d *faultyDisk) String() string { return "faulty disk" }

// MaybeError implements errorfs.Injector.
func (d *faultyDisk) MaybeError(op errorfs.Op) error {
	select {
	case <-d.fault:
	default:
		return nil
	}
	if !changes(op) || op.Kind == errorfs.OpFileClose {
		return nil
	}
	if d.err == nil {
		<-d.healed
	}
	return d.err
}

func TestFullDiskHaltsWithASentence(t *testing.T) {
	d := &faultyDisk{FS: vfs.NewMem(), fault: make(chan struct{}), err: syscall.ENOSPC}
	halted := make(chan error, 10)
	s, err := Open(t.Context(), Config{Dir: "state", Node: "a", FS: errorfs.Wrap(d.FS, d), KeepDead: true}, Deps{Halt: func(err error) {
		halted <- err
		select {} // as a process that ends
	}})
	require.NoError(t, err)
	s.ApplyBatch(newScript(t).logs)
	close(d.fault)
	go func() { _, _ = s.Snapshot() }() // flushes
	if err := <-halted; !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "the disk is full: free up space, then restart the node") {
		t.Errorf("halted with %v", err)
	}
}

// A flush that hangs must not hold up apply for ever: nobody would be told.
func TestHungDiskHaltsWithinTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, halted := &faultyDisk{FS: vfs.NewMem(), fault: make(chan struct{}), healed: make(chan struct{})}, make(chan error, 10)
		s, err := Open(t.Context(), Config{Dir: "state", Node: "a", FS: errorfs.Wrap(d.FS, d), KeepDead: true, Deadline: 5 * time.Second}, Deps{
			Halt: func(err error) { halted <- err },
		})
		require.NoError(t, err)
		defer s.Close()
		s.ApplyBatch(newTape(t).logs)
		close(d.fault)
		start := time.Now()
		go func() { _, _ = s.Snapshot() }()
		defer synctest.Wait()
		defer close(d.healed)
		// Looked at every two seconds, twice.
		if err := <-halted; !errors.Is(err, errDiskHung) || time.Since(start) > 10*time.Second {
			t.Errorf("after %v halted with %v", time.Since(start), err)
		}
	})
}

// A write that is old because the process was stopped is no hung disk.
func TestStoppedProcessIsNoHungDisk(t *testing.T) {
	var got error
	w := &hangDetector{deadline: 10 * time.Second, halt: func(_ string, err error) { got = err }, seen: map[string]time.Duration{}}
	w.onSlowOperation(vfs.DiskSlowInfo{Path: "state/1.sst", OpType: vfs.OpTypeSync, Duration: time.Hour})
	w.onSlowOperation(vfs.DiskSlowInfo{Path: "state/2.sst", OpType: vfs.OpTypeSync, Duration: time.Hour})
	if got != nil {
		t.Errorf("halted at the first look: %v", got)
	}
	w.onSlowOperation(vfs.DiskSlowInfo{Path: "state/1.sst", OpType: vfs.OpTypeSync, Duration: time.Hour + 2*time.Second})
	if !errors.Is(got, errDiskHung) {
		t.Errorf("at the second look: %v", got)
	}
}

func TestBatchThatDoesNotEndHalts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var takes time.Duration
		halted := make(chan error, 1)
		s, err := Open(t.Context(), Config{Dir: "state", Node: "a", FS: vfs.NewMem(), KeepDead: true}, Deps{
			Observe: func([]Event) { time.Sleep(takes) }, // advances synctest's clock
			Halt:    func(err error) { halted <- err },
		})
		require.NoError(t, err)
		defer s.Close()
		r := newTape(t)
		takes = applyTimeoutFactor * s.cfg.Deadline
		if s.Apply(r.entry(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})); len(halted) > 0 {
			t.Fatalf("halted without a cause: %v", <-halted)
		}
		takes += s.cfg.Deadline
		s.Apply(r.entry(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}}))
		if err := <-halted; !errors.Is(err, errDiskHung) {
			t.Errorf("halted with %v", err)
		}
	})
}
