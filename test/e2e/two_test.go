//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestTwoNodes loses the first of two nodes with its disk: what it acknowledged is on
// the second, also what it was sent while that one hung.
func TestTwoNodes(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Nodes: 2})
	first, second := c.Nodes[0], c.Nodes[1]
	second.awaitCA()
	away := second.Connect(persistent("away", 3600))
	away.Sub(rawmqtt.Sub("two/#", 1))
	away.Disconnect(0)
	const count = 20
	pub := first.Connect(clean("pub"))
	for i := range count {
		pub.Pub("two/a", 1, false, fmt.Sprint(i))
	}

	second.Pause()
	acked := count
	for i := range count {
		setup.Must(t, pub.Publish(rawmqtt.Publish{Topic: "two/a", QoS: 1, ID: pub.next(), Payload: fmt.Append(nil, count+i)}))
	}
	await(t, patience, func() bool {
		if p, err := pub.Read(50 * time.Millisecond); err == nil && p.Type == rawmqtt.PUBACK && p.Reason < 0x80 {
			acked++
		}
		code, _ := first.Ready()
		return acked == 2*count || code == http.StatusServiceUnavailable
	}, func() string { return "the first node neither acknowledges nor says that it cannot" })
	t.Logf("%d of %d messages were acknowledged while the second node hung", acked-count, count)
	first.Kill()
	first.wipe()
	second.Resume()
	second.Kill()
	t.Log(second.CLI("recover", "--yes"))
	second.Restart()
	again := second.Connect(persistent("away", 3600))
	for i, m := range again.Messages(acked, patience) {
		if string(m.Payload) != fmt.Sprint(i) {
			t.Fatalf("message %d is %q", i, m.Payload)
		}
	}
}

// TestTwoNodesStop stops one of two: nothing is accepted, and the other says whom to bring
// back, also when it was started anew. Both stop and start in any order.
func TestTwoNodesStop(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 2})
		first, second := c.Nodes[0], c.Nodes[1]
		says := func(want string) {
			t.Helper()
			var out string
			await(t, patience, func() bool { out, _ = first.TryCLI("", "status"); return strings.Contains(out, want) },
				func() string { return fmt.Sprintf("status does not say %q:\n%s", want, out) })
			says(t, out, "(mqcluster)", second.Advertise)
		}
		second.Stop()
		first.WaitReadyz(http.StatusServiceUnavailable, patience)
		says("bring back node " + second.ID)
		start := time.Now()
		first.Stop()
		t.Logf("the last one stops within %v", time.Since(start).Round(time.Millisecond))
		first.Start()
		says("bring back node " + second.ID)
		second.Start()
		c.WaitWhole()
		first.Connect(clean("pub")).Pub("two/b", 1, false, "x")
	})
}
