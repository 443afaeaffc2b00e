package repo

import (
	"strings"
	"testing"
)

// Routes and silences in Alertmanager name the alerts of 0.6.0.
func TestReleasedAlerts(t *testing.T) {
	rules := read(t, "deploy/grafana/mqcluster.rules.yaml")
	for name := range strings.FieldsSeq(read(t, "test/repo/testdata/released-alerts.txt")) {
		if !strings.Contains(rules, "- alert: "+name+"\n") {
			t.Errorf("the alert %q is gone", name)
		}
	}
}
