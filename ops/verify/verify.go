// Package verify compares the replicated state of all nodes at one Raft log index. It uses rounds of short
// RPCs, so that a dead node delays a verification by only a few seconds.
package verify

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	CheckTables(step func() error) error
	Cut(name string) *fsm.Cut
	Members() []*logpb.Member
}

// Service coordinates the verifications that start on this node, and hashes its state for any coordinator.
type Service struct {
	ctx     context.Context //nolint:containedctx // jobs outlive the calls that begin them
	cluster *cluster.Cluster
	store   State
	raftLog RaftLog
	log     *slog.Logger

	beginRPC, sumsRPC, endRPC *cluster.RPC[request, cluster.None]
	pollRPC                   *cluster.RPC[request, jobResult]

	mu   sync.Mutex
	jobs map[string]*job
	wg   sync.WaitGroup
}

// RaftLog is the Raft log of this node. See consensus.Consensus.
type RaftLog interface {
	CheckLog(ctx context.Context, step func(bytes int) error) error
}

// Serve creates the service and registers its RPCs. Its jobs are cancelled when ctx ends.
func Serve(ctx context.Context, c *cluster.Cluster, store State, raftLog RaftLog, log *slog.Logger) *Service {
	svc := &Service{ctx: ctx, cluster: c, store: store, raftLog: raftLog, log: log, jobs: map[string]*job{}}
	svc.beginRPC = cluster.Serve(c, "/v1/verify/begin", svc.handleBegin)
	svc.pollRPC = cluster.Serve(c, "/v1/verify/poll", svc.handlePoll)
	svc.sumsRPC = cluster.Serve(c, "/v1/verify/sums", svc.handleSums)
	svc.endRPC = cluster.Serve(c, "/v1/verify/end", svc.handleEnd)
	return svc
}

// Wait blocks until all jobs have ended and closed their copies of the state.
func (svc *Service) Wait() { svc.wg.Wait() }

const (
	// copyTimeout is how long a node may take to apply the Raft log command at which it copies its state.
	copyTimeout = 30 * time.Second
	// These limit the differing partitions that are compared record by record, and roughly their records.
	maxComparedParts   = 64
	maxComparedRecords = 20_000
)

// Verify has every member hash its state at one Raft log index, and reports the records that differ.
func (svc *Service) Verify(ctx context.Context) (api.Verification, error) {
	v := verification{svc: svc, name: datadir.NewID()}
	defer v.endJobs()
	return v.run(ctx)
}

// HashStates has every member hash its state at one Raft log index. sums omits the members that failed.
func (svc *Service) HashStates(ctx context.Context) (index uint64, sums map[string]string, err error) {
	v := verification{svc: svc, name: datadir.NewID()}
	defer v.endJobs()
	if err := v.hashStates(ctx); err != nil {
		return 0, nil, err
	}
	sums = map[string]string{}
	for _, m := range v.members {
		if m.err != nil {
			svc.log.Info("a node's state was not checked", "member", m.node, "err", m.err)
			continue
		}
		if len(m.Faults) > 0 {
			svc.log.Error("a node's state is internally inconsistent: run mqcluster verify", "member", m.node, "first", m.Faults[0])
		}
		sum := sha256.Sum256(m.Parts)
		index, sums[m.node] = m.Index, hex.EncodeToString(sum[:])
	}
	return index, sums, nil
}

// verification is the coordinator's state for one comparison of all members.
type verification struct {
	svc     *Service
	name    string
	members []*memberResult
}

// memberResult has what one member returned in a verification, or the error with which it failed.
type memberResult struct {
	node string
	jobResult
	sums map[string]string // record hashes in hex, by key
	err  error
}

// forEachMember runs f concurrently for the members that have not failed, waits, and stores each one's error.
func (v *verification) forEachMember(f func(m *memberResult) error) {
	var all sync.WaitGroup
	for _, m := range v.members {
		if m.err == nil {
			all.Go(func() { m.err = f(m) })
		}
	}
	all.Wait()
}

// hashStates starts a job on every member, proposes the command at which they copy their state, and waits
// for their digests.
func (v *verification) hashStates(ctx context.Context) error {
	for _, m := range v.svc.store.Members() {
		v.members = append(v.members, &memberResult{node: m.Node})
	}
	v.forEachMember(func(m *memberResult) error {
		_, err := v.svc.beginRPC.CallMember(ctx, m.node, request{Name: v.name})
		return err
	})
	if _, err := v.svc.cluster.ProposeResult(ctx, fsm.CutItem(v.name)); err != nil {
		return err
	}
	v.forEachMember(func(m *memberResult) error { return v.awaitResult(ctx, m) })
	return ctx.Err()
}

// run compares the members' digests, and then the records in the partitions that differ.
func (v *verification) run(ctx context.Context) (api.Verification, error) {
	if err := v.hashStates(ctx); err != nil {
		return api.Verification{}, err
	}
	majoritySums, parts := v.compareParts()
	more := false
	if len(parts) > 0 {
		var records uint64
		for _, m := range v.members {
			records = max(records, m.Records)
		}
		fit := int(min(maxComparedParts, max(1, maxComparedRecords*fsm.DigestParts/max(records, 1))))
		more = len(parts) > fit
		parts = parts[:min(len(parts), fit)]
		v.forEachMember(func(m *memberResult) error {
			if _, err := v.svc.sumsRPC.CallMember(ctx, m.node, request{Name: v.name, Parts: parts}); err != nil {
				return err
			}
			return v.awaitResult(ctx, m)
		})
	}
	return v.report(majoritySums, more), ctx.Err()
}

// awaitResult polls a member until its job has a result, and stores that in m.
func (v *verification) awaitResult(ctx context.Context, m *memberResult) error {
	for {
		a, err := v.svc.pollRPC.CallMember(ctx, m.node, request{Name: v.name})
		if err != nil {
			return err
		}
		switch {
		case a.Error != "":
			return errors.New(a.Error)
		case a.Sums != nil:
			m.sums = map[string]string{}
			for _, s := range a.Sums {
				m.sums[string(s.Key)] = hex.EncodeToString(s.Sum)
			}
			return nil
		case a.Done && len(a.Parts) != fsm.DigestParts*sumSize:
			return fault.Errorf(fault.Internal, "node %s uses a different method to hash its state: upgrade every node, then verify again", m.node)
		case a.Done:
			m.jobResult = a
			return nil
		}
	}
}

// endJobs cancels the job on every member, including those that have failed.
func (v *verification) endJobs() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(v.svc.ctx), cluster.Timeout)
	defer cancel()
	for _, m := range v.members {
		m.err = nil
	}
	v.forEachMember(func(m *memberResult) error {
		// A job that this call does not reach ends after jobIdleTimeout.
		_, err := v.svc.endRPC.CallMember(ctx, m.node, request{Name: v.name})
		return err
	})
}

// compareParts returns each partition's majority hash, or "", and the partitions in which members differ.
func (v *verification) compareParts() (majoritySums []string, differ []int) {
	majoritySums = make([]string, fsm.DigestParts)
	for p := range fsm.DigestParts {
		votes := map[string]int{}
		n := 0
		for _, m := range v.members {
			if m.err == nil {
				votes[string(m.partSum(p))]++
				n++
			}
		}
		majoritySums[p] = majority(votes, n)
		if len(votes) > 1 {
			differ = append(differ, p)
		}
	}
	return majoritySums, differ
}

// majority returns the value that has more than half of n votes, or "".
func majority(votes map[string]int, n int) string {
	for what, k := range votes {
		if k > n/2 {
			return what
		}
	}
	return ""
}

// sumSize is the length in bytes of one partition's hash.
const sumSize = len(fsm.Sum{})

func (m *memberResult) partSum(p int) []byte { return m.Parts[p*sumSize : (p+1)*sumSize] }

func (v *verification) report(majoritySums []string, truncated bool) api.Verification {
	out := api.Verification{Nodes: []api.VerifiedNode{}, Differences: v.differences(), More: truncated}
	for _, m := range v.members {
		r := api.VerifiedNode{Node: m.node}
		if m.err != nil {
			r.Error = m.err.Error()
		} else {
			r.Records, r.Bytes, r.Seconds, r.Faults, r.Same = m.Records, m.Bytes, m.Seconds, m.Faults, true
			out.Index, r.LogDamage = m.Index, m.LogDamage
			for p := range fsm.DigestParts {
				r.Same = r.Same && string(m.partSum(p)) == majoritySums[p]
			}
		}
		out.Nodes = append(out.Nodes, r)
	}
	return out
}

// differences returns the compared records on which the members disagree, sorted by key.
func (v *verification) differences() []api.Difference {
	keys := map[string]bool{}
	var compared []*memberResult
	for _, m := range v.members {
		if m.err == nil && m.sums != nil {
			compared = append(compared, m)
		}
		for k := range m.sums {
			keys[k] = true
		}
	}
	out := []api.Difference{}
	for k := range keys {
		d := api.Difference{Key: []byte(k), Sums: map[string]string{}}
		d.Kind, d.Name = fsm.DescribeKey(d.Key)
		votes := map[string]int{}
		for _, m := range compared {
			votes["="+m.sums[k]]++
			if s := m.sums[k]; s != "" {
				d.Sums[m.node] = s
			}
		}
		if len(votes) < 2 {
			continue
		}
		winner := majority(votes, len(compared))
		for _, m := range compared {
			if "="+m.sums[k] != winner {
				d.Nodes = append(d.Nodes, m.node)
			}
		}
		out = append(out, d)
	}
	slices.SortFunc(out, func(a, b api.Difference) int { return slices.Compare(a.Key, b.Key) })
	return out
}
