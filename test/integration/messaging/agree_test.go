//go:build linux

package messaging

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// TestRetainedAgrees writes retained messages to the same topics on all nodes at the
// same time, clears included: afterwards every node gives the same, and who was
// subscribed all the time saw the same last.
func TestRetainedAgrees(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		const topics = 20
		var live []*harness.Client
		for i, n := range c.Nodes {
			s := n.Connect(harness.Clean(fmt.Sprintf("live-%d", i)))
			// Retain As Published tells a clear from the end of a value.
			s.Sub(rawmqtt.Subscription{Filter: "retained/#", Options: 1 | 8})
			live = append(live, s)
		}
		var wg sync.WaitGroup
		count := harness.Scaled(200)
		for i := range 2 * len(c.Nodes) {
			n := c.Nodes[i%len(c.Nodes)]
			w := n.Connect(harness.Clean(fmt.Sprintf("writer-%d", i)))
			wg.Go(func() {
				for k := range count {
					payload := fmt.Sprintf("%d/%d", i, k)
					if (i+k)%5 == 0 {
						payload = "" // a clear
					}
					p, err := w.PublishAcked(rawmqtt.Publish{Topic: fmt.Sprintf("retained/%d", (i*7+k)%topics), QoS: byte(1 + k%2), ID: w.Next(),
						Retain: true, Payload: []byte(payload)})
					if err != nil || p.Reason >= 0x80 {
						t.Errorf("writer %d: %v %v", i, p, err)
						return
					}
				}
			})
		}
		wg.Wait()
		want := harness.RetainedOn(t, c.Nodes[0], "retained/#")
		for _, n := range c.Nodes[1:] {
			if got := harness.RetainedOn(t, n, "retained/#"); !maps.Equal(got, want) {
				t.Errorf("%s and %s have different retained messages:\n%v\n%v", c.Nodes[0].ID, n.ID, want, got)
			}
		}
		for i, s := range live {
			last := harness.LastByTopic(s, 2*len(c.Nodes)*count)
			if !maps.Equal(last, want) {
				t.Errorf("the live subscriber of %s saw other last values than are retained:\n%v\n%v", c.Nodes[i].ID, last, want)
			}
		}
		t.Logf("%d writes by %d writers to %d topics, %d have a value in the end, the same on every node", 2*len(c.Nodes)*count, 2*len(c.Nodes), topics, len(want))
	})
}

// TestSubackMeansSubscribed subscribes again and again on the nodes while messages
// flow on all of them: whatever is published after a SUBACK arrives.
func TestSubackMeansSubscribed(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		inprocess.Run(t, "shared", testGroupIsActiveOnAllNodes)
		for qos := range byte(3) {
			inprocess.Run(t, fmt.Sprintf("QoS %d", qos), func(t *testing.T) {
				c := harness.NewCluster(t, harness.Options{})
				run := c.Record(t)
				var pubs []*transcript.Publisher
				for i, n := range c.Nodes {
					pubs = append(pubs, run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(n), Name: fmt.Sprintf("pub-%d", i), Expiry: 60, QoS: qos,
						Topics: []string{fmt.Sprintf("suback/%d/a", i), fmt.Sprintf("suback/%d/b", i)}, Rate: 300, Window: 50, Size: 64}))
				}
				var subs []*transcript.Subscriber
				for i := range harness.Scaled(12) {
					cfg := transcript.SubscriberConfig{Endpoint: c.Endpoint(c.Nodes[i%len(c.Nodes)]), Name: fmt.Sprintf("sub-%d", i),
						// Distinct filters, so that each is a new route.
						Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub(fmt.Sprintf("suback/%d/#", (i+1)%len(c.Nodes)), qos),
							rawmqtt.Sub(fmt.Sprintf("suback/%d/+", (i+2)%len(c.Nodes)), qos)}}
					if i%2 == 1 {
						cfg.Expiry = 60
					}
					subs = append(subs, run.Subscribe(cfg))
					awaitEvents(t, run, transcript.PublishSent, 50)
				}
				for _, p := range pubs {
					if err := p.Stop(inprocess.Context(t)); err != nil {
						t.Error(err)
					}
				}
				run.Finish(subs...)
				run.Judge(judge.Options{MinOwed: 1000, QoS0: qos == 0})
			})
		}
	})
}

// awaitEvents waits for n more events of a kind.
func awaitEvents(t *testing.T, r *harness.Run, kind transcript.Kind, n int) {
	t.Helper()
	count := func() (k int) {
		for _, e := range r.Events() {
			if e.Kind == kind {
				k++
			}
		}
		return k
	}
	start := count()
	harness.Await(t, harness.Patience, func() bool { return count() >= start+n }, func() string { return fmt.Sprintf("%d more events %q do not come", n, kind) })
}

// TestRetainedOnSubscribe subscribes while a retained topic is being written: the
// subscriber never ends with a value older than the newest acknowledged one, and
// sees no value twice.
func TestRetainedOnSubscribe(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		w := c.Nodes[0].Connect(harness.Clean("race-writer"))
		rounds := harness.Scaled(30)
		for i := range rounds {
			topic := fmt.Sprintf("race/%d", i)
			w.Pub(topic, 1, true, "0")
			done := make(chan []string)
			n := c.Nodes[i%len(c.Nodes)]
			s := n.Connect(harness.Clean(fmt.Sprintf("race-%d", i)))
			go func() {
				defer close(done)
				ack, err := s.Subscribe(s.Next(), rawmqtt.Sub(topic, 1))
				if err != nil || ack.Reasons[0] >= 0x80 {
					t.Errorf("subscribe on %s: %v %v", n.ID, ack, err)
					return
				}
				var got []string
				for len(got) == 0 || got[len(got)-1] != "9" {
					p, err := s.Read(3 * time.Second)
					if err != nil {
						t.Errorf("round %d on %s: got %v and then %v", i, n.ID, got, err)
						return
					}
					if p.Type == rawmqtt.PUBLISH {
						got = append(got, string(p.Payload))
					}
				}
				done <- got
			}()
			for v := 1; v < 10; v++ {
				w.Pub(topic, 1, true, fmt.Sprint(v))
			}
			got := <-done
			if sorted := slices.Compact(slices.Sorted(slices.Values(got))); !slices.Equal(sorted, got) {
				t.Errorf("round %d on %s: the values came as %v", i, n.ID, got)
			}
			s.Disconnect(0)
		}
		t.Logf("%d subscriptions raced 10 writes each", rounds)
	})
}
