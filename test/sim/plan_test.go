package sim

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// plan is a schedule: what a seed has decided before anything runs. Which node
// leads when a fault comes, and how goroutines run, is not in it, so a seed
// repeats what is done and not what comes of it.
type plan struct {
	seed      uint64
	keepDead  bool // no garbage collection: states can be compared whole
	snapshots bool // a snapshot every few entries
	small     bool // the volumes are: see withSmallVolumes
	// fsync is how long a write to a healthy Raft log takes.
	fsync time.Duration
	// memtable is how much of the state is in memory only. Where messages are small it
	// is small too, so that it reaches the disk by itself now and then; large ones would
	// be written again and again.
	memtable int
	// journalBytes is small, so that the journal changes files after 16 or 32 appends at most.
	journalBytes int64
	drift        map[string]float64
	serving      int // so many of the nodes, the last ones, have no vote
	steps        []step
	load         load

	historyBytes uint64 // the limit of the message history; 0: there is none
	faultless    bool
	minDelayed   int // how many delayed messages must arrive; 0: none is sent

	tenants     []string
	degradation string // the fault of withDegradation, if any

	strategy fsm.ShareStrategy // of the pool of workers; empty: there is none
	careless *carelessPlan     // nil if there is no such pool

	denied         map[string][]string // the topics that each worker of the pool may not read; nil if all may read all
	hasEndingGroup bool
	budget         *budgetPlan // nil if the queues have no limit
}

// step is a fault and when it comes, counted from the one before.
type step struct {
	after time.Duration
	text  string
	do    func(*cluster)
}

func newPlan(seed uint64) *plan {
	r := rand.New(rand.NewPCG(seed, 0))
	p := &plan{seed: seed, keepDead: r.IntN(2) == 0, snapshots: r.IntN(3) > 0, drift: map[string]float64{}}
	p.fsync = []time.Duration{0, time.Millisecond, 2 * time.Millisecond}[r.IntN(3)]
	for _, n := range nodes() {
		p.drift[n] = (r.Float64() - 0.5) / 50
	}
	for range 3 + r.IntN(4) {
		f := drawFault(r)
		switch os.Getenv("SIM_FAULTS") {
		case "stale":
			f = staleLeader(r)
		case "jam":
			f = jamLeader(r)
			f.after = time.Second // the one before has cleared
		}
		f.after += time.Duration(50+r.IntN(700)) * time.Millisecond
		p.steps = append(p.steps, f)
	}
	p.load = drawLoad(r)
	p.memtable = 64 << 10
	if slices.ContainsFunc(p.load.publishers, func(c transcript.PublisherConfig) bool { return c.Size > 1000 }) {
		p.fsync, p.memtable = 0, 4<<20
	}
	if r.IntN(3) == 0 {
		p.serving = 2
	}
	if r.IntN(2) == 0 {
		p.withSmallVolumes()
	}
	p.withDevices()
	if only := os.Getenv("SIM_FAULTS"); only == "jam" {
		p.withLightLoad()
		p.snapshots = false
	} else if diskKinds()[only] != nil {
		p.withLightLoad()
	} else {
		if r := rand.New(rand.NewPCG(seed, 4)); r.IntN(4) > 0 {
			p.withHistory(r) // from its own source, so that a seed keeps the rest of its plan
		}
		p.withPool()
		p.withDelayed()
		// Jobs that are set aside would keep the budget full, and tenants and careless workers have checks that know no trims.
		if !p.withBudget() {
			p.withDenials()
			p.withEndingGroup()
			p.withCarelessPool()
			p.withTenants()
		}
	}
	p.withDiskFaults()
	p.withDegradation()
	return p
}

// withLightLoad leaves two slow publishers and a subscriber. Then the leader often has no client,
// and stores nothing during a jam that would make its successor truncate its log.
func (p *plan) withLightLoad() {
	l := p.load
	p.load = load{publishers: l.publishers[:2], subscribers: l.subscribers[:1], acts: l.acts[:1], inflight: l.inflight, progress: l.progress}
	for i := range p.load.publishers {
		p.load.publishers[i].Size, p.load.publishers[i].Rate = 16, 10
	}
}

// votes tells whether the i-th of the nodes votes.
func (p *plan) votes(i int) bool { return i < len(nodes())-p.serving }

func (p *plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d, %d nodes without a vote, garbage collection %v, snapshots %v, small volumes %v, ",
		p.seed, p.serving, !p.keepDead, p.snapshots, p.small)
	fmt.Fprintf(&b, "fsync %v, journal of %d bytes, history of %d bytes, pool %q\n%s", p.fsync, p.journalBytes, p.historyBytes, p.strategy, p.load)
	if p.denied != nil {
		fmt.Fprintf(&b, "  the workers may not read %v\n", p.denied)
	}
	if p.budget != nil {
		fmt.Fprintf(&b, "  %s is %d, and the member of the stalled group %s\n", p.budget.setting, p.budget.limit, p.budget.stall)
	}
	for _, s := range p.steps {
		fmt.Fprintf(&b, "  after %v: %s\n", s.after, s.text)
	}
	return b.String()
}

// drainGrace is how long wills and sessions of clients wait that a node sent away.
const drainGrace = 2 * time.Second

// broker leaves MaxQueuedBytes unset, as a node does by default. A clean session loses what exceeds such a limit, and a
// fault can hold up a subscriber's connection for more than 8 MiB of large messages.
func (p *plan) broker() broker.Config {
	return broker.Config{
		MaxPacketSize: 1 << 20, ReceiveMaximum: 1000, MaxInflight: p.load.inflight, MaxSubscriptions: 10_000,
		MaxBacklog: 256 << 20, MaxLargePackets: 64 << 20, RetainedRate: 10_000, TopicAliasMaximum: 64, MaxSessionExpiry: session.Never,
		ConnectTimeout: 2 * time.Second, StallTimeout: 30 * time.Second, NoLeaseTimeout: 2 * time.Second, DrainGrace: uint32(drainGrace / time.Second),
		ProgressInterval: p.load.progress, ShutdownTimeout: 2 * time.Second,
	}
}
