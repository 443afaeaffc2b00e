//go:build linux

package messaging

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestConnectorTwoClusters: with a connector on each side every message is once on each side.
func TestConnectorTwoClusters(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		sides := []*harness.Cluster{harness.NewCluster(t, harness.Options{Nodes: 1}), harness.NewCluster(t, harness.Options{Nodes: 1})}
		for _, how := range []string{"topics: [t/# both 2]", "topics: [t/# out 2]", "topics: [t/# in 2]", "version: 3.1.1, topics: [t/# both 2]"} {
			var want []string
			var readers []*harness.Client
			for i, c := range sides {
				c.SetConnector("other", "mqtt: {address: 'tcp://%s', %s}", sides[1-i].Nodes[0].Plain, how)
				readers = append(readers, harness.ConnectSubscriber(t, c.Nodes[0].Plain, "t/#"))
			}
			for i, c := range sides {
				p := harness.ConnectPublisher(t, c.Nodes[0].Plain)
				for k := range 90 {
					p.Pub(fmt.Sprint("t/", i), byte(k%3), false, strconv.Itoa(k/2))
					want = append(want, fmt.Sprint("t/", i, "=", k/2))
				}
			}
			t.Log(how)
			for i, r := range readers {
				r.Wants(want...)
				sides[i].AwaitDrained("other")
				_ = r.Disconnect(0)
			}
		}
	})
}
