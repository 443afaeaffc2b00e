package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

const (
	poolName = "pool"
	// maxIdle is how long a worker may be idle while a job waits. It covers a progress report and its commit.
	maxIdle = 250 * time.Millisecond
	// hangTime is so long that the other workers finish the opening jobs meanwhile, and are then idle for maxIdle.
	hangTime = 1200 * time.Millisecond
)

// withPool adds a pool of workers to half of the plans, or to all with SIM_POOL. It is drawn from a source of its
// own, so that a seed keeps the rest of its plan.
func (p *plan) withPool() {
	w := crew{Rand: rand.New(rand.NewPCG(p.seed, 6)), load: p.load}
	if p.seed%2 == 1 && os.Getenv("SIM_POOL") == "" {
		return
	}
	// The strategies take turns, so that any eight successive seeds have them all.
	all := fsm.ShareStrategies()
	p.strategy = all[p.seed/2%uint64(len(all))]
	qos := w.qos()
	for i := range 3 + w.IntN(2) {
		w.worker(i, qos)
	}
	for i := range 2 {
		source := transcript.PublisherConfig{Endpoint: w.endpoint(), Name: fmt.Sprintf("j%d", i), QoS: max(qos, w.qos()), Rate: 15, Size: 16, Expiry: 3600}
		if i == 1 && w.IntN(3) == 0 {
			source.QoS = 1
		}
		for _, k := range w.Perm(5)[:3] {
			source.Topics = append(source.Topics, fmt.Sprintf("jobs/%d", k))
		}
		w.load.publishers = append(w.load.publishers, source)
		source.Name, source.Rate, source.Count = source.Name+"-opening", 50, 25
		w.load.opening = append(w.load.opening, source)
	}
	p.load = w.load
}

// worker adds a member of the pool. The first never gives up its subscription, so the group never ends. The
// second begins by hanging, and the third by leaving.
func (w *crew) worker(i int, qos byte) {
	s := transcript.SubscriberConfig{
		Endpoint: w.endpoint(), Name: fmt.Sprintf("worker%d", i), Expiry: []uint32{0, 3600}[w.IntN(2)],
		Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub(poolFilter, qos)},
		Up:            between(w.Rand, 300*time.Millisecond, 900*time.Millisecond), Away: between(w.Rand, 20*time.Millisecond, 600*time.Millisecond),
		Work: &transcript.Work{JobTime: between(w.Rand, 5*time.Millisecond, 80*time.Millisecond), HangTime: hangTime},
	}
	s.Roam, s.ReceiveMaximum = true, []uint16{1, 3, 100}[w.IntN(3)]
	acts := []transcript.WorkerAct{transcript.Quits, transcript.Crashes, transcript.Hangs, transcript.Leaves, transcript.Leaves}
	switch i {
	case 0:
		s.Expiry, s.Up, acts = 3600, 3*s.Up, acts[:3]
	case 1:
		s.Work.Acts, s.Up = []transcript.WorkerAct{transcript.Hangs}, s.Up/3
	case 2:
		s.Work.Acts, s.Up = []transcript.WorkerAct{transcript.Leaves}, s.Up/2
	}
	for range 4 {
		s.Work.Acts = append(s.Work.Acts, acts[w.IntN(len(acts))])
	}
	w.listen(s, stays)
}

// setStrategy runs before the first client connects.
func (c *cluster) setStrategy(ctx context.Context) error {
	if c.plan.strategy == "" {
		return nil
	}
	c.rec.RecordStrategy(poolName, string(c.plan.strategy))
	put := &logpb.SharePut{Name: poolName, Strategy: string(c.plan.strategy)}
	return c.propose(ctx, &logpb.Item{Kind: &logpb.Item_SharePut{SharePut: put}})
}

// openPool gives the pool some jobs before the first fault, because a fault excuses a job that waits, and one that
// is repeated after its worker has left.
func (c *cluster) openPool() error {
	if len(c.plan.load.opening) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var sources []*transcript.Publisher
	for _, cfg := range c.plan.load.opening {
		cfg.Dial = c.dial
		sources = append(sources, transcript.StartPublisher(ctx, c.rec, cfg))
	}
	time.Sleep(hangTime) // until shortly before the worker that hangs goes on
	var errs []error
	for _, p := range sources {
		errs = append(errs, p.Stop(ctx))
	}
	return errors.Join(errs...)
}
