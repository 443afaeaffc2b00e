//go:build linux

package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestWitness(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 2, Flags: []string{"--node.zone", "east"}})
		west := c.JoinWith("--node.zone", "west")
		c.WaitWhole()
		witness := c.JoinWith("--witness")
		var east, spare *harness.Node
		west.AwaitStatus("one voter in each zone", func(s api.Status) bool {
			if east, spare = c.Nodes[0], c.Nodes[1]; s.Members[1].Votes() {
				east, spare = spare, east
			}
			return len(s.Members) == 4 && s.Members[0].Votes() != s.Members[1].Votes() && s.Members[3].Votes()
		})
		witness.CLI("config", "apply")
		if conn, err := harness.DialTCP(t, witness.TLS); err == nil {
			conn.Close()
			t.Error("the witness listens for clients")
		}
		for i := range 6 {
			name := fmt.Sprint("hook", i)
			if c.SetConnector(name, "from: [none]\nwebhook: {url: 'http://%s/livez'}", west.Health); c.ConnectorNode(name) == witness {
				t.Errorf("the witness runs %s", name)
			}
		}

		// Of the survivors, only the witness has the last message. So it must lead first.
		spare.Kill()
		west.Stop()
		east.AwaitStatus("the leader "+east.ID, func(s api.Status) bool { return s.Leader == east.ID && s.Ready() })
		east.Connect(harness.Clean("last")).Pub("last", 1, true, "kept")
		east.Kill()
		west.Restart()
		west.AwaitStatus("the leader "+west.ID, func(s api.Status) bool { return s.Leader == west.ID })
		harness.Says(t, west.CLI("retained", "get", "last"), "kept")

		// After a recovery, the witness is an ordinary node.
		west.Kill()
		witness.Kill()
		witness.CLI("recover", "--yes")
		witness.Restart()
		reader := witness.Connect(harness.Clean("reader"))
		reader.Sub(rawmqtt.Sub("last", 1))
		harness.Says(t, harness.Payloads(reader.Messages(1, harness.Patience)), "kept")
		witness.AwaitStatus("no witness", func(s api.Status) bool { return !s.Members[0].Witness })
	})
}

func TestBrokenLinkIsNotCalledSafe(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.EmptyCluster(t, harness.Options{})
		c.Launch(3, func(n *harness.Node) []string { return n.Settings([]string{"--node.zone", strings.ToUpper(n.ID)}) })
		c.Prepare()
		leader, others := c.Leader(), c.Followers()
		c.Links.Cut(others[0], others[1])
		leader.AwaitCriticalZones(leader.ID)
		out, err := harness.CommandBoth(t, "upgrade", "--check", "--data-dir", leader.Dir)
		harness.Says(t, fmt.Sprint(out, err), "repair the network", "exit status 1")

		c.Links.Heal()
		leader = c.Leader()
		others = c.Followers()
		c.Links.Cut(leader, others[0])
		harness.Await(t, harness.Patience, func() bool { out = others[0].CLI("status"); return strings.Contains(out, "but other nodes have") }, func() string { return out })
		if strings.Contains(out, "an election is in progress") {
			t.Errorf("the cluster has a leader, but status says:\n%s", out)
		}

		// A leave that must be refused disconnects no client.
		others[0].Kill()
		client := others[1].Connect(harness.Clean("stays"))
		_, err = others[1].TryCLI("", "leave")
		harness.Says(t, fmt.Sprint(err), "would have no quorum")
		client.Pub("still", 1, false, "connected")
	})
}
