//go:build linux

package operations

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestExpirationAppliesToStoredSessions(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 3})
		leader := c.Leader()
		setLimit := func(n *harness.Node) {
			file := n.Path("mqcluster.yaml")
			c.Must(os.WriteFile(file, append(harness.FileContent(t, file), "\nlimits: {persistent_client_expiration: 5s}\n"...), 0o600))
			harness.Says(t, n.CLI("config", "apply", "--yes"), "persistent_client_expiration")
		}
		abandoned := func() int { return strings.Count(leader.CLI("session", "list", "--state", "away"), "gone-") }
		for i := range 3 {
			device := leader.Connect(harness.Persistent(fmt.Sprint("gone-", i), 86400))
			device.Sub(rawmqtt.Sub("plant/#", 1))
			c.Must(device.Disconnect(0))
		}
		online := leader.Connect(harness.Persistent("online", 86400))
		online.Pub("plant/a", 1, false, "1")

		setLimit(leader)
		setLimit(c.Followers()[0])
		time.Sleep(11 * time.Second) // The leader compares the nodes' values twice.
		if got := abandoned(); got != 3 {
			t.Fatalf("%d of 3 sessions are left, although one node has no limit", got)
		}
		setLimit(c.Followers()[1])
		harness.Await(t, harness.Patience, func() bool {
			return abandoned() == 0 && leader.Metric(`mqcluster_queue_dropped_total{reason="session_ended"}`) == 3
		}, func() string { return leader.CLI("session", "list") })
		harness.Says(t, leader.CLI("session", "list"), "online")
	})
}

func TestLeftoversAreListedAndRemoved(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		n.AddTenants("acme", "other")
		for _, tenant := range []string{"acme", "other"} {
			n.LeaveSubscribed(tenant, n.DeviceOf(tenant), "gone", "ota/#")
			n.CLI("retained", "set", "ota/old", "1", "--tenant", tenant)
		}
		time.Sleep(10 * time.Second)
		n.LeaveSubscribed("acme", n.DeviceOf("acme"), "recent", "ota/#")
		acme := func(command string) string { return n.CLI(strings.Fields(command + " --tenant acme")...) }
		acme("retained set ota/fresh 1")

		var away []struct {
			Client string
			Away   int `json:"away_s"`
		}
		harness.DecodeJSON(t, acme("session list --away-for 8s -o json"), &away)
		if len(away) != 1 || away[0].Client != "gone" || away[0].Away < 10 {
			t.Errorf("the abandoned sessions are %+v", away)
		}
		harness.Says(t, acme("session end --away-for 8s --dry-run"), "would end 1 session with 2 queued messages")
		n.RefusesCLI([]string{"session", "end", "--away-for", "8s"}, "would end 2 sessions", "--yes")
		n.RefusesCLI([]string{"session", "end", "--user", "nobody", "--yes"}, `there is no user "nobody"`)
		harness.Says(t, acme("session end --away-for 8s --yes"), "ended 1 session with 2 queued messages")
		harness.Says(t, acme("session end --away-for 8s"), "no offline session matches")

		harness.Says(t, acme("retained get # --older-than 8s"), "AGE", "ota/old")
		harness.Says(t, acme("retained clear # --dry-run"), "would clear 2 topics")
		n.RefusesCLI(strings.Fields("retained clear # --older-than 8s --tenant acme"), "would clear 1 topic, such as ota/old", "--yes")
		harness.Says(t, acme("retained clear # --older-than 8s --yes"), "1 topic cleared")
		harness.Says(t, acme("retained get #"), "ota/fresh")
		harness.Says(t, acme("session show recent"), "queue      1 messages") // It got no empty message.

		harness.Says(t, n.CLI("session", "list", "--tenant", "other")+n.CLI("retained", "get", "#", "--tenant", "other"), "gone", "ota/old")
		harness.Says(t, n.CLI("audit", "list", "-o", "json"), "offline for 8s: 1 session, 2 queued messages", "older than 8s: 1 topic")
	})
}
