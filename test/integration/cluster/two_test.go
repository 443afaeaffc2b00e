//go:build linux

package cluster

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestTwoNodesStop stops one of two: nothing is accepted, and the other says whom to bring
// back, also when it was started anew. Both stop and start in any order.
func TestTwoNodesStop(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 2})
		first, second := c.Nodes[0], c.Nodes[1]
		says := func(want string) {
			t.Helper()
			var out string
			harness.Await(t, harness.Patience, func() bool { out, _ = first.TryCLI("", "status"); return strings.Contains(out, want) },
				func() string { return fmt.Sprintf("status does not say %q:\n%s", want, out) })
			harness.Says(t, out, "(mqcluster)", second.Advertise)
		}
		second.Stop()
		first.WaitReadyz(http.StatusServiceUnavailable, harness.Patience)
		says("bring back node " + second.ID)
		start := time.Now()
		first.Stop()
		t.Logf("the last one stops within %v", time.Since(start).Round(time.Millisecond))
		first.Start()
		says("bring back node " + second.ID)
		second.Start()
		c.WaitWhole()
		first.Connect(harness.Clean("pub")).Pub("two/b", 1, false, "x")
	})
}
