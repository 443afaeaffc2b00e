package repo

import (
	"strings"
	"testing"
)

// Routes and silences in Alertmanager name the released alerts.
func TestReleasedAlerts(t *testing.T) {
	rules := read(t, "deploy/grafana/mqcluster.rules.yaml")
	for _, release := range []string{"c8092ea", "799edd5", "b515b8a", "4c379b4", "66ec7b7"} {
		for name := range strings.SplitSeq(strings.TrimSpace(read(t, "test/repo/testdata/alerts-"+release+".txt")), "\n") {
			if !strings.Contains(rules, "- alert: "+name+"\n") {
				t.Errorf("%s had the alert %q, which is gone", release, name)
			}
		}
	}
}
