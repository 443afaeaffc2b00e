//go:build linux

package operations

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestSysCountsCluster(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 3})
		n, last := c.Nodes[0], c.Nodes[2]
		n.AddTenants("acme")
		n.SetRules("", "user:"+harness.User, "allow both #", "allow subscribe $SYS/#")
		tenant := c.Nodes[1].DeviceOf("acme").Must(t, rawmqtt.Connect{Version: 5, ClientID: "tenant"})
		tenant.SubscribeReason("$SYS/#")
		for _, node := range c.Nodes {
			node.Connect(rawmqtt.Connect{Version: 5, ClientID: node.ID}).Pub("t", 1, false, "x")
		}
		check := func(when, want string) {
			t.Helper()
			time.Sleep(17 * time.Second)
			var got []*rawmqtt.Packet
			for _, topic := range []string{"clients/connected", "clients/maximum", "messages/received"} {
				monitor := n.Connect(harness.Clean("monitor"))
				monitor.Sub(harness.Subscriptions("$SYS/broker/"+topic, 0)...)
				got = append(got, monitor.Messages(1, harness.Patience)...)
				monitor.Close()
			}
			if harness.Payloads(got) != want {
				t.Errorf("%s: %s, want %s", when, harness.Payloads(got), want)
			}
		}
		check("by default", "1 1 1")
		n.CLI("setting", "set", "sys.scope", "cluster")
		check("for the cluster", "4 4 3")
		tenant.Quiet(time.Second)
		last.Kill()
		check("with a dead node", "3 4 3")
		last.Start()
		last.ConnectWhenServing(harness.Clean("back")).Pub("t", 1, false, "x")
		check("after its restart", "4 4 4")
	})
}
