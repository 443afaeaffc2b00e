//go:build linux

package operations

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestLongListings asks for more than fits into one answer of a node. A verb prints all of it,
// or says that there may be more.
func TestLongListings(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--limits.max-packet-size", "16MiB", "--limits.client-buffer", "16MiB"}})
		n := c.Nodes[0]
		list := func(t *testing.T, args ...string) string {
			t.Helper()
			out, err := harness.CommandBoth(t, append(args, "--data-dir", n.Dir)...)
			if err != nil {
				t.Fatalf("%.300s", err)
			}
			return out
		}

		inprocess.Run(t, "retained messages of 20 MB in all", func(t *testing.T) {
			c.In(t)
			publisher := n.Connect(harness.Clean("camera"))
			for i := range 20 {
				publisher.Pub(fmt.Sprint("image/", i), 1, true, string(harness.MegabytePayload))
			}
			if out := list(t, "retained", "get", "image/#"); strings.Count(out, "image/") != 20 || strings.Contains(out, "may be more") {
				t.Errorf("all of them:\n%s", out)
			}
			if out := list(t, "retained", "get", "image/#", "--limit", "15"); strings.Count(out, "camera") != 15 || !strings.Contains(out, "may be more") {
				t.Errorf("15 of them:\n%s", out)
			}
		})

		inprocess.Run(t, "one of 15 MB", func(t *testing.T) {
			c.In(t)
			firmware := strings.Repeat("f", 15_000_000)
			n.Connect(harness.Clean("builder")).Pub("firmware", 1, true, firmware)
			if got := list(t, "retained", "get", "firmware", "--raw"); got != firmware {
				t.Errorf("%d bytes of %d", len(got), len(firmware))
			}
		})

		inprocess.Run(t, "sorted sessions with long ids", func(t *testing.T) {
			c.In(t)
			for i := range 20 {
				n.Connect(harness.Clean(fmt.Sprint("long", i, strings.Repeat("x", 60_000))))
			}
			sorted := []string{"session", "list", "--sort", "queue", "--prefix", "long"}
			if out := list(t, sorted...); strings.Count(out, "long") != 20 || strings.Contains(out, "may be more") {
				t.Errorf("%d of 20, and a word of more: %v", strings.Count(out, "long"), strings.Contains(out, "may be more"))
			}
			if out := list(t, append(sorted, "--limit", "15")...); !strings.Contains(out, "may be more") {
				t.Errorf("%d of 20 and no word of the rest", strings.Count(out, "long"))
			}
		})
	})
}
