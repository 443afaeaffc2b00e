//go:build linux

package e2e

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestLateQoS0 has a node hang while a client publishes to it, and the client go on
// at another one: what the first node still has of it, and forwards when it goes
// on, must not arrive after what was published since.
func TestLateQoS0(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{})
	hung := c.Followers()[0]
	var others []*harness.Node
	for _, n := range c.Nodes {
		if n != hung {
			others = append(others, n)
		}
	}
	sub := others[0].Connect(harness.Clean("late-sub"))
	sub.Sub(rawmqtt.Sub("late", 0))
	before := hung.Connect(harness.Clean("late-pub"))
	before.Pub("late", 0, false, "first")
	if got := harness.Payloads(sub.Messages(1, harness.Patience)); got != "first" {
		t.Fatalf("got %q", got)
	}

	hung.Pause()
	before.Pub("late", 0, false, "late")
	after := others[1].Connect(harness.Clean("late-pub"))
	after.Pub("late", 0, false, "second")
	if got := harness.Payloads(sub.Messages(1, harness.Patience)); got != "second" {
		t.Fatalf("got %q", got)
	}
	hung.Resume()
	hung.WaitReady(harness.Patience)
	if _, err := before.AwaitClose(harness.Patience); err != nil {
		t.Error(err)
	}
	sub.Quiet(2 * time.Second)
	after.Pub("late", 0, false, "third")
	if got := harness.Payloads(sub.Messages(1, harness.Patience)); got != "third" {
		t.Errorf("got %q", got)
	}
}
