package consensus

import (
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// TestWallTimeIsTold: the log learns how far wall time is from log time when that changes,
// and of a new leader since when it was so.
func TestWallTimeIsTold(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newClusterWith(t, 1, nil, func(_ string, d *Deps) {
			f := d.FSM.(*fakeFSM)
			d.WallOffset = func() time.Duration {
				f.mu.Lock()
				defer f.mu.Unlock()
				return time.Duration(f.wall.GetAhead()) * time.Millisecond
			}
		})
		c.waitForLeases()
		n := c.nodes[0]
		told := func() *logpb.Tick {
			n.fsm.mu.Lock()
			defer n.fsm.mu.Unlock()
			return n.fsm.wall
		}
		await := func(what string) *logpb.Tick {
			t.Helper()
			eventually(t, what, func() bool {
				w := told()
				return w != nil && (time.Duration(w.GetAhead())*time.Millisecond+time.Hour).Abs() < 2*time.Second
			})
			return told()
		}
		noError(t, n.StepClock(time.Now().Add(time.Hour)))
		if w := told(); (time.Duration(w.GetAhead())*time.Millisecond + time.Hour).Abs() > time.Minute {
			t.Fatalf("the step was applied before its wall time: %v", w)
		}

		// As if the log had never heard of it: the next leader finds it so.
		n.shutDown()
		n.fsm.mu.Lock()
		n.fsm.wall = nil
		last := n.fsm.LogTime
		n.fsm.mu.Unlock()
		c.start(n)
		if w := await("a new leader tells it"); w.Since < last {
			t.Errorf("since %d, the last entry before was at %d", w.Since, last)
		}
	})
}

func TestFirstEntryAfterAnOutageHasWallTime(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var mu sync.Mutex
		var early bool // an entry was applied without it
		c := newClusterWith(t, 1, nil, func(_ string, d *Deps) {
			f := d.FSM.(*fakeFSM)
			d.WallOffset = func() time.Duration {
				f.mu.Lock()
				defer f.mu.Unlock()
				if f.wall == nil {
					mu.Lock()
					defer mu.Unlock()
					early = early || len(f.Nodes) > 0
					return -time.Hour // as if log time had stood still for an hour
				}
				return time.Duration(f.wall.GetAhead()) * time.Millisecond
			}
		})
		c.waitForLeases()
		f := c.nodes[0].fsm
		f.mu.Lock()
		defer f.mu.Unlock()
		mu.Lock()
		defer mu.Unlock()
		if early || f.wall == nil {
			t.Error("a node came up before the log had wall time")
		}
	})
}

func TestFirstStamp(t *testing.T) {
	for _, tt := range []struct {
		last int64
		age  time.Duration
		want int64
	}{{0, 0, 0}, {5000, 0, 5001}, {5000, time.Second, 6000}} {
		if got := firstStamp(tt.last, tt.age); got != tt.want {
			t.Errorf("firstStamp(%d, %v) = %d, want %d", tt.last, tt.age, got, tt.want)
		}
	}
}

func TestStampAge(t *testing.T) {
	s := timestampAge{maxElection: 2}
	for _, step := range []struct {
		what      string
		stamp     int64
		led       bool
		now, want time.Duration
	}{
		{"a start", 7, false, 100, 0},
		{"the others are still off", 7, true, 200, 0},
		{"a quiet cluster", 7, true, 201, 1},
		{"an election", 7, false, 202, 2},
		{"an outage", 7, true, 900, 3},
		{"an entry", 8, true, 901, 0},
	} {
		if got := s.update(step.stamp, step.led, step.now); got != step.want {
			t.Errorf("%s: %d, want %d", step.what, got, step.want)
		}
	}
}

// The time in which nothing was written is not lost with the leader.
func TestQuietTimeOutlivesTheLeader(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		next := c.followers()
		stamp := next[0].fsm.Stamp()
		const quiet = 3 * time.Second
		<-time.After(quiet) // the time that is to count
		c.leader().crash()
		eventually(t, "another node leads", func() bool {
			for _, n := range next {
				if r, err := n.Clock(); err == nil {
					if passed := r.Log.Sub(time.UnixMilli(stamp)); passed < quiet/2 {
						t.Errorf("%v of log time have passed in %v", passed, quiet)
					}
					return true
				}
			}
			return false
		})
	})
}
