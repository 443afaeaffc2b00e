package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const (
	carelessGroup = "careless"
	// carelessTopics begins with $, so that no filter of the other clients matches it.
	carelessTopics = "$careless/"
	carelessPoison = 7 // the job on which every worker crashes
	// carelessPatience covers the longest wait of a failed job, and the time after which a shared one counts as skipped.
	carelessPatience = 100 * time.Second
)

// carelessPlan describes a second pool, and a plain subscriber beside it. The workers crash on one job, crash on all jobs
// during an outage, and like the subscriber skip some acknowledgements.
type carelessPlan struct {
	strategy       fsm.ShareStrategy
	outage, repair time.Duration // from their start
	// stay is for how long they keep their connections at least. Skipped jobs return to the group only after that.
	stay time.Duration
}

// withCarelessPool adds that pool to a quarter of the plans.
func (p *plan) withCarelessPool() {
	if r := rand.New(rand.NewPCG(p.seed, 77)); p.seed%4 == 1 {
		all, outage := fsm.ShareStrategies(), between(r, time.Second, 3*time.Second)
		p.careless = &carelessPlan{strategy: all[r.IntN(len(all))], outage: outage, repair: outage + between(r, 500*time.Millisecond, 3*time.Second)}
		if r.IntN(4) == 0 {
			p.careless.stay = 40 * time.Second
		}
	}
}

// carelessPool runs a carelessPlan.
type carelessPool struct {
	*carelessPlan
	c                    *cluster
	began                time.Time
	source, consumers    sync.WaitGroup
	stopSource, stopRest context.CancelFunc

	mu           sync.Mutex
	acknowledged []string
	done         map[string]bool // by the consumer's filter and the job
	skipped      map[string]bool // likewise
	isCareful    bool            // consumers skip no more, and end a connection on which they have
}

func (c *cluster) startCarelessPool(ctx context.Context) (*carelessPool, error) {
	p := &carelessPool{carelessPlan: c.plan.careless, c: c, began: time.Now(), done: map[string]bool{}, skipped: map[string]bool{}}
	put := &logpb.SharePut{Name: carelessGroup, Strategy: string(p.strategy)}
	err := c.propose(ctx, &logpb.Item{Kind: &logpb.Item_SharePut{SharePut: put}})
	var consuming, publishing context.Context
	consuming, p.stopRest = context.WithCancel(context.Background())
	publishing, p.stopSource = context.WithCancel(context.Background())
	var subscribed sync.WaitGroup
	for i, filter := range append(slices.Repeat([]string{p.sharedFilter()}, 3), carelessTopics+"#") {
		subscribed.Add(1)
		ready := sync.OnceFunc(subscribed.Done)
		p.consumers.Go(func() {
			defer ready()
			p.reconnect(consuming, fmt.Sprint("careless", i), func(conn *rawmqtt.Client) { p.consume(consuming, conn, filter, ready) })
		})
	}
	subscribed.Wait()
	job := 0
	p.source.Go(func() {
		p.reconnect(publishing, "careless-source", func(conn *rawmqtt.Client) {
			for ; rest(publishing, 100*time.Millisecond); job++ {
				m := rawmqtt.Publish{Topic: fmt.Sprint(carelessTopics, job%5), Payload: fmt.Append(nil, job), QoS: 1, ID: uint16(1 + job)}
				if ack, err := conn.PublishAcked(m); err != nil || ack.Reason >= 0x80 {
					return
				}
				p.mu.Lock()
				p.acknowledged = append(p.acknowledged, string(m.Payload))
				p.mu.Unlock()
			}
		})
	})
	return p, err
}

func (p *carelessPool) sharedFilter() string {
	return "$share/" + carelessGroup + "/" + carelessTopics + "#"
}

// reconnect calls serve for one connection after another, each with a persistent session and on the next node.
func (p *carelessPool) reconnect(ctx context.Context, client string, serve func(*rawmqtt.Client)) {
	for i := int(client[len(client)-1]); rest(ctx, 200*time.Millisecond); i++ {
		dialing, cancel := context.WithTimeout(ctx, time.Second)
		socket, err := p.c.dial(dialing, nodes()[i%len(nodes())])
		if cancel(); err != nil {
			continue
		}
		conn := rawmqtt.New(socket, 5)
		conn.Timeout = 2 * time.Second
		properties := []rawmqtt.Property{rawmqtt.Int(rawmqtt.SessionExpiry, 3600), rawmqtt.Int(rawmqtt.ReceiveMaximum, 10)}
		if ack, err := conn.Connect(rawmqtt.Connect{Version: 5, ClientID: client, Properties: properties}); err == nil && ack.Reason == 0 {
			serve(conn)
		}
		_ = conn.Close() // The other end may have closed it.
	}
}

func (p *carelessPool) consume(ctx context.Context, conn *rawmqtt.Client, filter string, ready func()) {
	if _, err := conn.Subscribe(1, rawmqtt.Sub(filter, 1)); err != nil {
		return
	}
	ready()
	for hasSkipped := false; ctx.Err() == nil; {
		m, err := conn.Read(time.Second)
		if errors.Is(err, rawmqtt.ErrTimeout) {
			m, err = nil, conn.Ping()
		}
		if err != nil {
			return
		}
		p.mu.Lock()
		crashes, skips := p.isCareful && hasSkipped, false
		if m != nil && !crashes {
			crashes, skips = p.decide(filter, string(m.Payload))
		}
		p.mu.Unlock()
		if hasSkipped = hasSkipped || skips; crashes || m != nil && !skips && conn.Ack(m) != nil {
			return
		}
	}
}

// decide says what a consumer does with a job, and records that. The caller holds mu.
func (p *carelessPool) decide(filter, job string) (crashes, skips bool) {
	key, now := filter+" "+job, time.Since(p.began)
	switch {
	case filter == p.sharedFilter() && (job == fmt.Sprint(carelessPoison) || p.outage <= now && now < p.repair):
		return true, false
	case slices.Contains([]string{"3", "41", "42", "60"}, job) && !p.skipped[key] && !p.isCareful:
		p.skipped[key] = true
		return false, true
	}
	p.done[key] = true
	return false, false
}

// finish requires that every job that the cluster has acknowledged is done, except that the poison is set aside.
func (p *carelessPool) finish() error {
	p.stopSource()
	p.source.Wait()
	defer p.consumers.Wait()
	defer p.stopRest()
	time.Sleep(p.stay - time.Since(p.began))
	p.mu.Lock()
	p.isCareful = true
	p.mu.Unlock()
	return poll.UntilNil(carelessPatience, 200*time.Millisecond, func() error {
		aside, err := p.setAside()
		p.mu.Lock()
		defer p.mu.Unlock()
		var missing []string
		for _, job := range p.acknowledged {
			isPoison := job == fmt.Sprint(carelessPoison)
			if !p.done[p.sharedFilter()+" "+job] && (!isPoison || !aside[job]) {
				missing = append(missing, job+" in the pool")
			}
			if !p.done[carelessTopics+"# "+job] {
				missing = append(missing, job+" of the subscriber")
			}
		}
		if len(missing) > 0 || len(p.acknowledged) == 0 {
			return fmt.Errorf("of %d careless jobs, these are neither done nor set aside: %s", len(p.acknowledged), strings.Join(missing, ", "))
		}
		return err
	})
}

// setAside returns the jobs that the first node lists as failed. That includes one that waits for another attempt, as the
// poison does for ever once the pool has no other work.
func (p *carelessPool) setAside() (jobs map[string]bool, err error) {
	if p.c.node(nodes()[0]) == nil {
		return nil, errFirstNodeDown
	}
	store := p.c.node(nodes()[0]).store
	jobs = map[string]bool{}
	for queue := range store.FailureQueues(carelessGroup) {
		list, readErr := readQueue(store, queue)
		err = errors.Join(err, readErr)
		for _, q := range list {
			jobs[string(q.Message.Payload)] = true
		}
	}
	return jobs, err
}
