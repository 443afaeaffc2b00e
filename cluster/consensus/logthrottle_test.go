package consensus

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestAppendWaitsForApply(t *testing.T) {
	const patience, never = 100 * throttlePollInterval, time.Hour
	for name, tt := range map[string]struct{ applied, closed, want time.Duration }{
		"within the limit":     {0, never, 0},
		"until it is applied":  {10 * throttlePollInterval, never, 10 * throttlePollInterval},
		"not for ever":         {never, never, patience},
		"until the node stops": {never, throttlePollInterval / 2, throttlePollInterval / 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), tt.closed)
			defer cancel()
			start := time.Now()
			p := &throttledLog{staleTailLog: &staleTailLog{LogStore: raft.NewInmemStore()}, ctx: ctx, maxBacklog: mib, maxWait: patience, backlog: func() uint64 {
				if time.Since(start) < tt.applied {
					return mib + 1
				}
				return mib
			}}
			noError(t, p.StoreLog(&raft.Log{Index: 1}), p.GetLog(1, &raft.Log{}))
			if got := time.Since(start); got != tt.want {
				t.Errorf("%s: the append waited %v, want %v", name, got, tt.want)
			}
		})
	}
}

// A follower whose apply is stuck has a backlog, does not hold up the others, and catches up.
func TestApplyBacklog(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const limit = 16 << 10
		c := newReadyCluster(t, 3, func(cfg *Config) { cfg.CacheBytes = limit / 2 })
		l, f := c.leader(), c.followers()[0]
		resume := f.fsm.apply.pause()
		defer resume()
		item := publish("large", 0)
		item.GetPublish().Payload = make([]byte, limit)
		for range 3 {
			_, err := l.Propose(t.Context(), item)
			noError(t, err)
		}
		eventually(t, "the backlog exceeds its limit", func() bool { return f.applyBacklog() > limit })
		l.mustCommit(t, "meanwhile", 0)
		resume()
		applied := l.fsm.AppliedIndex()
		eventually(t, "the follower catches up", func() bool { return f.fsm.AppliedIndex() >= applied && f.applyBacklog() == 0 })
	})
}
