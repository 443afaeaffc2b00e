//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestOpenFileLimit fills a node that may open 400 files, of which clients get 300.
func TestOpenFileLimit(t *testing.T) {
	// The script is written before t.Parallel: while another test forks, a new file may be too busy to run.
	limited := filepath.Join(t.TempDir(), "mqcluster")
	setup.Must(t, os.WriteFile(limited, fmt.Appendf(nil, "#!/bin/sh\nulimit -n 400 && exec %q \"$@\"\n", harness.Program), 0o700))
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Program: limited, Flags: harness.CheapHashes})
	n := c.Nodes[0]
	refused := 0
	for i := range 310 {
		if reason, _ := (harness.SiteDevice{Address: "127.0.0.1", ID: fmt.Sprint("device", i)}).Connect(t, n.Plain); reason != 0 {
			refused++
		}
	}
	_, port, _ := strings.Cut(n.Plain, ":")
	counted := n.Metric(fmt.Sprintf(`mqcluster_listener_refused_total{listener="tcp-%s",reason="node_max_connections"}`, port))
	if refused < 10 || counted != float64(refused) {
		t.Errorf("%d clients were refused, and the metric counts %v", refused, counted)
	}
	var alarms string
	harness.Await(t, harness.Patience, func() bool {
		alarms = n.CLI("alarm", "list")
		return strings.Contains(alarms, "open file limit")
	}, func() string { return "no alarm:\n" + alarms })
	for where, text := range map[string]string{
		"problems": n.CLI("problems", "-o", "json"), "alarms": n.CLI("alarm", "list", "-o", "json"), "log": n.Tail(20),
	} {
		if !strings.Contains(text, "raise LimitNOFILE") || strings.Contains(text, "raise max_connections") {
			t.Errorf("%s gives the wrong advice:\n%s", where, text)
		}
	}
}
