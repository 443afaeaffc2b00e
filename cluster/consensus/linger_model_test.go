package consensus

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
)

// modelNode is a node of runLingerModel: its policy, its queued batch and its batch in flight.
type modelNode struct {
	*lingerPolicy
	queued, sent     *batch
	arrived, sentOff []time.Time // when the commands of queued and sent arrived
}

// runLingerModel sends messages of clients at random times through the policies of three nodes, for 20 s of
// virtual time. Batches that reach the leader within a quarter of the delay share a commit. It returns the commits
// per second and the median time until a message is applied.
func runLingerModel(seed uint64, delay time.Duration, perSecond, clients int) (commits int, median time.Duration) {
	const step, commitTime, seconds = 50 * time.Microsecond, time.Millisecond, 20
	random, now := rand.New(rand.NewPCG(seed, 0)), time.Now()
	nodes := []*modelNode{{lingerPolicy: newLingerPolicy(delay)}, {lingerPolicy: newLingerPolicy(delay)}, {lingerPolicy: newLingerPolicy(delay)}}
	var latencies []time.Duration
	var waiting, committing []*modelNode
	var flushAt, commitAt time.Time
	for range seconds * time.Second / step {
		if now = now.Add(step); random.Float64() < float64(perSecond)*step.Seconds() {
			client := random.IntN(clients)
			nodes[client%len(nodes)].enqueue(client, now)
		}
		for _, n := range nodes {
			if n.queued == nil || n.sent != nil || n.lingerUntil(n.queued).After(now) {
				continue
			}
			if len(waiting) == 0 {
				flushAt = now.Add(delay / 4)
			}
			if waiting = append(waiting, n); len(waiting) == len(nodes) || !n.shouldLinger(n.queued) {
				flushAt = now
			}
			n.recordSend(n.queued, now)
			n.sent, n.sentOff, n.queued, n.arrived = n.queued, n.arrived, nil, nil
		}
		if len(committing) > 0 && !now.Before(commitAt) {
			latencies = append(latencies, applyInModel(nodes, committing, now)...)
			committing = nil
			commits++
		}
		if len(committing) == 0 && len(waiting) > 0 && !now.Before(flushAt) {
			committing, waiting, commitAt = waiting, nil, now.Add(commitTime)
		}
	}
	slices.Sort(latencies)
	return commits / seconds, latencies[len(latencies)/2]
}

func (n *modelNode) enqueue(client int, now time.Time) {
	if n.queued == nil {
		n.queued = &batch{createdAt: now}
	}
	n.queued.dones, n.arrived = append(n.queued.dones, func(fsm.Result) {}), append(n.arrived, now)
	n.recordCommand(n.queued, publishOf(client))
}

// applyInModel applies the batches of senders on all nodes, and returns the latency of each message.
func applyInModel(all, senders []*modelNode, now time.Time) (latencies []time.Duration) {
	for _, n := range senders {
		for _, at := range n.sentOff {
			latencies = append(latencies, now.Sub(at))
		}
		n.recordApplied(len(n.sent.dones), now)
		n.sent = nil
	}
	for _, n := range all {
		n.alignWithPeers(len(latencies), n.queued != nil, now)
	}
	return latencies
}

func TestFewMessagesNeedFewCommits(t *testing.T) {
	t.Parallel()
	const delay = 7 * time.Millisecond
	const perDelay, perTwoDelays = int(time.Second / delay), int(time.Second / delay / 2)
	for _, tt := range []struct {
		name               string
		perSecond, clients int
		maxCommits         int
		maxMedian          time.Duration
	}{
		{"a lone device does not wait", 5, 15_000, 7, 2 * time.Millisecond},
		{"6,000 quiet devices", 100, 6000, perTwoDelays, 16 * time.Millisecond},
		{"15,000 quiet devices", 250, 15_000, perTwoDelays, 16 * time.Millisecond},
		{"60,000 quiet devices wait no longer than the delay", 1000, 60_000, perDelay, delay},
		{"nor do clients that publish often", 250, 25, perDelay, delay},
	} {
		for seed := range uint64(3) {
			commits, median := runLingerModel(seed, delay, tt.perSecond, tt.clients)
			t.Logf("%s: %d commits/s, median %v", tt.name, commits, median)
			if commits > tt.maxCommits || median > tt.maxMedian {
				t.Errorf("%s, seed %d: want at most %d commits/s and %v", tt.name, seed, tt.maxCommits, tt.maxMedian)
			}
		}
	}
}
