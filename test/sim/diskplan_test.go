package sim

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// diskKinds are the faults of disks, by their values of SIM_FAULTS.
func diskKinds() map[string]func(*rand.Rand) step {
	return map[string]func(*rand.Rand) step{
		"power": powerCut, "damage": damageLog, "lostlog": loseLogOfQuorum, "loststate": loseStates,
	}
}

func powerCut(r *rand.Rand) step {
	if r.IntN(8) == 0 {
		return powerInStop(r)
	}
	return powerInWrite(r)
}

// withDiskFaults replaces some of the faults by those of disks. They are drawn from a source of their own, so that a
// seed keeps the rest of its plan.
func (p *plan) withDiskFaults() {
	r := rand.New(rand.NewPCG(p.seed, 6))
	p.journalBytes = []int64{64 << 10, 64 << 10, 128 << 10}[r.IntN(3)]
	only := os.Getenv("SIM_FAULTS")
	if only == "" && r.IntN(3) == 0 || only != "" && diskKinds()[only] == nil {
		return
	}
	mix := []string{"power", "power", "power", "power", "damage", "damage", "damage", "lostlog", "loststate", "loststate"}
	count := 2
	if only != "" {
		mix, count = []string{only}, len(p.steps)
	}
	for _, i := range r.Perm(len(p.steps))[:count] {
		s := diskKinds()[mix[r.IntN(len(mix))]](r)
		s.after = p.steps[i].after
		p.steps[i] = s
	}
	p.withLargeEntries(r)
}

// withLargeEntries adds messages that make journal records of several pages, and others that go to segments. They
// wait for a sleeping subscriber across several snapshots. The history does not record their topics.
func (p *plan) withLargeEntries(r *rand.Rand) {
	if slices.ContainsFunc(p.load.publishers, func(c transcript.PublisherConfig) bool { return c.Size > 5000 && c.Size < 16<<10 }) {
		return // Its packs already have all sizes.
	}
	w := crew{Rand: r, load: p.load}
	for i, kind := range []struct {
		size int
		rate float64
	}{{4200 + r.IntN(6000), 4}, {17_000, 1.5}} {
		w.load.publishers = append(w.load.publishers, transcript.PublisherConfig{
			Endpoint: w.endpoint(), Name: fmt.Sprintf("large%d", i), Topics: []string{"large"}, QoS: 1,
			Rate: kind.rate, Size: kind.size, Window: 2, Expiry: 3600,
		})
	}
	w.listen(transcript.SubscriberConfig{
		Endpoint: w.endpoint(), Name: "collector", Expiry: 3600, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("large", 1)},
	}, stays)
	w.listen(transcript.SubscriberConfig{
		Endpoint: w.endpoint(), Name: "sleeper", Expiry: 3600, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("large", 1)},
		Up: 300 * time.Millisecond, Away: 3 * time.Second,
	}, stays)
	p.load = w.load
	p.memtable = max(p.memtable, 256<<10)
}

// diskCounters count what has happened to the disks of a schedule.
type diskCounters struct {
	interrupted atomic.Int64 // power cuts in the middle of a change
	damaged     atomic.Int64 // logs with a flipped bit or a lost file
	rebuilt     atomic.Int64 // nodes that refused to start and got a new store
	statesLost  atomic.Int64 // states that were lost together with their snapshots
	awaited     atomic.Int64 // starts that had to wait for the snapshot of a peer
	referring   atomic.Int64 // crashes that left a state with references to the Raft log
}

// diskTotals are the diskCounters of schedules that have ended.
type diskTotals struct{ interrupted, damaged, rebuilt, statesLost, awaited, referring int64 }

func (c *diskCounters) totals() diskTotals {
	return diskTotals{c.interrupted.Load(), c.damaged.Load(), c.rebuilt.Load(), c.statesLost.Load(), c.awaited.Load(), c.referring.Load()}
}

func (t *diskTotals) add(more diskTotals) {
	t.interrupted += more.interrupted
	t.damaged += more.damaged
	t.rebuilt += more.rebuilt
	t.statesLost += more.statesLost
	t.awaited += more.awaited
	t.referring += more.referring
}

func (t diskTotals) String() string {
	return fmt.Sprintf("%d writes interrupted, %d logs damaged, %d nodes rebuilt, %d states lost, %d snapshots awaited, %d crashes with references",
		t.interrupted, t.damaged, t.rebuilt, t.statesLost, t.awaited, t.referring)
}
