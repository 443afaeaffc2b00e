package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

const (
	poolFilter   = "$share/" + poolName + "/jobs/#"
	endingFilter = "$share/ending/ending/#"
)

// withDenials gives the workers of half of the pools different ACL rules. Nobody may read the first topic of the jobs. Only
// the worker that never unsubscribes may read the second, and only the others may read the third.
func (p *plan) withDenials() {
	r := rand.New(rand.NewPCG(p.seed, 110))
	if p.strategy == "" || r.IntN(2) == 0 {
		return
	}
	var jobs []string
	for _, source := range p.load.opening {
		jobs = append(jobs, slices.DeleteFunc(slices.Clone(source.Topics), func(t string) bool { return slices.Contains(jobs, t) })...)
	}
	p.denied = map[string][]string{}
	for i := range p.load.subscribers {
		s := &p.load.subscribers[i]
		if s.Subscriptions[0].Filter != poolFilter {
			continue
		}
		denied := []string{jobs[0], jobs[1]}
		if len(p.denied) == 0 {
			denied[1] = jobs[2]
		}
		for _, topic := range jobs[3:] {
			if r.IntN(3) == 0 {
				denied = append(denied, topic)
			}
		}
		s.Username, p.denied[s.Name] = s.Name, denied
	}
}

// denyTopics runs before the first client connects.
func (c *cluster) denyTopics(ctx context.Context) (err error) {
	for worker, denied := range c.plan.denied {
		put := &logpb.AclPut{Subject: "user:" + worker}
		for _, topic := range denied {
			put.Rules = append(put.Rules, &logpb.Rule{Action: uint32(auth.Subscribe), Filter: topic})
			c.rec.RecordDenied(worker, topic)
		}
		err = errors.Join(err,
			c.propose(ctx, &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: worker}}}),
			c.propose(ctx, &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: put}}))
	}
	return err
}

// withEndingGroup adds to a third of the plans a share group that ends again and again. Its workers have clean sessions,
// and are too slow for its jobs, so it ends with a backlog.
func (p *plan) withEndingGroup() {
	w := crew{Rand: rand.New(rand.NewPCG(p.seed, 111)), load: p.load}
	if p.hasEndingGroup = w.IntN(3) == 0; !p.hasEndingGroup {
		return
	}
	qos := w.qos()
	for i := range 1 + w.IntN(2) {
		s := transcript.SubscriberConfig{
			Endpoint: w.endpoint(), Name: fmt.Sprint("temp", i), Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub(endingFilter, qos)},
			Up: 500 * time.Millisecond, Away: between(w.Rand, 200*time.Millisecond, 600*time.Millisecond),
			Work: &transcript.Work{JobTime: 300 * time.Millisecond, Acts: []transcript.WorkerAct{transcript.Quits, transcript.Leaves, transcript.Crashes}},
		}
		s.Version, s.Roam, s.ReceiveMaximum = 5, true, uint16(1+w.IntN(2))
		w.listen(s, stays)
	}
	w.load.publishers = append(w.load.publishers, transcript.PublisherConfig{
		Endpoint: w.endpoint(), Name: "ending-source", Topics: []string{"ending/0", "ending/1"}, QoS: qos, Rate: 12, Size: 16, Expiry: 3600,
	})
	p.load = w.load
}

// settingAside returns the filters of the groups that must set jobs aside.
func (p *plan) settingAside() (filters []string) {
	if p.denied != nil {
		filters = append(filters, poolFilter)
	}
	if p.hasEndingGroup {
		filters = append(filters, endingFilter)
	}
	return filters
}

// hasSetAside returns an error until each of those groups has done so.
func (c *cluster) hasSetAside() error {
	for _, filter := range c.plan.settingAside() {
		jobs, err := c.listSetAside(filter)
		if err != nil {
			return err
		}
		if len(jobs) == 0 {
			return fmt.Errorf("%s has set no job aside", filter)
		}
	}
	return nil
}

// listSetAside returns the jobs that a group has set aside, as the first node lists them.
func (c *cluster) listSetAside(filter string) (jobs []fsm.Queued, err error) {
	p := c.node(nodes()[0])
	if p == nil {
		return nil, errFirstNodeDown
	}
	name, _, _ := topics.SplitShared(filter)
	for queue, retryAt := range p.store.FailureQueues(name) {
		if retryAt == 0 {
			list, readErr := readQueue(p.store, queue)
			jobs, err = append(jobs, list...), errors.Join(err, readErr)
		}
	}
	return jobs, err
}

// readQueue returns all that is queued for a session.
func readQueue(store *fsm.Store, client string) (all []fsm.Queued, err error) {
	view := store.View()
	defer func() { err = errors.Join(err, view.Close()) }()
	for after := session.Pos(0); ; after = all[len(all)-1].Pos {
		had := len(all)
		if all, err = view.Queue(all, client, after, 1000); err != nil || len(all) == had {
			return all, err
		}
	}
}

// recordSetAside tells the judge what a group has set aside, and returns the position of the last job, or 0.
func (c *cluster) recordSetAside(filter string) (last session.Pos, _ error) {
	jobs, err := c.listSetAside(filter)
	for _, job := range jobs {
		c.rec.RecordSetAside(filter, string(fsm.CauseOfRefusal(job.Failure)), job.Message.Topic, job.Message.Payload)
		last = max(last, job.Pos)
	}
	return last, err
}

// retrySetAside does what "share refused --retry" does, when all workers have returned.
func (c *cluster) retrySetAside() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, filter := range c.plan.settingAside() {
		last, err := c.recordSetAside(filter)
		if err != nil {
			return err
		}
		c.rec.RecordRetry(filter)
		name, _, _ := topics.SplitShared(filter)
		retry := &logpb.Item{Kind: &logpb.Item_ShareSettle{ShareSettle: &logpb.ShareSettle{Name: name, To: uint64(last), Retry: true}}}
		for result := (fsm.Result{Count: 1}); result.Count > 0; {
			if result, err = c.node(nodes()[0]).cluster.ProposeResult(ctx, retry); err != nil {
				return fmt.Errorf("retry the jobs of %s: %w", filter, err)
			}
		}
	}
	return nil
}

// recordAllSetAside runs when the workers have nothing more to do. It includes the groups that should have set nothing
// aside, so that the judge sees it if they have.
func (c *cluster) recordAllSetAside() (err error) {
	for _, filter := range judgedGroups() {
		_, listErr := c.recordSetAside(filter)
		err = errors.Join(err, listErr)
	}
	return err
}

// judgedGroups returns the filters of the share groups whose members are recorded.
func judgedGroups() []string { return []string{poolFilter, groupFilter, endingFilter, stalledFilter} }

// drainGroups lets the workers, which have all returned, do every job that they may read.
func (c *cluster) drainGroups() error {
	drain := func() error { return poll.UntilNil(carelessPatience, 100*time.Millisecond, c.hasNoBacklog) }
	if err := drain(); err != nil {
		return err
	}
	return errors.Join(c.retrySetAside(), drain(), c.publishAfterDrain())
}

// hasNoBacklog returns an error while one of those groups has a job that is neither done nor set aside.
func (c *cluster) hasNoBacklog() error {
	p := c.node(nodes()[0])
	if p == nil {
		return errFirstNodeDown
	}
	for _, filter := range judgedGroups() {
		g, err := p.store.ShareGroup(filter)
		if err != nil {
			return err
		}
		if g != nil && (g.Waiting+g.Retrying > 0 || slices.ContainsFunc(g.Members, func(m fsm.ShareMember) bool { return m.Held > 0 })) {
			return fmt.Errorf("%s still has a backlog: %+v", filter, *g)
		}
	}
	return nil
}
