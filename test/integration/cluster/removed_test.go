//go:build linux

package cluster

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestRemovedSaysSo switches nodes on again that have left, one that voted and one that
// only served: each says what became of it, and recover makes no second cluster of it.
func TestRemovedSaysSo(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 4})
		gone := map[string]*harness.Node{}
		s, err := c.Leader().Status()
		setup.Must(t, err)
		for _, m := range s.Members {
			if m.Role != "leader" {
				gone[m.Role] = c.Node(m.Node)
			}
		}
		if len(gone) != 2 {
			t.Fatalf("no voter and serving node: %+v", s.Members)
		}
		for role, n := range gone {
			n.CLI("leave")
			n.AwaitExit(harness.Patience)
			n.Start()
			inprocess.Run(t, role, func(t *testing.T) {
				c.In(t)
				const what = "was removed, replaced, or left out"
				var code int
				var body string
				harness.Await(t, harness.Patience, func() bool { code, body = n.Ready(); return strings.Contains(body, what) },
					func() string { return fmt.Sprintf("/readyz says %d %s", code, body) })
				if code != http.StatusServiceUnavailable || !strings.Contains(body, `"removed":true`) {
					t.Errorf("/readyz says %d %s", code, body)
				}
				status := n.CLI("status")
				doctor, err := n.TryCLI("", "doctor")
				for verb, out := range map[string]string{"status": status, "doctor": doctor} {
					t.Logf("%s:\n%s", verb, out)
					if !strings.Contains(out, what) || !strings.Contains(out, "empty its data directory") || strings.Contains(out, "mqcluster recover") {
						t.Errorf("%s does not say what to do:\n%s", verb, out)
					}
				}
				if err == nil {
					t.Error("doctor finds nothing")
				}
				n.Kill()
				out, err := n.TryCLI("", "recover", "--yes")
				t.Logf("%s\n%v", out, err)
				if err == nil || !strings.Contains(err.Error(), "rejected this node") {
					t.Errorf("recover of a removed node: %v", err)
				}
			})
		}
	})
}

// TestRecoverAsksFirst: who can have a majority by being started is not recovered, unless
// the operator insists.
func TestRecoverAsksFirst(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		n, other, dead := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		n.Kill()
		if out, err := n.TryCLI("", "recover", "--yes"); err == nil || !strings.Contains(err.Error(), "is running without this node") {
			t.Errorf("recover beside a cluster that serves: %v\n%s", err, out)
		} else {
			t.Log(err)
		}
		dead.Kill()
		var err error
		harness.Await(t, harness.Patience, func() bool {
			_, err = n.TryCLI("", "recover", "--yes")
			return err == nil || strings.Contains(err.Error(), "a quorum together with this node")
		}, func() string { return fmt.Sprintf("recover beside one of two others: %v", err) })
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%s (%s)", other.ID, other.Advertise)) {
			t.Fatalf("recover beside one of two others: %v", err)
		}
		t.Log(err)
		n.Restart()
		c.WaitWhole()
		n.Kill()
		n.CLI("recover", "--yes", "--force")
		n.Restart()
		n.Connect(harness.Clean("pub")).Pub("recovered", 1, false, "x")
	})
}
