package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/datadir"
)

// ErrRebuild is wrapped in the error passed to Deps.Fatal when the process should restart immediately. The
// next start rebuilds the node's damaged or diverged data.
var ErrRebuild = errors.New("this node is restarting to be rebuilt and has stopped serving clients")

// flushTimeout limits the final flush of the state to a disk that has just proved faulty.
const flushTimeout = 10 * time.Second

// rebuilder plans, runs and tracks a rebuild, which replaces this node's damaged or diverged data.
type rebuilder struct {
	n    *Node
	mu   sync.Mutex // held while the rebuild file is written, and from planAndExit until the process ends
	last atomic.Pointer[datadir.Rebuild]
	// damage is what made the previous attempt of Open fail, or nil.
	damage *bootstrap.RebuildCause
	// postponed is true if a provisional plan waits for the Raft log to show the damage again.
	postponed bool
	// members is what members.json contains. Only saveMembers uses it.
	members []datadir.Member
}

// unusableLogError reports that the Raft log or snapshot is damaged, so the node must rejoin as a new store.
type unusableLogError struct {
	error
	cause bootstrap.RebuildCause
}

// runPending carries out a planned or interrupted rebuild before the store is opened. It postpones a
// provisional plan from an earlier start, which applies only if the damage is found again.
func (b *rebuilder) runPending(ctx context.Context) error {
	if f := b.damage; f != nil {
		if err := bootstrap.PlanRebuild(b.n.dir, *f); err != nil {
			return err
		}
	} else if r, err := b.n.dir.ReadRebuild(); err == nil && r.Stage == datadir.Planned && r.Provisional {
		b.postponed = true
		b.last.Store(&datadir.Rebuild{Stage: datadir.Finished})
		return nil
	}
	cfg := b.n.Config()
	r, err := bootstrap.Rebuilder{
		Dir: b.n.dir, Address: cfg.Mesh.Advertise, ConfiguredPeers: bootstrap.ConfiguredPeers(cfg),
		Send: bootstrap.NewMeshSender(b.n.identity), ReportWait: b.n.deps.Attend, Logger: b.n.log,
	}.Run(ctx)
	if err != nil {
		return err
	}
	b.last.Store(&r)
	b.n.record, err = b.n.dir.ReadRecord() // A rebuild from the peers changes the store ID and the peers.
	return err
}

// updateAfterLogOpen records what opening the Raft log has shown: that a provisional plan is not needed,
// or that the state has to come from a peer.
func (b *rebuilder) updateAfterLogOpen(context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := *b.last.Load()
	if b.postponed {
		b.n.log.Info("cancelled the rebuild, because the Raft log is intact again")
		if err := b.n.dir.CancelRebuild(); err != nil {
			return err
		}
	}
	if !b.n.consensus.Status().AwaitsSnapshot {
		return nil
	}
	if r.Stage != datadir.CatchingUp {
		r = datadir.Rebuild{Stage: datadir.CatchingUp, Reason: "its state is missing and its snapshot is damaged", At: time.Now(), InARow: 1}
	}
	r.PeerSnapshot = true
	b.last.Store(&r)
	return errors.Join(b.n.dir.MoveToQuarantine(), b.n.dir.WriteRebuild(r)) // the alarm lasts as long as the quarantine
}

// saveMembers copies Raft's member list to members.json, so that a rebuild finds peers without the Raft log.
func (b *rebuilder) saveMembers(context.Context) {
	var members []datadir.Member
	for _, s := range b.n.consensus.Servers() {
		members = append(members, datadir.Member(s))
	}
	if len(members) == 0 || slices.Equal(members, b.members) || b.n.disk.State() == consensus.DiskFull {
		return
	}
	if err := b.n.dir.WriteMembers(members); err != nil {
		b.n.log.Warn("failed to save the list of members", "err", err)
	}
	b.members = members
}

// halt ends the process after a fatal error of the state or the Raft log. If the error shows damaged data,
// it first plans a rebuild for the next start.
func (b *rebuilder) halt(err error) {
	if f, damaged := b.diagnose(err); damaged {
		if f.FromPeers {
			b.flushState()
		}
		b.planAndExit(f)
	}
	// The node cannot store an alarm any more, so it calls the alarm webhook directly.
	if op := b.n.haltOperator.Load(); op != nil {
		op.Alarms.ReportHalt(b.n.ctx, err)
	}
	b.n.deps.Fatal(err)
}

// flushState saves what only memory and the damaged Raft log hold. On a single node, that is the last copy.
func (b *rebuilder) flushState() {
	flushed := make(chan error, 1)
	go func() { flushed <- b.n.store.FlushAll() }() // the process is about to end
	select {
	case err := <-flushed:
		if err != nil {
			b.n.log.Warn("failed to flush the state", "err", err)
		}
	case <-time.After(flushTimeout):
	}
}

// handleOpenError prepares a rebuild if an error from Open shows that the node's files are damaged. If the
// state is damaged, it ends the process, because Pebble cannot then be closed safely.
func (b *rebuilder) handleOpenError(err error) error {
	f, damaged := b.diagnose(err)
	switch {
	case !damaged:
	case !f.FromPeers:
		b.planAndExit(f)
	case b.damage == nil:
		f.Provisional = true
		return unusableLogError{err, f}
	}
	return err
}

// diagnose reports whether err means that the state, the snapshot or the Raft log is damaged.
func (b *rebuilder) diagnose(err error) (cause bootstrap.RebuildCause, damaged bool) {
	_, snapshot := errors.AsType[*consensus.SnapshotError](err)
	switch {
	case b.last.Load() == nil:
		return cause, false
	case snapshot:
		cause = bootstrap.RebuildCause{Reason: "its snapshot is damaged or missing", FromPeers: true}
	case errors.Is(err, consensus.ErrDamaged):
		cause = bootstrap.RebuildCause{Reason: "its Raft log is damaged or missing", FromPeers: true}
	case errors.Is(err, fsm.ErrCorrupt):
		cause = bootstrap.RebuildCause{Reason: "its state on disk is damaged"}
	default:
		return cause, false
	}
	b.n.log.Error("data corruption detected on disk", "err", err)
	cause.Detail = err.Error()
	if cause.FromPeers {
		for _, m := range b.membersOfState(err) {
			cause.Members = append(cause.Members, datadir.Member{Node: m.Node, Store: m.Store, Address: m.Address, Voter: m.Voter})
		}
	}
	return cause, true
}

// membersOfState returns the members according to the state, also if err has kept that from opening.
func (b *rebuilder) membersOfState(err error) []*logpb.Member {
	if lost, ok := errors.AsType[*fsm.LostPayloadError](err); ok {
		return lost.Members
	}
	return b.n.store.Members()
}

// restartDiverged ends the process for a rebuild from peers, because its state differs from the quorum's.
func (b *rebuilder) restartDiverged(reason string) {
	b.planAndExit(bootstrap.RebuildCause{Reason: reason, FromPeers: true})
}

// planAndExit records a rebuild for the next start and ends the process, which the cluster sees as a crash.
// It does not drain, because that would serve clients from a wrong state for several more seconds.
func (b *rebuilder) planAndExit(cause bootstrap.RebuildCause) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := bootstrap.PlanRebuild(b.n.dir, cause); err != nil {
		b.n.deps.Fatal(fmt.Errorf("this node stops because %s, and cannot be rebuilt: %w", cause.Reason, err))
	}
	b.n.deps.Fatal(fmt.Errorf("%w: %s", ErrRebuild, cause.Reason))
}

// finish marks a rebuild in progress as complete. It is called before the node serves its first client.
func (b *rebuilder) finish() {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := *b.last.Load()
	if r.Stage != datadir.CatchingUp {
		return
	}
	r.Stage = datadir.Finished
	if err := b.n.dir.WriteRebuild(r); err != nil {
		b.n.log.Warn("failed to record the completion of the rebuild", "err", err)
	}
	b.last.Store(&r)
	b.n.log.Info("the rebuild is complete", "old_files", b.n.dir.Quarantine())
}

// status describes the last rebuild. It returns nil if there was none, or if the rebuild is complete and
// an operator has deleted the old files.
func (b *rebuilder) status() *api.Rebuild {
	r := b.last.Load()
	if r.At.IsZero() {
		return nil
	}
	done := r.Stage == datadir.Finished
	if _, err := os.Stat(b.n.dir.Quarantine()); err != nil && done {
		return nil
	}
	return &api.Rebuild{At: r.At, Reason: r.Reason, FromPeers: r.Store != "" || r.PeerSnapshot, Done: done, Quarantine: b.n.dir.Quarantine()}
}
