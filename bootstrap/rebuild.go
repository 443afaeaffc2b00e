package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// A failing disk would cause endless rebuilds, which load the leader. So after maxRebuildsInARow rebuilds,
// each within rebuildDelay of the last, the next one is refused for that long.
const (
	maxRebuildsInARow = 3
	rebuildDelay      = time.Hour
)

// RebuildCause describes the damage or divergence because of which a node's files must be rebuilt.
type RebuildCause struct {
	// Reason is a clause that can follow "because". Detail is the error that names the file, if any.
	Reason, Detail string
	// FromPeers is set if the node's own Raft log cannot help, so it rejoins with a new store ID.
	FromPeers bool
	// Provisional is set if the plan is to be dropped when the next start no longer finds the damage.
	Provisional bool
	// Members lists the cluster's members, in case the Raft log no longer names them.
	Members []datadir.Member
}

// PlanRebuild durably records that the node must be rebuilt at its next start. After a failed rebuild it
// picks the next method: its own snapshot, a peer's snapshot with its own Raft log, and finally a new store.
func PlanRebuild(dir datadir.Dir, f RebuildCause) error {
	last, err := dir.ReadRebuild()
	if err != nil {
		return err
	}
	next := datadir.Rebuild{
		Stage: datadir.Planned, Reason: f.Reason, Detail: f.Detail, Provisional: f.Provisional, Members: f.Members, At: time.Now(), InARow: 1,
	}
	switch {
	case last.Stage == datadir.Planned && last.Provisional:
		if next.InARow = last.InARow; f.FromPeers {
			next.Store = last.Store // the leader may have accepted it already
		}
	case last.Stage == datadir.CatchingUp && last.Store == "":
		// The original state is more valuable than a partial copy.
		if err := dir.RestoreFromQuarantine(dir.State()); err != nil {
			return err
		}
		next.At, next.InARow, next.PeerSnapshot = last.At, last.InARow, true
		if next.Reason = last.Reason; last.Detail != "" && last.Detail != f.Detail {
			next.Detail = last.Detail + "; " + f.Detail
		}
		if f.FromPeers || last.PeerSnapshot {
			next.Store = datadir.NewID()
		}
	default:
		if time.Since(last.At).Abs() < rebuildDelay {
			next.InARow += last.InARow
		}
		if f.FromPeers || last.Stage != datadir.Finished {
			next.Store = datadir.NewID()
		}
	}
	return dir.WriteRebuild(next)
}

// Rebuilder carries out a planned rebuild while a node starts.
type Rebuilder struct {
	Dir datadir.Dir
	// Address is this node's advertised mesh address.
	Address string
	// ConfiguredPeers are the peers in the configuration. Those from bootstrap.peers have no node ID.
	ConfiguredPeers []consensus.Server
	// Send sends the rebuild request to one peer.
	Send func(context.Context, consensus.Server, membership.RebuildRequest) error
	// ReportWait runs wait, and meanwhile shows the reasons that wait reports in health checks. It is optional.
	ReportWait func(wait func(report func(reasons []string)) error) error
	Logger     *slog.Logger
}

// Run moves the node's files to the quarantine directory if a rebuild is planned, and returns the rebuild's
// progress. Opening the node then refills the directories. If the Raft log is to be discarded, Run first
// blocks until the leader agrees. The caller holds the directory's lock.
func (b Rebuilder) Run(ctx context.Context) (datadir.Rebuild, error) {
	r, err := b.Dir.ReadRebuild()
	if err == nil && r.Store != "" && (r.Stage == datadir.CatchingUp || r.Stage == datadir.Finished) {
		err = b.Dir.CheckStore(r.Store)
	}
	if err == nil && r.Stage == datadir.Planned {
		if err = b.prepare(ctx, r); err == nil {
			r.Stage = datadir.Moving
			err = b.Dir.WriteRebuild(r)
		}
	}
	if err == nil && r.Stage == datadir.Moving {
		if err = b.quarantineFiles(r); err == nil {
			r.Stage = datadir.CatchingUp
			err = b.Dir.WriteRebuild(r)
		}
	}
	return r, err
}

// prepare limits repeated rebuilds, gets the leader to accept a new store ID, and empties the quarantine.
func (b Rebuilder) prepare(ctx context.Context, r datadir.Rebuild) error {
	if r.InARow > maxRebuildsInARow && time.Since(r.At).Abs() < rebuildDelay {
		return fmt.Errorf("%s, after %d consecutive rebuilds: check its disk and memory, and start it after %s to try again",
			describeCause(r), r.InARow-1, r.At.Add(rebuildDelay).UTC().Format(time.RFC3339))
	}
	if r.Store != "" {
		if err := b.replaceStore(ctx, r); err != nil {
			return err
		}
	}
	return os.RemoveAll(b.Dir.Quarantine()) // the files of an earlier rebuild
}

// describeCause returns the reason for a rebuild, with the error that names the damaged file.
func describeCause(r datadir.Rebuild) string {
	if r.Detail == "" {
		return r.Reason
	}
	return r.Reason + " (" + r.Detail + ")"
}

// replaceStore asks the leader to replace this node's store ID with r.Store in the Raft configuration. It
// then saves the peers' addresses in node.json, because the emptied node will have no other record of them.
func (b Rebuilder) replaceStore(ctx context.Context, r datadir.Rebuild) error {
	own, err := b.Dir.ReadRecord()
	if err != nil {
		return err
	}
	members := b.lastKnownMembers(r)
	peers := b.leaderCandidates(own, members)
	switch {
	case len(peers) == 0 && len(members) == 0:
		return b.abort(r, "it knows of no other node", "if there are others, list all of them in mesh.peers and start it again; otherwise restore a backup")
	case len(peers) == 0:
		return b.abort(r, "it is the only node", "restore a backup into a new directory or, if its state is intact, run mqcluster recover")
	}
	callCtx := ctx
	if len(members) > 0 && !hasQuorumWithout(own.Node, members) {
		var cancel func()
		callCtx, cancel = context.WithTimeout(ctx, noQuorumTimeout) // the members may be out of date
		defer cancel()
	}
	req := membership.RebuildRequest{OldStore: own.Store, NewStore: r.Store, Address: b.Address, Reason: r.Reason}
	if err := b.sendUntilAccepted(callCtx, peers, r, req); err != nil {
		if callCtx.Err() != nil && ctx.Err() == nil {
			return b.abort(r, "the cluster has no quorum without this node", "run mqcluster recover on another node, or restore a backup")
		}
		return err
	}
	own.Peers = map[string]string{}
	for _, peer := range slices.Backward(peers) { // the first address of a node is the most recent
		if peer.Node != "" {
			own.Peers[peer.Node] = peer.Address
		}
	}
	return b.Dir.WriteRecord(own)
}

// abort cancels a rebuild that cannot succeed, and returns an error with the obstacle and the remedy.
func (b Rebuilder) abort(r datadir.Rebuild, obstacle, remedy string) error {
	return errors.Join(fmt.Errorf("%s, and %s: its files are unchanged; %s", describeCause(r), obstacle, remedy), b.Dir.CancelRebuild())
}

// lastKnownMembers returns the Raft configuration from the best source that is left, or nil.
func (b Rebuilder) lastKnownMembers(r datadir.Rebuild) (servers []consensus.Server) {
	members := b.Dir.ReadMembers()
	if members == nil {
		if log, err := consensus.Inspect(b.Dir.Raft()); err == nil && len(log.Servers) > 0 {
			return log.Servers
		}
		members = r.Members
	}
	for _, m := range members {
		servers = append(servers, consensus.Server(m))
	}
	return servers
}

// leaderCandidates returns every known address of other nodes, with the most recent information first.
func (b Rebuilder) leaderCandidates(own datadir.Record, members []consensus.Server) (peers []consensus.Server) {
	all := slices.Concat(members, b.ConfiguredPeers)
	for _, node := range slices.Sorted(maps.Keys(own.Peers)) {
		all = append(all, consensus.Server{Node: node, Address: own.Peers[node]})
	}
	for _, s := range all {
		listed := slices.ContainsFunc(peers, func(p consensus.Server) bool { return p.Address == s.Address && (p.Node == s.Node || s.Node == "") })
		if s.Node != own.Node && (s.Node != "" || s.Address != b.Address) && !listed {
			peers = append(peers, s)
		}
	}
	return peers
}

// hasQuorumWithout reports whether the voters other than node are a majority.
func hasQuorumWithout(node string, members []consensus.Server) bool {
	voters, others := 0, 0
	for _, s := range members {
		if s.Voter {
			if voters++; s.Node != node {
				others++
			}
		}
	}
	return others > voters/2
}

// quarantineFiles moves the state aside. For a new store it also replaces the Raft log and the store ID.
func (b Rebuilder) quarantineFiles(r datadir.Rebuild) error {
	if r.Store == "" {
		b.Logger.Warn("rebuilding the state from this node's snapshot and Raft log", "reason", describeCause(r), "old_files", b.Dir.Quarantine())
		return b.Dir.MoveToQuarantine(b.Dir.State())
	}
	b.Logger.Warn("rebuilding this node from its peers", "reason", describeCause(r), "old_files", b.Dir.Quarantine())
	own, err := b.Dir.ReadRecord()
	if err != nil {
		return err
	}
	if err := b.Dir.MoveToQuarantine(b.Dir.State(), b.Dir.Raft(), b.Dir.SelfCheck()); err != nil {
		return err
	}
	// This order ensures that an empty Raft log never exists under the old store ID.
	own.Store = r.Store
	if err := b.Dir.WriteRecord(own); err != nil {
		return err
	}
	return raftlog.Create(b.Dir.Raft())
}

const (
	// Until a leader accepts a rebuild, the request and the warning are repeated at these intervals.
	retryInterval = 500 * time.Millisecond
	warnInterval  = 15 * time.Second
	// noQuorumTimeout limits those retries if the last known members have no quorum without this node.
	noQuorumTimeout = 5 * time.Second
)

// sendUntilAccepted repeats the rebuild request until it is accepted, fails with ErrRemoved, or ctx ends.
func (b Rebuilder) sendUntilAccepted(ctx context.Context, peers []consensus.Server, r datadir.Rebuild, req membership.RebuildRequest) error {
	wait := func(report func([]string)) error {
		report([]string{r.Reason, "the other nodes must have a quorum and a leader without it"})
		var err error
		warn := rate.Sometimes{Interval: warnInterval}
		waited := cluster.Await(ctx, retryInterval, func() bool {
			if err = b.sendToEach(ctx, peers, req); err == nil || errors.Is(err, consensus.ErrRemoved) {
				return true
			}
			warn.Do(func() {
				b.Logger.Warn("the rebuild is waiting for the other nodes to have a quorum and a leader; this node's files are unchanged: "+
					"start them or, if too many are lost, run mqcluster recover on one that is intact", "reason", describeCause(r), "err", err)
			})
			return false
		})
		return cmp.Or(waited, err)
	}
	if b.ReportWait == nil {
		return wait(func([]string) {})
	}
	return b.ReportWait(wait)
}

// sendToEach tries the peers in turn, until one accepts the request or reports that this node was removed.
func (b Rebuilder) sendToEach(ctx context.Context, peers []consensus.Server, req membership.RebuildRequest) error {
	var errs []error
	for _, peer := range peers {
		err := b.Send(ctx, peer, req)
		if err == nil || errors.Is(err, consensus.ErrRemoved) {
			return err
		}
		errs = append(errs, fmt.Errorf("node %s: %w", cmp.Or(peer.Node, peer.Address), err))
	}
	return errors.Join(errs...)
}

// ConfiguredPeers returns the peers in mesh.peers and bootstrap.peers. The latter have no node ID.
func ConfiguredPeers(cfg *config.Config) (peers []consensus.Server) {
	for _, peer := range cfg.Mesh.Peers {
		node, address, _ := strings.Cut(peer, "=")
		peers = append(peers, consensus.Server{Node: node, Address: address})
	}
	for _, address := range cfg.Bootstrap.Peers {
		peers = append(peers, consensus.Server{Address: address})
	}
	return peers
}

// NewMeshSender returns a Rebuilder.Send that dials a peer's mesh port with this node's certificate.
func NewMeshSender(id *mtls.Identity) func(context.Context, consensus.Server, membership.RebuildRequest) error {
	return func(ctx context.Context, peer consensus.Server, req membership.RebuildRequest) (err error) {
		if peer.Node == "" {
			// The handshake below verifies this name.
			if peer.Node, _, err = membership.UnverifiedIdentity(ctx, peer.Address); err != nil {
				return err
			}
		}
		client := newDirectClient(peer.Address, id.MeshClient(peer.Node, mesh.ProtoControl), probeTimeout)
		_, err = cluster.Post[cluster.None](ctx, client, "http://"+peer.Node+membership.RebuildPath, req)
		return consensus.ExplainCertError(err)
	}
}
