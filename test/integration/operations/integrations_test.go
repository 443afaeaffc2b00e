//go:build linux

package operations

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestDollarTopicsAreBackedUp(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		n.CLI("acl", "set", "*", "allow both $+/#")
		away := n.Connect(harness.Persistent("shadows", 3600))
		away.Sub(rawmqtt.Sub("$aws/#", 1))
		away.Disconnect(0)
		n.Connect(harness.Clean("pump")).Pub("$aws/pump", 1, true, "by MQTT")
		n.CLI("retained", "set", "$aws/valve", "by API")
		v := harness.NewVault(t)
		path, _ := v.Take(n, "dollar.mqb")
		n = v.Restore(path).Nodes[0]
		if diff := cmp.Diff(map[string]string{"$aws/pump": "by MQTT", "$aws/valve": "by API"}, harness.RetainedOn(t, n, "$aws/#")); diff != "" {
			t.Error(diff)
		}
		if got := n.Connect(harness.Persistent("shadows", 3600)).Messages(1, harness.Patience); harness.Payloads(got) != "by MQTT" {
			t.Errorf("the session has %v", got)
		}
	})
}

func TestUserLimitsNameWhatTheyRemove(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--limits.max-subscriptions", "1"}}).Nodes[0]
		n.CLI("user", "limits", harness.User, "--connections", "9", "--inflight", "5", "--topic-levels", "7")
		out, err := harness.CommandBoth(t, "user", "limits", harness.User, "--subscriptions", "2", "--topic-levels", "0", "--data-dir", n.Dir)
		if err != nil || !strings.Contains(out, "have been removed: --connections 9 --inflight 5. ") {
			t.Errorf("%v: %s", err, out)
		}
		n.Connect(harness.Clean("ha")).Sub(rawmqtt.Sub("a", 0), rawmqtt.Sub("b", 0))
	})
}
