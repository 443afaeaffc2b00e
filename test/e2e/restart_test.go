//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestAllKilled kills all nodes at once and starts them in every order: the
// cluster comes back by itself, with its retained messages and queues.
func TestAllKilled(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{RealDisk: true})
	const count = 300
	for round, order := range [][]int{{0, 1, 2}, {2, 0, 1}, {1, 2, 0}} {
		t.Run(fmt.Sprint(order), func(t *testing.T) {
			c.In(t)
			id := fmt.Sprintf("all-%d", round)
			s := c.Nodes[0].Connect(harness.Persistent(id, 3600))
			s.Sub(rawmqtt.Sub(id+"/#", 1))
			s.Disconnect(0)
			p := c.Nodes[1].Connect(harness.Clean(id + "-pub"))
			var sent []string
			for i := range count {
				sent = append(sent, fmt.Sprint(i))
				p.Pub(id+"/queue", 1, i == count-1, sent[i])
			}
			c.KillAll()
			start := time.Now()
			for i, at := range order {
				c.Nodes[at].Start()
				if i == 0 {
					// One of three is a minority: it must say so and serve nobody.
					c.Nodes[at].WaitReadyz(http.StatusServiceUnavailable, harness.Patience)
				}
			}
			took := c.WaitWhole()
			t.Logf("whole %v after the last start, %v after the first", took.Round(time.Millisecond), time.Since(start).Round(time.Millisecond))
			again := c.Nodes[order[0]].Connect(harness.Persistent(id, 3600))
			if !again.Present {
				t.Error("the session is gone")
			}
			got := again.Messages(count, harness.Patience)
			for i, m := range got {
				if string(m.Payload) != sent[i] {
					t.Fatalf("message %d of the queue is %q", i, m.Payload)
				}
			}
			again.Quiet(harness.QuietTime)
			again.Disconnect(0, rawmqtt.Int(rawmqtt.SessionExpiry, 0))
			for _, n := range c.Nodes {
				if got := harness.RetainedOn(t, n, id+"/#"); got[id+"/queue"] != fmt.Sprint(count-1) {
					t.Errorf("%s has %v retained", n.ID, got)
				}
			}
		})
	}
}
