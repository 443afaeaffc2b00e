//go:build linux

package messaging

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestDelayedWillOfDeviceWithNewID has devices of one user return to another node with an empty or a new client ID.
func TestDelayedWillOfDeviceWithNewID(t *testing.T) {
	for name, end := range map[string]func(c *harness.Cluster) *harness.Node{
		"stopped":       func(c *harness.Cluster) *harness.Node { return c.Followers()[0] },
		"killed":        func(c *harness.Cluster) *harness.Node { return c.Followers()[0] },
		"killed leader": (*harness.Cluster).Leader,
	} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
				n, other := end(c), c.Followers()[1]
				online := func(at *harness.Node, id, topic string) {
					o := rawmqtt.Connect{Version: 5, ClientID: id, CleanStart: true, Will: &rawmqtt.Will{Topic: topic, Payload: []byte("offline"), QoS: 1, Retain: true}}
					at.ConnectWhenServing(o).Pub(topic, 1, true, "online")
				}
				// The last three share their will. One of those returns, one does not, and the third is not affected.
				for i, topic := range []string{"state/empty", "state/random", "state/gone", "state/common", "state/common"} {
					online(n, fmt.Sprint("old", i), topic)
				}
				online(other, "sibling", "state/common")
				observer := other.Connect(rawmqtt.Connect{Version: 5, ClientID: "observer", CleanStart: true})
				observer.Sub(rawmqtt.Sub("state/#", 1))
				observer.Messages(4, harness.Patience)
				if name == "stopped" {
					n.Stop()
				} else {
					n.Kill()
				}
				online(other, "", "state/empty")
				online(other, "new", "state/random")
				online(other, "", "state/common")
				var wills []string
				for _, p := range observer.Messages(5, 2*time.Minute) {
					if string(p.Payload) == "offline" {
						wills = append(wills, p.Topic)
					}
				}
				observer.Quiet(time.Minute)
				if slices.Sort(wills); !slices.Equal(wills, []string{"state/common", "state/gone"}) {
					t.Errorf("wills were published on %v", wills)
				}
				observer.Sub(rawmqtt.Sub("state/#", 1))
				for _, p := range observer.Messages(4, harness.Patience) {
					if (string(p.Payload) == "offline") != (p.Topic == "state/gone") {
						t.Errorf("%s is retained as %s", p.Topic, p.Payload)
					}
				}
			})
		})
	}
}
