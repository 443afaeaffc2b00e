package fsm

import (
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// compactions lets Pebble run one compaction at a time, as its own scheduler does. That one
// wakes ten times a second to look for work. This one sleeps until there may be some.
type compactions struct {
	running    atomic.Bool
	look, quit chan struct{}
	granter    sync.WaitGroup
}

func newCompactions() *compactions {
	return &compactions{look: make(chan struct{}, 1), quit: make(chan struct{})}
}

// Register implements pebble.CompactionScheduler.
func (c *compactions) Register(_ int, db pebble.DBForCompaction) {
	c.granter.Go(func() {
		for {
			select {
			case <-c.quit:
				return
			case <-c.look:
			}
			if !c.running.CompareAndSwap(false, true) {
				continue
			}
			if waits, _ := db.GetWaitingCompaction(); !waits || !db.Schedule(c) {
				c.running.Store(false)
			}
		}
	})
}

// Unregister implements pebble.CompactionScheduler.
func (c *compactions) Unregister() {
	close(c.quit)
	c.granter.Wait()
}

// TrySchedule implements pebble.CompactionScheduler.
func (c *compactions) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	if c.running.CompareAndSwap(false, true) {
		return true, c
	}
	c.wake() // it may be the granter that has the turn, and has just found nothing
	return false, nil
}

// Done implements pebble.CompactionGrantHandle.
func (c *compactions) Done() {
	c.running.Store(false)
	c.wake()
}

func (c *compactions) wake() {
	select {
	case c.look <- struct{}{}:
	default:
	}
}

// The rest of those interfaces is for schedulers that go by load.

func (*compactions) UpdateGetAllowedWithoutPermission()                {}
func (*compactions) Started()                                          {}
func (*compactions) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (*compactions) CumulativeStats(pebble.CompactionGrantHandleStats) {}
