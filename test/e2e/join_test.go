//go:build linux

package e2e

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestJoinKeepsTheLevel: a node that has joined and is not up yet changes nothing for the
// clients of the others. One that leaves in order and is back elsewhere at once fires no will.
func TestJoinKeepsTheLevel(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{})
	setup.Must(t, c.Join(c.Add(), c.Leader().Token(1)))
	watcher := c.Nodes[2].Connect(harness.Clean("watcher"))
	watcher.Sub(rawmqtt.Sub("state", 1))
	device := harness.Clean("device")
	device.Will = &rawmqtt.Will{Topic: "state", Payload: []byte("offline"), QoS: 1}
	// While its node hangs, the next CONNECT is sure to be ahead of the DISCONNECT.
	former, next := c.Followers()[0], c.Leader()
	leaves := former.Connect(device)
	former.Pause()
	setup.Must(t, leaves.Disconnect(0))
	defer time.AfterFunc(300*time.Millisecond, former.Resume).Stop()
	next.Connect(device).Pub("state", 1, false, "online")
	if got := watcher.Messages(1, harness.Patience)[0]; string(got.Payload) != "online" {
		t.Errorf("after a DISCONNECT came %q", got.Payload)
	}
}
