//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestTwoNodes loses the first of two nodes with its disk: what it acknowledged is on
// the second, also what it was sent while that one hung.
func TestTwoNodes(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 2})
	first, second := c.Nodes[0], c.Nodes[1]
	second.AwaitCA()
	away := second.Connect(harness.Persistent("away", 3600))
	away.Sub(rawmqtt.Sub("two/#", 1))
	away.Disconnect(0)
	const count = 20
	pub := first.Connect(harness.Clean("pub"))
	for i := range count {
		pub.Pub("two/a", 1, false, fmt.Sprint(i))
	}

	second.Pause()
	acked := count
	for i := range count {
		setup.Must(t, pub.Publish(rawmqtt.Publish{Topic: "two/a", QoS: 1, ID: pub.Next(), Payload: fmt.Append(nil, count+i)}))
	}
	harness.Await(t, harness.Patience, func() bool {
		if p, err := pub.Read(50 * time.Millisecond); err == nil && p.Type == rawmqtt.PUBACK && p.Reason < 0x80 {
			acked++
		}
		code, _ := first.Ready()
		return acked == 2*count || code == http.StatusServiceUnavailable
	}, func() string { return "the first node neither acknowledges nor says that it cannot" })
	t.Logf("%d of %d messages were acknowledged while the second node hung", acked-count, count)
	first.Kill()
	first.Wipe()
	second.Resume()
	second.Kill()
	t.Log(second.CLI("recover", "--yes"))
	second.Restart()
	again := second.Connect(harness.Persistent("away", 3600))
	for i, m := range again.Messages(acked, harness.Patience) {
		if string(m.Payload) != fmt.Sprint(i) {
			t.Fatalf("message %d is %q", i, m.Payload)
		}
	}
}
