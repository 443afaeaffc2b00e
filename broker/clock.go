package broker

import (
	"sync/atomic"
	"time"
)

// clusterClock estimates the cluster time, which the leader writes into each Raft log entry. It adds the
// monotonic time since the last applied entry to that entry's time. It ignores the wall clock, which after a
// power loss is hours ahead, although messages must not expire while the cluster is down.
//
// If nothing else reads the clock, sweepLoop notices a new entry. The estimate can therefore be up to
// sweepInterval behind: a message may be sent that long after its expiry, but is never dropped early.
type clusterClock struct {
	lastApplied func() int64 // Deps.ClusterTime; nil means use the wall clock
	last        atomic.Pointer[clockReading]
	// awakeAt is when sweepLoop last ran. While that is more than maxPause ago, the time since then is left out.
	awakeAt atomic.Pointer[time.Time]
}

// clockReading is a cluster time and the local time at which it was first seen.
type clockReading struct {
	millis int64
	at     time.Time
}

// millis returns the estimated cluster time in milliseconds.
func (c *clusterClock) millis() int64 {
	now := time.Now()
	if c.lastApplied == nil {
		return now.UnixMilli()
	}
	s := c.lastApplied()
	if s == 0 {
		return now.UnixMilli() // the first leader also starts from the wall clock
	}
	r := c.last.Load()
	if r == nil || r.millis != s {
		r = &clockReading{s, now}
		c.last.Store(r)
	}
	if awake := c.awakeAt.Load(); awake != nil && now.Sub(*awake) > maxPause && r.at.Sub(*awake) < maxPause {
		return r.millis + max(awake.Sub(r.at).Milliseconds(), 0)
	}
	return r.millis + now.Sub(r.at).Milliseconds()
}
