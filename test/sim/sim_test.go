package sim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
	"github.com/mqcluster/mqcluster/test/support/virtualtime"
)

func TestMain(m *testing.M) {
	// The nodes make much garbage, and keep little: it is collected when there is
	// much of it in all.
	debug.SetGCPercent(2000)
	debug.SetMemoryLimit(3 << 30)
	goleak.VerifyTestMain(m)
}

// outcome is what a schedule came to, or several together.
type outcome struct {
	ackedInTenants int

	acked, delivered, connections int
	faults, entries, leaders      int
	disks                         diskTotals
	snapshots                     int           // taken or received
	sent                          int64         // bytes over the network
	took                          time.Duration // simulated
	history                       judge.Stats   // only its figures of the history, share groups and the budget are summed and shown
}

func (o *outcome) add(p outcome) {
	o.acked, o.delivered, o.connections = o.acked+p.acked, o.delivered+p.delivered, o.connections+p.connections
	o.faults, o.entries, o.leaders = o.faults+p.faults, o.entries+p.entries, o.leaders+p.leaders
	o.snapshots, o.sent, o.took = o.snapshots+p.snapshots, o.sent+p.sent, o.took+p.took
	o.disks.add(p.disks)
	o.ackedInTenants += p.ackedInTenants
	h, add := &o.history, p.history
	h.Delayed += add.Delayed
	h.SetAsideDenied, h.SetAsideEnded = h.SetAsideDenied+add.SetAsideDenied, h.SetAsideEnded+add.SetAsideEnded
	h.LostToTrims, h.Refused = h.LostToTrims+add.LostToTrims, h.Refused+add.Refused
	h.Recorded, h.Trimmed, h.Replayed, h.Gaps = h.Recorded+add.Recorded, h.Trimmed+add.Trimmed, h.Replayed+add.Replayed, h.Gaps+add.Gaps
	h.Yes, h.No, h.ReceiptsUnknown = h.Yes+add.Yes, h.No+add.No, h.ReceiptsUnknown+add.ReceiptsUnknown
	h.OrderlyLeaves, h.KeyMoves, h.LostWithSession = h.OrderlyLeaves+add.OrderlyLeaves, h.KeyMoves+add.KeyMoves, h.LostWithSession+add.LostWithSession
}

func (o outcome) String() string {
	h := o.history
	return fmt.Sprintf("%d faults, %d terms, %d connections, %d messages acknowledged, %d delivered, %d entries, %d snapshots, %d KiB over the network in %v of theirs; "+
		"%v; %d recorded, %d histories trimmed, %d replayed, %d gaps, receipts: %d yes, %d no, %d unknown; "+
		"workers: %d orderly leaves, %d moves of keys, %d jobs lost with sessions; %d delayed messages; %d acknowledged in tenants; "+
		"set aside: %d denied, %d ended; budget: %d lost to trims, %d refused",
		o.faults, o.leaders, o.connections, o.acked, o.delivered, o.entries, o.snapshots, o.sent>>10, o.took.Round(time.Millisecond),
		o.disks, h.Recorded, h.Trimmed/len(nodes()), h.Replayed, h.Gaps, h.Yes, h.No, h.ReceiptsUnknown, h.OrderlyLeaves, h.KeyMoves, h.LostWithSession, h.Delayed, o.ackedInTenants,
		h.SetAsideDenied, h.SetAsideEnded, h.LostToTrims, h.Refused)
}

// TestSchedules plays schedules and judges each.
func TestSchedules(t *testing.T) {
	chosen := seeds(t)
	start := time.Now()
	var mu sync.Mutex
	var all outcome
	var played int // The flag -run can leave schedules out.
	// The group ends when all that run in parallel have.
	t.Run("seed", func(t *testing.T) {
		for _, seed := range chosen {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				t.Parallel()
				began := time.Now()
				o := play(t, newPlan(seed))
				t.Logf("%v, %v", time.Since(began).Round(time.Millisecond), o)
				mu.Lock()
				defer mu.Unlock()
				all.add(o)
				played++
			})
		}
	})
	took := time.Since(start)
	t.Logf("%d schedules from seed %d in %v, %.0f a minute: %v", len(chosen), chosen[0], took.Round(time.Millisecond), float64(len(chosen))/took.Minutes(), all)
	isDefault := os.Getenv("SIM_FAULTS")+os.Getenv("SIM_BUDGET")+os.Getenv("SIM_SEED")+os.Getenv("SIM_SCHEDULES") == "" && !testing.Short()
	if h := all.history; isDefault && played == len(chosen) && min(h.SetAsideDenied, h.SetAsideEnded, h.LostToTrims, h.Refused) == 0 {
		t.Error("the default schedules must set jobs aside for both causes, trim a session and refuse a publish")
	}
}

// play plays one schedule in a bubble of its own.
func play(t *testing.T, p *plan) (o outcome) {
	var c *cluster
	dir := logsDir(t)
	virtualtime.Test(t, time.Time{}, func(t *testing.T) {
		var err error
		if c, err = newCluster(p, dir); err != nil {
			t.Fatal(err)
		}
		c.run()
		c.ended = c.since()
		o.took = c.ended
	})
	report := c.judge()
	o.ackedInTenants = c.judgeTenants()
	o.acked, o.delivered, o.connections = report.Stats.Acked, report.Stats.Delivered, report.Stats.Connections
	o.faults, o.sent, o.history = len(p.steps), c.net.bytes(), report.Stats
	o.disks = c.diskFaults.totals()
	o.entries, o.leaders = c.trace.extent()
	for _, d := range c.disks {
		o.snapshots += d.snaps.made
	}
	if err := c.verdict(); err != nil {
		t.Errorf("%v\nthe plan was: %swhat happened:\n  %s\n%s", err, p, strings.Join(c.notes, "\n  "), c.trace.show())
	}
	return o
}

// run lets the plan happen and brings everything to rest.
func (c *cluster) run() {
	if err := await(patience, c.ready); err != nil {
		c.fail("a new cluster does not come up: %v", err)
	} else if err := c.defineHistory(); err != nil {
		c.fail("the history cannot be defined: %v", err)
	} else if err := c.configureQueues(); err != nil {
		c.fail("the queues cannot be configured: %v", err)
	} else if w, err := c.gather(); err != nil {
		c.fail("the clients do not come in: %v", err)
	} else {
		for _, s := range c.plan.steps {
			time.Sleep(s.after)
			s.do(c)
		}
		c.tasks.Wait()
		c.net.Heal()
		c.note("everything is whole again")
		for _, n := range nodes() {
			c.bring(n)
		}
		if err := await(patience, c.leased); err != nil {
			c.fail("the cluster does not heal: %v", err)
		} else if err := await(patience, c.hasSegment); err != nil {
			c.fail("%v", err)
		} else if err := errors.Join(c.awaitFullBudget(), poll.UntilNil(patience, 100*time.Millisecond, c.hasSetAside)); err != nil {
			c.fail("%v", err)
		}
		time.Sleep(500 * time.Millisecond) // under load
		if err := w.finish(); err != nil {
			c.fail("%v", err)
		}
		if err := await(patience, c.ready); err != nil {
			c.fail("the nodes do not come to rest: %v", err)
		} else if err := c.askAboutClients(); err != nil {
			c.fail("%v", err)
		}
	}
	c.tasks.Wait()
	for _, n := range nodes() {
		c.stop(n)
	}
	c.reaper.Wait()
	if err := c.recordTrims(); err != nil {
		c.fail("%v", err)
	}
}

// configureQueues returns when all nodes have the pool's strategy, the workers' rules and the budget.
func (c *cluster) configureQueues() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return errors.Join(c.setStrategy(ctx), c.denyTopics(ctx), c.setBudget(ctx), await(patience, c.ready))
}

// demandQueues adds to the judge's options what the plan's ACL rules, ending group and budget must have caused.
func (p *plan) demandQueues(o judge.Options) judge.Options {
	o.OnlyQueuesRefuse = true
	if p.denied != nil {
		o.MinDenied = 1
	}
	if p.hasEndingGroup {
		o.MinEnded = 1
	}
	if p.budget != nil {
		o.MinLostToTrims, o.MinRefused = 1, 1
	}
	return o
}

// faultGrace is how long a fault that is over may yet show.
const faultGrace = 3 * time.Second

// judge looks at what the nodes have and what the clients saw.
func (c *cluster) judge() *judge.Report {
	for _, n := range nodes() {
		if d := c.disks[n]; d != nil {
			im, err := imageOf(d, n+", at the end,")
			if err == nil && im == nil {
				err = errors.New("there is none")
			}
			if err != nil {
				c.fail("the state of %s: %v", n, err)
				continue
			}
			c.images = append(c.images, im)
		}
	}
	var reported int // jobs that were lost with a member's session
	countLostJobs := func(events []fsm.Event) {
		for _, e := range events {
			if e.Kind == fsm.EventShareDropped {
				reported += int(e.Number)
			}
		}
	}
	if err := c.trace.judge(c.images, c.plan.keepDead, countLostJobs); err != nil {
		c.fail("%v", err)
	}
	options := judge.Options{MinAcked: 10, MinOwed: 10, FaultGrace: faultGrace,
		WillLate: willLate, DrainGrace: drainGrace, MaxInflight: c.plan.load.inflight, MaxIdle: maxIdle, MinDelayed: c.plan.minDelayed}
	report := judge.Check(c.rec.Events(), c.plan.demandQueues(c.plan.demandHistory(options)))
	if lost := report.Stats.LostWithSession; lost > reported {
		c.fail("%d QoS 2 jobs were lost with their members' sessions, but only %d were reported", lost, reported)
	}
	if !report.OK() {
		c.fail("the clients complain: %s: %s\n%s", report.Violations[0].Rule, report.Violations[0].Text, report)
	}
	return report
}
