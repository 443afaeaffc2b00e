package node

import (
	"context"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// sessionLimitInterval is how often the leader compares the nodes' limits.persistent_client_expiration.
const sessionLimitInterval = 5 * time.Second

// sessionLimiter makes limits.persistent_client_expiration apply to the sessions that are already stored.
type sessionLimiter struct {
	n *Node
	// rpc returns a node's value of the key.
	rpc *cluster.RPC[cluster.None, time.Duration]
	// differing are the nodes of the last warning.
	differing []string
}

// startSessionLimiter registers the RPC for this node's limit, and starts the leader's periodic task.
func (n *Node) startSessionLimiter(context.Context) error {
	l := &sessionLimiter{n: n}
	l.rpc = cluster.Serve(n.cluster, "/v1/session-limit", func(context.Context, cluster.None) (time.Duration, error) {
		return n.Config().Limits.PersistentClientExpiration, nil
	})
	n.wg.Go(func() { wakeup.Every(n.ctx, sessionLimitInterval, l.update) })
	return nil
}

// update stores, on the leader, the limit on which the nodes agree.
func (l *sessionLimiter) update(ctx context.Context) {
	n := l.n
	if !n.cluster.IsLeader() || !n.hasLease() || n.store.Reached() < fsm.LevelV070 {
		return
	}
	own, stored := n.Config().Limits.PersistentClientExpiration, n.store.SessionLimit()
	if own == 0 && stored == 0 {
		return
	}
	// A witness has no clients, so its configuration need not have the key.
	limits := slices.DeleteFunc(l.rpc.CallAll(ctx, cluster.None{}), func(r cluster.Response[time.Duration]) bool {
		return n.cluster.Member(r.Node).GetWitness()
	})
	agreed := agreeOnSessionLimit(stored, limits)
	l.warnIfWaiting(own, agreed, limits)
	if agreed == stored {
		return
	}
	if err := n.cluster.Propose(ctx, fsm.SessionLimitItem(agreed)); err != nil {
		n.log.Debug("failed to apply limits.persistent_client_expiration to the stored sessions; retrying", "err", err)
		return
	}
	n.log.Info("limits.persistent_client_expiration has changed for the stored sessions", "limit", units.FormatDuration(agreed))
}

// agreeOnSessionLimit returns the longest of the nodes' limits, where 0 means none. A node that has not responded counts
// with the stored limit. So one node can save sessions, but it takes all of them to end any sooner.
func agreeOnSessionLimit(stored time.Duration, limits []cluster.Response[time.Duration]) (longest time.Duration) {
	for _, r := range limits {
		limit := r.Out
		if r.Err != nil {
			limit = stored
		}
		if limit == 0 {
			return 0
		}
		longest = max(longest, limit)
	}
	return longest
}

// warnIfWaiting logs, once, which nodes keep the leader's own limit from applying to the stored sessions.
func (l *sessionLimiter) warnIfWaiting(own, agreed time.Duration, limits []cluster.Response[time.Duration]) {
	var differing []string
	for _, r := range limits {
		if own != agreed && (r.Err != nil || r.Out != own) {
			differing = append(differing, r.Node)
		}
	}
	if len(differing) > 0 && !slices.Equal(differing, l.differing) {
		l.n.log.Warn("limits.persistent_client_expiration does not apply to the stored sessions yet, because some nodes "+
			"have another value or do not respond", "limit", units.FormatDuration(own), "nodes", differing)
	}
	l.differing = differing
}
