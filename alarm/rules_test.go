package alarm

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// alertedBy lists, for each Prometheus alert, the kinds of alarms whose cause it detects from other metrics.
var alertedBy = map[string][]string{
	"NoLeader":              {noLeader, "no_quorum", "electing"},
	"NodeUnreachable":       {"node_halted", "removed", clusterDown},
	"NodeNotReady":          {"not_ready", "no_lease", "cut_off", logStalled},
	"MemberDown":            {"node_down"},
	"PublishesRefused":      {"refusing_publishes"},
	"VersionsDiffer":        {"mixed_versions"},
	"ReplicasDiffer":        {"replicas_differ"},
	"DiskLow":               {"disk_low"},
	"DiskFull":              {diskFull},
	"LogDiskSlow":           {"disk_slow"},
	"MemoryHigh":            {"memory_short"},
	"ClockOff":              {"clock"},
	"SnapshotDamaged":       {"snapshot_damaged"},
	"SnapshotFailing":       {"snapshot_failing"},
	"LogDamaged":            {"log_damaged"},
	"EntriesLost":           {entriesLost},
	"NodeRebuilt":           {"node_rebuilding", "node_rebuilt"},
	"ApplyFails":            {"apply_failed"},
	"CertificateEnds":       {"node_certificate", "listener_certificate"},
	"ClientCertificatesEnd": {"client_certificates"},
	"SourceDown":            {"source_down"},
	"ConnectorDown":         {"connector_waiting"},
	"ConnectorBehind":       {"connector_behind"},
	"ShareRefuses":          {"share_refused", "share_failing"},
	"ConnectorRefuses":      {"connector_refused"},
	"ConnectorLoses":        {"connector_dropping"},
	"LeaderChanges":         {frequentElections},
	"QueuesNearLimit":       {"queues_near_limit"},
	"ConnectionsNearLimit":  {"connections_near_limit"},
	"StrangerAtTheMesh":     {"mesh_stranger"},
	"Panics":                {"panic"},
	"HistoryGap":            {"history_gap"},
	"HistoryIncomplete":     {"history_incomplete"},
	"HistoryNoSpace":        {"history_no_space"},
	"HistoryDamaged":        {"history_damaged"},
}

func TestEveryKindHasAnAlertRule(t *testing.T) {
	rules, err := os.ReadFile("../deploy/grafana/mqcluster.rules.yaml")
	if err != nil {
		t.Fatal(err)
	}
	// These only repeat what an operator has chosen to do.
	covered := []string{"draining", "config_changed", "connector_paused", "few_voters", testKind}
	for _, m := range regexp.MustCompile(`mqcluster_cluster_alarms\{alarm=~?"([^"]+)"`).FindAllSubmatch(rules, -1) {
		covered = append(covered, strings.Split(string(m[1]), "|")...)
	}
	for alert, names := range alertedBy {
		if strings.Contains(string(rules), "- alert: Mqcluster"+alert+"\n") {
			covered = append(covered, names...)
		}
	}
	for name := range kinds {
		if !slices.Contains(covered, name) {
			t.Errorf("no alert rule covers %s: add it to the rule MqclusterAlarm, or to alertedBy", name)
		}
	}
	for _, name := range covered {
		if _, ok := kinds[name]; !ok {
			t.Errorf("there is no alarm %s", name)
		}
	}
}
