//go:build linux

package e2e

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// jam delays the leader's connections and clears them in the order that makes replicas diverge
// with hashicorp/raft's heartbeat fast path: the successor's heartbeat, old packs, the rest.
// It drops and changes nothing.
type jam struct {
	leader    string
	heartbeat int         // its size: the streams are encrypted
	mute      atomic.Bool // the leader's requests wait too
	beating   sync.Map    // streams that have carried a heartbeat to the leader

	answer      chan struct{} // lets one answer through to the leader
	heard       chan struct{} // the leader has answered its successor's heartbeat
	packs, over chan struct{}
}

func (j *jam) delay(s *harness.MeshStream, request bool, size int) {
	switch {
	case s.From == j.leader && s.Speaks("mqc-raft"):
		if !request {
			select {
			case <-j.answer:
			case <-j.over:
			}
		} else if j.mute.Load() {
			<-j.over
		}
	case s.To != j.leader:
	case s.Speaks("mqc-pack"):
		<-j.packs
	case s.Speaks("mqc-lease"):
		<-j.over
	case !s.Speaks("mqc-raft") || !s.Greeted():
	case request && size == j.heartbeat:
		j.beating.Store(s, true)
	case request:
		<-j.over
	default:
		if _, ok := j.beating.Load(s); ok {
			select {
			case j.heard <- struct{}{}:
			default:
			}
		}
	}
}

// clear keeps the leader in office with late answers until it has heard of a successor, which it
// reports, and ends the jam.
func (j *jam) clear() (heard bool) {
	for i, pause := 0, 150*time.Millisecond; i < 6 && !heard; i, pause = i+1, 400*time.Millisecond {
		select {
		case <-j.heard:
			heard = true
		case <-time.After(pause):
			j.answer <- struct{}{}
		}
	}
	close(j.packs)
	time.Sleep(100 * time.Millisecond)
	close(j.over)
	return heard
}

// heartbeatSize is the most frequent size of a raft request in an idle cluster.
func heartbeatSize(t *testing.T, w *harness.MeshProxy) int {
	var mu sync.Mutex
	var found atomic.Int64
	seen := map[int]int{}
	w.Delay(func(s *harness.MeshStream, request bool, size int) {
		mu.Lock()
		defer mu.Unlock()
		if request && s.Speaks("mqc-raft") {
			if seen[size]++; seen[size] == 16 {
				found.CompareAndSwap(0, int64(size))
			}
		}
	})
	harness.Await(t, harness.Patience, func() bool { return found.Load() != 0 }, func() string { return "no heartbeats pass the proxy" })
	return int(found.Load())
}

// connectDuringJam jams the leader while a device connects to each follower.
func connectDuringJam(t *testing.T, c *harness.Cluster, round int) (devices []*harness.Client, heard bool) {
	leader, followers := c.Leader(), c.Followers()
	last := leader.Connect(harness.Clean(fmt.Sprint("last-", round)))
	j := &jam{leader: leader.ID, heartbeat: heartbeatSize(t, c.Proxy),
		answer: make(chan struct{}, 6), heard: make(chan struct{}, 1), packs: make(chan struct{}), over: make(chan struct{})}
	c.Proxy.Delay(j.delay)
	var wg sync.WaitGroup
	wg.Go(func() {
		// It only puts more answers in flight.
		_, _ = last.PublishAcked(rawmqtt.Publish{Topic: "other", QoS: 1, ID: 1, Retain: true, Payload: []byte("x")})
	})
	time.Sleep(150 * time.Millisecond)
	j.mute.Store(true)
	devices = make([]*harness.Client, len(followers))
	for i, n := range followers {
		wg.Go(func() {
			d, ack, err := n.TryConnect(harness.Clean(fmt.Sprintf("device-%d-%s", round, n.ID)))
			if err != nil || ack.Reason != 0 {
				t.Errorf("a device connects to %s during the jam: %v %v", n.ID, ack, err)
			}
			devices[i] = d
		})
	}
	heard = j.clear()
	wg.Wait()
	if t.Failed() {
		t.FailNow()
	}
	return devices, heard
}

// After a jam of the leader's connections, every acknowledged message reaches the subscriber on
// each node, and all nodes have the same state.
func TestJammedLeader(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Proxy: true})
	// A jam counts if the old leader heard of its successor while the packs were held.
	for round, counted := 0, 0; counted < harness.Scaled(3); round++ {
		if round == harness.Scaled(12) {
			t.Fatalf("only %d of %d jams had the intended order", counted, round)
		}
		topic := fmt.Sprint("jam/", round)
		var subscribers []*harness.Client
		for _, n := range c.Nodes {
			s := n.Connect(harness.Clean(fmt.Sprintf("subscriber-%d-%s", round, n.ID)))
			s.Sub(rawmqtt.Subscription{Filter: topic, Options: 1})
			subscribers = append(subscribers, s)
		}
		devices, heard := connectDuringJam(t, c, round)
		if heard {
			counted++
		}
		var acked []string
		for i := range 20 {
			devices[i%len(devices)].Pub(topic, 1, false, fmt.Sprint(i))
			acked = append(acked, fmt.Sprint(i))
		}
		t.Logf("jam %d: intended order %t, %d messages acknowledged", round, heard, len(acked))
		for i, s := range subscribers {
			if got := harness.Payloads(s.Messages(len(acked), harness.Patience)); got != strings.Join(acked, " ") {
				t.Fatalf("the subscriber on %s received %s", c.Nodes[i].ID, got)
			}
		}
		if v, agrees := c.Nodes[0].Verify(); !agrees {
			t.Fatalf("the nodes differ: %+v", v)
		}
	}
}
