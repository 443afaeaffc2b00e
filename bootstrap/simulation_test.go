package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// The simulation runs the real discoverer and decide in virtual time. The network, the disks and the cluster
// that admits nodes are models. A seed determines the whole run.

const (
	simRuns    = 500
	faultyTime = 30 * time.Second
	calmTime   = time.Minute
)

// host is a simulated machine. world.mu guards it.
type host struct {
	name, address string
	initial       bool
	peers         []string // bootstrap.peers
	disk          string   // the cluster whose data it has
	seeker        *discoverer
	stop          context.CancelFunc // nil while it is down
	starts        uint64
}

type world struct {
	seed   uint64
	decide func(pollRound) decision
	began  time.Time
	wg     sync.WaitGroup

	mu      sync.Mutex
	hosts   []*host
	members map[string][]*host // by cluster: who has ever had its data
	cut     map[[2]*host]bool
	wrong   map[string]*host // addresses that lead to another host half of the time
	stormy  bool             // messages are lost or very late
	losses  int              // how many more disks may be lost
	lost    bool
	split   bool
	trace   []string
}

func (w *world) note(format string, args ...any) {
	w.trace = append(w.trace, time.Since(w.began).String()+" "+fmt.Sprintf(format, args...))
}

func (w *world) start(h *host) {
	if h.stop != nil {
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	h.stop, h.starts = stop, h.starts+1
	w.note("start %s as %s with %v", h.address, h.name, h.peers)
	if h.disk != "" {
		return
	}
	var cfg config.Config
	cfg.Bootstrap.Peers = h.peers
	p := &process{w: w, h: h, dice: map[string]*rand.Rand{}}
	for i, address := range append([]string{""}, h.peers...) {
		p.dice[address] = rand.New(rand.NewPCG(w.seed, uint64(slices.Index(w.hosts, h))<<32|h.starts<<8|uint64(i)))
	}
	s := &discoverer{
		env: p, decide: w.decide, advertise: h.address, peers: peersToPoll(cfg), report: func([]string) {},
		self: membership.Hello{Node: h.name, Empty: true, Run: fmt.Sprint(h.address, "#", h.starts)},
	}
	h.seeker = s
	w.wg.Go(func() { _ = s.run(ctx) })
}

func (w *world) crash(h *host) {
	if h.stop != nil {
		w.note("crash %s", h.address)
		h.stop()
		h.stop = nil
	}
}

func (w *world) loseDisk(h *host) {
	if w.losses > 0 && h.disk != "" {
		w.crash(h)
		w.note("%s loses its disk", h.address)
		h.disk, w.lost, w.losses = "", true, w.losses-1
		w.start(h)
	}
}

// write checks the invariant: no two disks ever hold different clusters.
func (w *world) write(h *host, cluster string) {
	w.note("%s writes %s", h.address, cluster)
	w.split = w.split || slices.ContainsFunc(w.hosts, func(o *host) bool { return o.disk != "" && o.disk != cluster })
	if h.disk = cluster; !slices.Contains(w.members[cluster], h) {
		w.members[cluster] = append(w.members[cluster], h)
	}
}

// led reports whether h reaches a majority of its cluster.
func (w *world) led(h *host) bool {
	up := 0
	for _, m := range w.members[h.disk] {
		if m.stop != nil && m.disk == h.disk && !w.cut[[2]*host{h, m}] {
			up++
		}
	}
	return up > len(w.members[h.disk])/2
}

// process is the discoveryEnv of one run of a discoverer.
type process struct {
	w    *world
	h    *host
	dice map[string]*rand.Rand // by address, so that concurrent requests do not share one
}

var errSilence = errors.New("no answer")

// after calls do with the world locked, after a delay, unless the process has crashed by then.
func (p *process) after(ctx context.Context, dice *rand.Rand, usual time.Duration, do func() error) error {
	p.w.mu.Lock()
	if p.w.stormy && dice.IntN(12) == 0 {
		usual = 3 * time.Second
	}
	p.w.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-time.After(1 + time.Duration(dice.Int64N(int64(usual)))):
	}
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return do()
}

// call has the host at an address serve a request, and then delivers the answer.
func (p *process) call(ctx context.Context, address string, serve func(*host) error, deliver func()) error {
	w, dice := p.w, p.dice[address]
	var to *host
	err := p.after(ctx, dice, 40*time.Millisecond, func() error {
		to = w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return h.address == address })]
		if other := w.wrong[address]; other != nil && dice.IntN(2) == 0 {
			to = other
		}
		if to.stop == nil || w.cut[[2]*host{p.h, to}] {
			return errSilence
		}
		return serve(to)
	})
	if err != nil {
		return err
	}
	return p.after(ctx, dice, 40*time.Millisecond, func() error {
		if w.cut[[2]*host{to, p.h}] || w.stormy && dice.IntN(30) == 0 {
			return errSilence
		}
		deliver()
		return nil
	})
}

func (p *process) hello(ctx context.Context, address string) (got membership.Hello, certified bool, err error) {
	var sent membership.Hello
	err = p.call(ctx, address, func(to *host) error {
		if to.disk != "" {
			sent = membership.Hello{Node: to.name, Cluster: to.disk, Led: p.w.led(to)}
		} else {
			sent = to.seeker.hello()
		}
		return nil
	}, func() { got = sent })
	return got, got.Cluster != "", err
}

func (p *process) join(ctx context.Context, address string) error {
	w, cluster := p.w, ""
	return p.call(ctx, address, func(to *host) error {
		if to.disk == "" || !w.led(to) {
			return errors.New("no leader")
		}
		if !p.h.initial && len(w.members[to.disk]) < 2 {
			return errors.New("the cluster is still forming")
		}
		if cluster = to.disk; w.stormy && p.dice[address].IntN(3) == 0 {
			w.loseDisk(to) // with its answer in flight
		}
		return nil
	}, func() { w.write(p.h, cluster) })
}

func (p *process) createCluster(ctx context.Context, _ []string) error {
	return p.after(ctx, p.dice[""], time.Second, func() error {
		p.w.write(p.h, fmt.Sprint("cluster-", len(p.w.members)+1))
		return nil
	})
}

// newWorld has two, three or five initial hosts, and sometimes a later one.
func newWorld(seed uint64, dice *rand.Rand, rule func(pollRound) decision) *world {
	w := &world{
		seed: seed, decide: rule, began: time.Now(), stormy: true,
		members: map[string][]*host{}, cut: map[[2]*host]bool{}, wrong: map[string]*host{},
	}
	initial, later := []int{2, 3, 3, 3, 5}[dice.IntN(5)], dice.IntN(3)/2
	var all []string
	for i, n := range dice.Perm(initial + later) { // any host may have the lowest name
		h := &host{name: fmt.Sprint("n", n), address: fmt.Sprintf("host%d.test:7883", i), initial: i < initial}
		if w.hosts = append(w.hosts, h); h.initial {
			all = append(all, h.address)
		}
	}
	for _, h := range w.hosts {
		if h.peers = slices.Clone(all); dice.IntN(2) == 0 {
			h.peers = slices.DeleteFunc(h.peers, func(a string) bool { return a == h.address })
		}
	}
	if dice.IntN(2) == 0 {
		w.losses = 5
	}
	if later > 0 {
		w.losses = min(w.losses, 1) // the rule cannot know of an unlisted host that outlives all listed disks
	}
	return w
}

// misconfigure gives one host a wrong name or too few peers in some runs, and returns the repair.
func (w *world) misconfigure(dice *rand.Rand) (repair func()) {
	h, other := w.hosts[0], w.hosts[1]
	name, peers := h.name, h.peers
	switch dice.IntN(8) {
	case 0:
		h.name = other.name
	case 1:
		h.peers = []string{other.address}
	default:
		return func() {}
	}
	return func() {
		w.crash(h)
		h.name, h.peers = name, peers
	}
}

// fault makes one random change to the world.
func (w *world) fault(dice *rand.Rand) {
	a, b := w.hosts[dice.IntN(len(w.hosts))], w.hosts[dice.IntN(len(w.hosts))]
	switch n := dice.IntN(40); {
	case n < 22:
		w.start(a)
	case n < 24:
		w.crash(a)
	case n < 27:
		w.loseDisk(a)
	case n < 29 && a != b:
		w.note("cut %s to %s", a.address, b.address)
		w.cut[[2]*host{a, b}] = true
	case n == 29:
		w.note("isolate %s", a.address)
		for _, h := range w.hosts {
			w.cut[[2]*host{a, h}], w.cut[[2]*host{h, a}] = h != a, h != a
		}
	case n == 30 && b.initial:
		w.note("%s leads to %s", a.address, b.address)
		w.wrong[a.address] = b
	case n > 30:
		w.note("the network heals")
		clear(w.cut)
		clear(w.wrong)
	}
}

// outcome is how a run ended.
type outcome struct {
	split bool // two clusters existed at once
	whole bool // every host is in the same cluster
	// stuck: lost disks have cost the quorum, which takes an operator to repair.
	stuck, lost, early bool
	trace              string
}

func simulate(t *testing.T, seed uint64, rule func(pollRound) decision) (o outcome) {
	synctest.Test(t, func(*testing.T) {
		dice := rand.New(rand.NewPCG(seed, 1<<63))
		w := newWorld(seed, dice, rule)
		repair := w.misconfigure(dice)
		locked := func(do func()) {
			w.mu.Lock()
			defer w.mu.Unlock()
			do()
		}
		for time.Since(w.began) < faultyTime {
			time.Sleep(time.Duration(dice.Int64N(int64(600 * time.Millisecond))))
			locked(func() { w.fault(dice) })
			synctest.Wait() // a process that the last fault started must not race with the end of the storm
		}
		locked(func() {
			w.note("the faults stop")
			o.early, w.stormy = len(w.members) > 0, false
			clear(w.cut)
			clear(w.wrong)
			repair()
			for _, h := range w.hosts {
				w.start(h)
			}
		})
		time.Sleep(calmTime)
		locked(func() {
			o.split, o.lost, o.trace = w.split, w.lost, strings.Join(w.trace, "\n")
			o.whole = !slices.ContainsFunc(w.hosts, func(h *host) bool { return h.disk == "" || h.disk != w.hosts[0].disk })
			o.stuck = w.lost && slices.ContainsFunc(w.hosts, func(h *host) bool { return h.disk != "" && !w.led(h) })
			for _, h := range w.hosts {
				w.crash(h)
			}
		})
		w.wg.Wait()
	})
	return o
}

func TestSimulatedFirstStarts(t *testing.T) {
	var whole, early, lost int
	runs := seed.Cases(simRuns)
	for seed := range uint64(runs) {
		o := simulate(t, seed, decide)
		switch {
		case o.split:
			t.Fatalf("seed %d: two clusters:\n%s", seed, o.trace)
		case !o.whole && !o.stuck:
			t.Fatalf("seed %d: no complete cluster %v after the faults stopped:\n%s", seed, calmTime, o.trace)
		case o.whole:
			whole++
		}
		if o.early {
			early++
		}
		if o.lost {
			lost++
		}
	}
	t.Logf("%d runs: %d created a cluster during the faults, %d lost disks, %d ended complete, %d had lost their quorum with the disks", runs, early, lost, whole, runs-whole)
	if early < runs/2 || lost < runs/10 {
		t.Error("too few runs create a cluster during the faults, or lose a disk, to show anything")
	}
}

func TestSimulationReplays(t *testing.T) {
	for seed := range seed.Cases(uint64(20)) {
		if a, b := simulate(t, seed, decide), simulate(t, seed, decide); a != b {
			t.Fatalf("seed %d gave two runs:\n%s\n\n%s", seed, a.trace, b.trace)
		}
	}
}

func TestSimulationCatchesPlantedFaults(t *testing.T) {
	for name, rule := range map[string]func(pollRound) decision{
		"silence counts as empty": func(s pollRound) decision {
			s.results = slices.DeleteFunc(slices.Clone(s.results), func(r peerResult) bool { return r.err != nil })
			return decide(s)
		},
		"rosters are not compared": func(s pollRound) decision {
			roster := decide(s).roster
			for i := range s.results {
				s.results[i].hello.Roster = roster
			}
			return decide(s)
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(simRuns) {
				if simulate(t, seed, rule).split {
					t.Logf("seed %d has two clusters", seed)
					return
				}
			}
			t.Errorf("none of %d runs has two clusters", simRuns)
		})
	}
}
