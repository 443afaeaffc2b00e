package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

const (
	stalledFilter = "$share/stalled/stalled/#"
	// forgotten is the client whose session sleeps until the end.
	forgotten = "forgotten"
	// trimInterval is that of package node.
	trimInterval = 400 * time.Millisecond
	// budgetPayload is the size of the messages that use up the budget.
	budgetPayload = 400
)

// budgetPlan is a limit on all queues together, which a sleeping session and a stalled share group reach within a second or two.
type budgetPlan struct {
	setting string
	limit   int
	stall   string // why the group does no jobs
}

// withBudget gives a fifth of the plans a budget, or all with SIM_BUDGET, and reports whether it did. Any session may then
// lose messages, so these plans have no wills and retained messages, whose rules assume that none is lost.
func (p *plan) withBudget() bool {
	w := crew{Rand: rand.New(rand.NewPCG(p.seed, 112)), load: p.load}
	if w.IntN(5) > 0 && os.Getenv("SIM_BUDGET") == "" {
		return false
	}
	w.load.writers, w.load.readers, w.load.bearers, w.load.devices = nil, nil, nil, nil
	b := &budgetPlan{setting: "queue.total_messages", limit: 40 + w.IntN(60)}
	if w.IntN(2) == 0 {
		b.setting, b.limit = "queue.total_bytes", b.limit*budgetPayload
	}
	sleeper := func(name string, sub rawmqtt.Subscription) transcript.SubscriberConfig {
		return transcript.SubscriberConfig{
			Endpoint: w.endpoint(), Name: name, Expiry: 3600, Subscriptions: []rawmqtt.Subscription{sub}, Up: 100 * time.Millisecond, Away: time.Hour,
		}
	}
	own, worker := sleeper(forgotten, rawmqtt.Sub("forgotten/#", w.qos())), sleeper("stalled", rawmqtt.Sub(stalledFilter, w.qos()))
	switch b.stall = []string{"is offline", "hangs", "is the sleeping session"}[w.IntN(3)]; b.stall {
	case "is offline":
		w.listen(worker, stays)
	case "hangs":
		worker.Work = &transcript.Work{Acts: []transcript.WorkerAct{transcript.Hangs}, HangTime: time.Hour}
		w.listen(worker, stays)
	default:
		own.Subscriptions = append(own.Subscriptions, worker.Subscriptions...)
	}
	w.listen(own, stays)
	for i, topic := range []string{"stalled/1", "stalled/2", "forgotten/0"} {
		source := transcript.PublisherConfig{
			Endpoint: w.endpoint(), Name: fmt.Sprint("filler", i), Topics: []string{topic}, QoS: byte(1 + i%2), Rate: 25, Window: 5, Size: budgetPayload, Expiry: 3600,
		}
		source.Version = 5 // A refusal closes an older client's connection, and it would reconnect without a pause.
		w.load.publishers = append(w.load.publishers, source)
	}
	p.load, p.budget, p.keepDead = w.load, b, false // It is the collector that measures the queues.
	return true
}

// setBudget runs before the first client connects.
func (c *cluster) setBudget(ctx context.Context) error {
	b := c.plan.budget
	if b == nil {
		return nil
	}
	return c.propose(ctx, &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: b.setting, Value: fmt.Sprint(b.limit)}}})
}

// trimCounts has the numbers of dropped messages that the leaders have reported.
type trimCounts struct {
	mu     sync.Mutex
	counts map[trimKey]int
}

type trimKey struct {
	client string
	to     uint64
}

func (t *trimCounts) add(cut *logpb.SessionTrim, dropped uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts == nil {
		t.counts = map[trimKey]int{}
	}
	t.counts[trimKey{cut.Client, cut.To}] += int(dropped)
}

// sum returns what was counted for a client.
func (t *trimCounts) sum(client string) (dropped int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, count := range t.counts {
		if key.client == client {
			dropped += count
		}
	}
	return dropped
}

// trimQueues keeps the queues within their limits while the node leads, as package node does.
func (p *process) trimQueues() {
	trimmer := p.store.NewTrimmer()
	propose := func(item *logpb.Item) error { return p.cluster.Propose(p.ctx, item) }
	count := func(t *logpb.Trim) {
		for _, cut := range t.Sessions {
			p.c.trims.add(cut, trimmer.Dropped(cut.Client))
		}
	}
	for rest(p.ctx, trimInterval) {
		if !p.cluster.IsLeader() || !p.consensus.HasLease() {
			continue
		}
		trims, err := trimmer.Plan(p.store.Stamp())
		if err != nil {
			p.c.fail("%s cannot check the queue limits: %v", p.name, err)
			return
		}
		_ = trimmer.Propose(trims, propose, count) // The next round tries again.
	}
}

// recordFullQueues tells the judge if the full queues have changed on this node. Calls must not be concurrent.
func (p *process) recordFullQueues() {
	if p.c.plan.budget == nil || p.dead.Load() {
		return
	}
	if full := p.store.FullQueues(); p.fullQueues == nil || !maps.Equal(full, *p.fullQueues) {
		p.fullQueues = &full
		p.c.rec.RecordFullQueues(p.name, slices.Sorted(maps.Keys(full)))
	}
}

// awaitFullBudget returns when the stalled group has caused a refusal, and the healthy cluster has trimmed the sleeping session.
func (c *cluster) awaitFullBudget() error {
	if c.plan.budget == nil {
		return nil
	}
	before := c.trims.sum(forgotten)
	return poll.UntilNil(patience, trimInterval, func() error {
		if c.trims.sum(forgotten) == before {
			return errors.New("the sleeping session is not trimmed")
		}
		for e := range c.rec.EachEvent {
			if e.Kind == transcript.PublishAcked && e.Reason >= 0x80 && strings.HasPrefix(e.Transcript, "filler") {
				return nil
			}
		}
		return errors.New("the stalled group causes no refusal")
	})
}

// publishAfterDrain requires that the group takes jobs again, soon after it has done its backlog.
func (c *cluster) publishAfterDrain() error {
	if c.plan.budget == nil {
		return nil
	}
	time.Sleep(3 * trimInterval)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, n := range nodes() {
		p := transcript.StartPublisher(ctx, c.rec, transcript.PublisherConfig{
			Endpoint: transcript.Endpoint{Addresses: []string{n}, Dial: c.dial}, Name: "after-" + n, Topics: []string{"stalled/0"}, QoS: 1, Count: 1,
		})
		if err := errors.Join(p.Wait(ctx), p.Stop(ctx)); err != nil || p.Acked() == 0 {
			return errors.Join(fmt.Errorf("%s takes no job although the group is drained", n), err)
		}
	}
	return nil
}

// recordTrims applies the agreed log to a new state, and tells the judge of each trim and the queue that it met. All nodes
// must have stopped.
func (c *cluster) recordTrims() (err error) {
	if c.plan.budget == nil {
		return nil
	}
	o, err := openOracle(nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, o.store.Close()) }()
	for _, l := range c.trace.upTo(0, c.trace.lastIndex()) {
		trims, err := trimsOf(l)
		for _, t := range trims {
			err = errors.Join(err, c.recordTrim(o.store, t))
		}
		if err != nil {
			return fmt.Errorf("entry %d: %w", l.Index, err)
		}
		o.store.Apply(l)
	}
	return nil
}

func trimsOf(l *raft.Log) (trims []*logpb.Trim, _ error) {
	if l.Type != raft.LogCommand {
		return nil, nil
	}
	var e logpb.Entry
	err := proto.Unmarshal(l.Data, &e)
	for _, pack := range append(e.GetPacks().GetPacks(), e.GetPack()) {
		for _, item := range pack.GetItems() {
			if t := item.GetTrim(); t != nil {
				trims = append(trims, t)
			}
		}
	}
	return trims, err
}

// recordTrim records a command that is about to be applied to store.
func (c *cluster) recordTrim(store *fsm.Store, t *logpb.Trim) error {
	reasons := map[uint32]string{fsm.TrimTotalMessages: "total_messages", fsm.TrimTotalBytes: "total_bytes"}
	if t.All != 0 || "queue."+reasons[t.Reason] != c.plan.budget.setting {
		return fmt.Errorf("%s does not explain the trim %v", c.plan.budget.setting, t)
	}
	position := func(p session.Pos) transcript.Position { return transcript.PositionAt(p.Index(), p.Item()) }
	for _, cut := range t.Sessions {
		if store.Session(cut.Client).GetIncarnation() != cut.Incarnation {
			continue // The session has ended, so the trim must have no effect.
		}
		queue, err := readQueue(store, cut.Client)
		if err != nil {
			return err
		}
		trim := transcript.Trim{
			Client: cut.Client, Group: store.ShareFilterOf(cut.Client), Reason: reasons[t.Reason], UpTo: position(session.Pos(cut.To)),
			Counted: c.trims.counts[trimKey{cut.Client, cut.To}],
		}
		for _, q := range queue {
			trim.Queue = append(trim.Queue, transcript.QueuedMessage{Pos: position(q.Pos), Payload: q.Message.Payload})
		}
		c.rec.RecordTrim(trim)
	}
	return nil
}
