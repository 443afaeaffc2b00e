package repo

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// alertInput is a series of a node, with its values in a failing cluster and in a healthy one.
type alertInput struct{ name, labels, failing, healthy string }

func gauge(name, labels, failing, healthy string) alertInput {
	return alertInput{"mqcluster_" + name, labels, failing + "+0x20", healthy + "+0x20"}
}

func flagged(name, labels string) alertInput { return gauge(name, labels, "1", "0") }

func growing(name, labels string) alertInput {
	return alertInput{"mqcluster_" + name, labels, "0+6000x20", "0+0x20"}
}

func alarmed(kind string) []alertInput {
	return []alertInput{flagged("cluster_alarms", `alarm="`+kind+`"`)}
}

// slow is a histogram. The healthy cluster has enough fast samples to hide the slow ones of another.
func slow(name, labels string) []alertInput {
	const many = "0+9000000x20"
	name = "mqcluster_" + name + "_seconds_bucket"
	return []alertInput{
		{name, labels + `le="0.1"`, "0+0x20", many}, {name, labels + `le="10"`, "0+60x20", many}, {name, labels + `le="+Inf"`, "0+60x20", many},
	}
}

var (
	threeUp = gauge("cluster_members", `state="up"`, "3", "3")

	alertInputs = map[string][]alertInput{
		"NodeUnreachable":       {{"up", "", "0+0x20", "1+0x20"}},
		"NodeNotReady":          {gauge("node_ready", "", "0", "1"), gauge("node_draining", "", "0", "0")},
		"NoLeader":              {gauge("consensus_leader", "", "0", "1")},
		"MemberDown":            {flagged("cluster_members", `state="down"`)},
		"NoSpareVoter":          {gauge("consensus_voters", "", "3", "3"), gauge("cluster_members", `state="up",voter="true"`, "2", "3")},
		"LeaderChanges":         {growing("consensus_leader_changes_total", "")},
		"MemberLags":            {gauge("consensus_member_lag_entries", `member="b"`, "20000", "0")},
		"CommitSlow":            slow("broker_stage", `stage="commit",`),
		"LogDiskSlow":           slow("consensus_store", ""),
		"ApplySlow":             slow("consensus_apply_batch", ""),
		"ProposalsPileUp":       {gauge("consensus_items_queued", "", "9000", "0")},
		"DiskLow":               {flagged("node_storage_room", "")},
		"DiskFull":              {gauge("node_storage_room", "", "2", "0")},
		"SnapshotDamaged":       {flagged("consensus_snapshots_damaged_total", "")},
		"SnapshotFailing":       {flagged("consensus_snapshot_failing", "")},
		"LogDamaged":            {flagged("consensus_log_damaged_total", "")},
		"HistoryIncomplete":     {gauge("history_segments_missing", "", "1", "1"), {"mqcluster_history_fetched_bytes_total", "", "0+0x20", "0+9x20"}},
		"HistoryDamaged":        {flagged("history_segments_damaged_total", "")},
		"HistoryNoSpace":        {flagged("history_segments_no_space", "")},
		"HistoryStalled":        alarmed("history_stalled"),
		"HistoryGap":            {growing("history_lost_total", `history="plant",kind="messages"`)},
		"PublishesRefused":      {flagged("node_storage_refusing", "")},
		"QueuesGiveUp":          {growing("queue_dropped_total", `reason="max_bytes"`)},
		"QueuesNearLimit":       {gauge("queue_stored_messages", "", "90", "90"), gauge("queue_limit", `limit="total_messages"`, "100", "1000")},
		"MessagesDropped":       {growing("broker_dropped_messages_total", `reason="queue_full"`)},
		"ForwardDrops":          {growing("forward_dropped_messages_total", `reason="full"`)},
		"PeersApart":            {gauge("forward_connected_peers", "", "1", "2"), threeUp},
		"GossipApart":           {gauge("gossip_alive_peers", "", "1", "2"), threeUp},
		"NodeRebuilt":           {flagged("node_rebuilt", "")},
		"ReplicasDiffer":        {flagged("node_replicas_differ", "")},
		"EntriesLost":           {flagged("consensus_entries_lost", "")},
		"ClockOff":              {gauge("consensus_member_clock_offset_seconds", `member="b"`, "9", "0")},
		"ClientCertificatesEnd": {flagged("tls_issued_certificates", `state="expiring"`)},
		"MemoryHigh":            {gauge("node_memory_used_bytes", "", "95", "9"), gauge("node_memory_limit_bytes", "", "100", "100")},
		"ClientsRefused":        {flagged("node_refusing_clients", "")},
		"ConnectionsNearLimit":  {gauge("broker_connections", "", "95", "9"), gauge("node_max_connections", "", "100", "100")},
		"ConnectionsRefused":    {growing("listener_refused_total", `reason="rate"`)},
		"BadCredentials":        {growing("broker_refused_credentials_total", "")},
		"DevicesRefused":        alarmed("clients_refused"),
		"ClientIdFlaps":         alarmed("client_id_flaps"),
		"StrangerAtTheMesh":     {growing("mesh_handshakes_total", `direction="in",result="refused"`)},
		"Panics":                {growing("mesh_panics_total", "")},
		"ApplyFails":            {flagged("apply_file_failed", "")},
		"BackupFails":           append(alarmed("backup_failed"), growing("backup_failures_total", "")),
		"BackupStale":           alarmed("backup_stale"),
		"BackupIncomplete":      alarmed("backup_incomplete"),
		"BackupOld":             {gauge("backup_last_success_timestamp_seconds", "", "-200000", "0")},
		"VersionsDiffer":        nil, // see clusterSeries
		"ConnectorDown":         {gauge("connector_running", `connector="db"`, "0", "1"), gauge("connector_paused", `connector="db"`, "0", "1")},
		"ConnectorBehind":       {gauge("connector_backlog_age_seconds", `connector="db"`, "900", "0")},
		"ShareRefuses":          {flagged("share_refused_messages", `group="billing"`)},
		"ConnectorRefuses":      {flagged("connector_refused_messages", `connector="db"`)},
		"ConnectorLoses":        {growing("connector_outcome_messages", `connector="db",outcome="dropped"`)},
		"SourceDown":            {flagged("node_sources_down", "")},
		"CertificateRejected":   alarmed("certificate_rejected"),
		"DevicesOffline":        alarmed("devices_offline"),
		"AuditLost":             alarmed("audit_lost"),
		"AlarmWebhookFails":     alarmed("alarm_webhook_failed"),
		"Alarm":                 append(alarmed("split_brain"), gauge("cluster_alarms", `alarm="few_voters"`, "1", "1")),
		// The healthy cluster's listener uses the node's certificate, which is not yet due for renewal.
		"CertificateEnds": {
			gauge("tls_certificate_days_left", `certificate="listener:api.listen"`, "2", "15"), gauge("tls_certificate_days_left", `certificate="node"`, "15", "15"),
		},
	}
)

// object is a mapping in a file for promtool.
type object = map[string]any

func series(name, labels, values string) object {
	return object{"series": name + `{job="mqcluster",` + labels + "}", "values": values}
}

// clusterSeries are those of six clusters, of which four fail. Three differ only in what their nodes
// export. Three have the same names, in different namespaces.
func clusterSeries(inputs []alertInput) (all []object) {
	for i := range 6 {
		failing := i%3 != 0
		target, identity := fmt.Sprintf(`instance="10.0.%d.`, i), fmt.Sprintf(`,mqcluster="c%d"`, i)
		if i >= 3 {
			target, identity = fmt.Sprintf(`namespace="n%d",instance="mqcluster-`, i), `,mqcluster="c"`
		}
		for node := range 2 {
			version := i
			if failing {
				version += node
			}
			all = append(all, series("mqcluster_node_info", fmt.Sprintf(`%s%d",version="%d"%s`, target, node, version, identity), "1+0x20"))
		}
		for _, in := range inputs {
			values := in.healthy
			if failing {
				values = in.failing
			}
			all = append(all, series(in.name, target+`0",`+in.labels, values))
		}
	}
	return all
}

// alertRules returns the expression of each alert by its name without the prefix, and the recording rules.
func alertRules(t *testing.T) (alerts map[string]string, recorded []object) {
	t.Helper()
	var file struct {
		Groups []struct {
			Rules []struct{ Alert, Record, Expr string }
		}
	}
	if err := yaml.Unmarshal([]byte(read(t, "deploy/grafana/mqcluster.rules.yaml")), &file); err != nil {
		t.Fatal(err)
	}
	alerts = map[string]string{}
	for _, r := range file.Groups[0].Rules {
		if r.Record != "" {
			recorded = append(recorded, object{"record": r.Record, "expr": r.Expr})
		} else {
			alerts[strings.TrimPrefix(r.Alert, "Mqcluster")] = r.Expr
		}
	}
	return alerts, recorded
}

// countAlerts is a promtool test that the expression yields so many alerts.
func countAlerts(name, expr string, input []object, want int) object {
	check := object{"expr": "count(" + expr + ") or vector(0)", "eval_time": "20m", "exp_samples": []object{{"labels": "{}", "value": want}}}
	return object{"name": name, "interval": "1m", "input_series": input, "promql_expr_test": []object{check}}
}

func TestAlertsTellClustersApart(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("promtool"); err != nil {
		t.Skip(err) // make test needs only Go; CI also runs this with promtool.
	}
	alerts, recorded := alertRules(t)
	var tests []object
	for name, expr := range alerts {
		inputs, ok := alertInputs[name]
		if !ok {
			t.Errorf("add the series that cause Mqcluster%s to alertInputs", name)
		}
		tests = append(tests, countAlerts(name, expr, clusterSeries(inputs), 4))
	}

	dir := t.TempDir()
	for name, content := range map[string]object{
		"rules.yaml": {"groups": []object{{"name": "mqcluster", "rules": recorded}}},
		"tests.yaml": {"rule_files": []string{"rules.yaml"}, "evaluation_interval": "10m", "tests": tests},
	} {
		text, err := yaml.Marshal(content)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), text, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", filepath.Join(dir, "tests.yaml")).CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}

// A panel that selects no nodes would add up all clusters of its data source.
func TestDashboardShowsOneCluster(t *testing.T) {
	selectors := regexp.MustCompile(`(mqcluster|process)_\w+(\{[^}]*\})?`)
	scoped := regexp.MustCompile(`namespace=~\\"\$namespace.*instance=~\\"\$(instance|members)`)
	queries := regexp.MustCompile(`"expr": .*`).FindAllString(read(t, "deploy/grafana/mqcluster.json"), -1)
	if len(queries) == 0 {
		t.Fatal("the dashboard has no queries")
	}
	for _, selector := range selectors.FindAllString(strings.Join(queries, "\n"), -1) {
		if !scoped.MatchString(selector) {
			t.Errorf("%s is not limited to the selected cluster", selector)
		}
	}
}
