package consensus

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// pausable is a cluster whose clocks can jump together, which is all that its nodes see of a pause.
type pausable struct {
	*cluster
	paused atomic.Int64
}

func newPausable(t *testing.T, voters int, follow bool) *pausable {
	p := new(pausable)
	p.cluster = newClusterWith(t, voters, nil, func(_ string, d *Deps) {
		now, f := d.Now, d.FSM.(*fakeFSM)
		d.Now = func() time.Duration { return now() + time.Duration(p.paused.Load()) }
		d.Wall = p.wall
		d.ShouldStepClock = func() bool { return follow }
		d.WallOffset = func() time.Duration { return time.Duration(f.wallTick().GetAhead()) * time.Millisecond }
	})
	p.waitForLeases()
	time.Sleep(2 * wallOffsetInterval)
	return p
}

func (p *pausable) wall() time.Time { return time.Now().Add(time.Duration(p.paused.Load())) }

func (f *fakeFSM) wallTick() *logpb.Tick {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.wall
}

// stampNow returns the timestamp of a new entry.
func (p *pausable) stampNow() int64 {
	leader := p.leader()
	noError(p.t, leader.proposeEntry(leader.lead.Load(), &logpb.Entry{}))
	return leader.fsm.Stamp()
}

func TestPauseIsNoClusterTime(t *testing.T) {
	for _, voters := range []int{1, 3} {
		runVirtual(t, fmt.Sprint(voters, " voters"), func(t *testing.T) {
			p := newPausable(t, voters, false)
			leader, before := p.leader(), p.stampNow()
			p.paused.Add(int64(25 * time.Second))
			after := p.stampNow() // before any periodic task has woken up
			if passed := after - before; passed <= 0 || passed > 100 {
				t.Errorf("the pause counts for %d ms", passed)
			}
			tick := leader.fsm.wallTick()
			if off := p.wall().UnixMilli() - after - tick.GetAhead(); off < 0 || off > 100 || tick.GetSince() <= before {
				t.Errorf("wall time is off by %d ms, according to %v; the pause began at %d", off, tick, before)
			}
			time.Sleep(time.Minute)
			if passed := p.stampNow() - after; passed < 60_000 || passed > 61_000 {
				t.Errorf("an idle minute counts for %d ms", passed)
			}
		})
	}
}

func TestWhatAPauseCounts(t *testing.T) {
	for name, tt := range map[string]struct {
		pause, want time.Duration
		follow      bool
	}{
		"a stall":                    {pause: time.Second, want: time.Second},
		"an hour":                    {pause: time.Hour},
		"an hour, and outages count": {pause: time.Hour, want: time.Hour, follow: true},
	} {
		runVirtual(t, name, func(t *testing.T) {
			p := newPausable(t, 1, tt.follow)
			before := p.stampNow()
			p.paused.Add(int64(tt.pause))
			time.Sleep(time.Second)
			if got := time.Duration(p.stampNow()-before)*time.Millisecond - time.Second; (got - tt.want).Abs() > 100*time.Millisecond {
				t.Errorf("it counts for %v, want %v", got, tt.want)
			}
		})
	}
}

func TestHungDiskIsNoClusterTime(t *testing.T) {
	virtual(t, func(t *testing.T) {
		p := newPausable(t, 1, false)
		leader, before := p.leader(), p.stampNow()
		disk := leader.store.diskState
		leader.store.diskState = func() DiskState { // It is part of each timed write.
			leader.store.diskState = disk
			time.Sleep(8 * time.Second)
			return disk()
		}
		leader.Submit(publish("c", 1), func(fsm.Result) {})
		time.Sleep(8 * time.Second)
		if passed := time.Duration(p.stampNow()-before) * time.Millisecond; passed > maxPause+100*time.Millisecond {
			t.Errorf("the hung disk counts for %v", passed)
		}
	})
}
