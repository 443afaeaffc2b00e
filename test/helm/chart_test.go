//go:build linux

package helm

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

const everythingFile = "testdata/everything.yaml"

func everything(t *testing.T) string { return readFile(t, everythingFile) }

func TestChartLint(t *testing.T) {
	t.Parallel()
	for _, values := range []string{"--set=bootstrap.existingSecret=mine", "--values=" + everythingFile} {
		_, err := offline(t, "lint", "--strict", chart, values)
		setup.Must(t, err)
	}
}

func TestChartDefaults(t *testing.T) {
	t.Parallel()
	all := render(t)
	want := []string{
		"ConfigMap/mqcluster", "Pod/mqcluster-test-0", "Pod/mqcluster-test-1", "Pod/mqcluster-test-2",
		"PodDisruptionBudget/mqcluster", "Service/mqcluster", "Service/mqcluster-mesh", "StatefulSet/mqcluster",
	}
	if diff := cmp.Diff(want, slices.Sorted(maps.Keys(all))); diff != "" {
		t.Fatalf("objects, want (-) and got (+):\n%s", diff)
	}
	wantAt(t, all["StatefulSet/mqcluster"], "spec.replicas", "3")
	wantAt(t, all["StatefulSet/mqcluster"], "spec.podManagementPolicy", "Parallel")
	wantAt(t, all["Service/mqcluster"], "spec.ports", "[{name: mqtts, port: 8883, targetPort: mqtts}]")
	wantAt(t, all["Service/mqcluster-mesh"], "spec.publishNotReadyAddresses", "true")
	wantAt(t, all["PodDisruptionBudget/mqcluster"], "spec.maxUnavailable", "1")
	wantAt(t, all.pod(), "spec.topologySpreadConstraints.0.topologyKey", "kubernetes.io/hostname")
	wantAt(t, all.pod(), "spec.topologySpreadConstraints.0.whenUnsatisfiable", "DoNotSchedule")
	wantAt(t, all.pod(), "spec.containers.0.livenessProbe.httpGet.path", "/livez")
	wantAt(t, all.pod(), "spec.containers.0.readinessProbe.httpGet.path", "/readyz")
	wantAt(t, all.pod(), "spec.volumes.1.secret.secretName", "mine")
	wantAt(t, all["Pod/mqcluster-test-0"], "spec.containers.0.args", "[health, --strict]")
	if got := all.file("members"); got != "mqcluster-0\nmqcluster-1\nmqcluster-2\n" {
		t.Errorf("the members are %q", got)
	}
}

func TestChartSelectsNodesOnly(t *testing.T) {
	t.Parallel()
	all := render(t, everything(t))
	for i, selector := range []any{
		at(all["Service/mqcluster"], "spec.selector"),
		at(all["Service/mqcluster-mesh"], "spec.selector"),
		at(all["Service/mqcluster-internal"], "spec.selector"),
		at(all["StatefulSet/mqcluster"], "spec.selector.matchLabels"),
		at(all["PodDisruptionBudget/mqcluster"], "spec.selector.matchLabels"),
		at(all.pod(), "spec.topologySpreadConstraints.0.labelSelector.matchLabels"),
		at(all.pod(), "spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution.0.labelSelector.matchLabels"),
	} {
		if !selects(selector, at(all.pod(), "metadata.labels")) || selects(selector, at(all["Pod/mqcluster-test-0"], "metadata.labels")) {
			t.Errorf("selector %d, %v, must match the nodes and not the test pods", i, selector)
		}
	}
}

// The real cluster enforces the restricted profile. This covers the values that it is not given.
func TestChartPodsAreRestricted(t *testing.T) {
	t.Parallel()
	all := render(t, everything(t))
	for _, pod := range []any{all.pod(), all["Pod/mqcluster-test-4"], all["Pod/mqcluster-test-publish"]} {
		wantAt(t, pod, "spec.automountServiceAccountToken", "false")
		wantAt(t, pod, "spec.securityContext.runAsNonRoot", "true")
		wantAt(t, pod, "spec.securityContext.seccompProfile.type", "RuntimeDefault")
		for _, container := range slices.Concat(list(pod, "spec.initContainers"), list(pod, "spec.containers")) {
			wantAt(t, container, "image", "registry.example.org/mqcluster:1.2.3")
			wantAt(t, container, "securityContext", "{allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}")
		}
		for _, volume := range list(pod, "spec.volumes") {
			if at(volume, "secret") != nil {
				wantAt(t, volume, "secret.defaultMode", "0o440")
			}
		}
	}
}

func TestChartRestartsPodsOnlyWhenNeeded(t *testing.T) {
	t.Parallel()
	before := render(t, everything(t)).pod()
	for values, restarts := range map[string]bool{
		"allowMassPrune: true":                   false,
		"replicas: 3":                            false,
		"recovery: {ticket: mqcluster-0/1a/5.7}": false,
		"acls: {anonymous: [deny both a]}":       false,
		"settings: {presence: retained}":         false,
		"users: {sensor2: {passwordSecret: {name: passwords, key: sensor2}}}": false,
		"users: {sensor2: {passwordSecret: {name: another, key: sensor2}}}":   true,
		"config: {log: {level: debug}}":                                       true,
	} {
		if diff := cmp.Diff(before, render(t, everything(t), values).pod()); (diff != "") != restarts {
			t.Errorf("%s: want a restart: %v; the pod template differs by:\n%s", values, restarts, diff)
		}
	}
}

func TestChartRendersTheSameEveryTime(t *testing.T) {
	t.Parallel()
	if diff := cmp.Diff(render(t, everything(t)), render(t, everything(t))); diff != "" {
		t.Error(diff)
	}
}

func TestChartConfiguration(t *testing.T) {
	t.Parallel()
	all := render(t, everything(t))
	config := parse(t, all.file("mqcluster.yaml"))
	wantAt(t, config, "listeners", `
- {name: mqtts, kind: tls, address: ":8883", tls: {cert_file: /tls/tls.crt, key_file: /tls/tls.key, min_version: "1.3"}}
- {name: wss, kind: wss, address: ":8884", tls: {cert_file: /tls/tls.crt, key_file: /tls/tls.key}}
- {name: plain, kind: tcp, address: ":1883", allow_plaintext: true}`)
	wantAt(t, config, "mesh", `{listen: ":7883", members_file: /etc/mqcluster/members, peers: ["other=192.0.2.1:7883"]}`)
	wantAt(t, config, "bootstrap", "{secret_file: /bootstrap/secret, restore_file: /restore/old/cluster.mqb, restore_key_file: /secrets/backup-key/backup.key}")
	wantAt(t, config, "backup.directory", "/backup")
	var mounts []any
	for _, mount := range list(all.pod(), "spec.containers.0.volumeMounts") {
		mounts = append(mounts, at(mount, "mountPath"))
	}
	wantAt(t, []any{mounts}, "0", "[/var/lib/mqcluster, /etc/mqcluster, /bootstrap, /tls, /secrets/backup-key, /secrets/database, /secrets/passwords, /backup, /restore]")

	// config show validates the keys and values without opening the files that they name.
	cmd := command(t.Context(), os.DevNull, program, "config", "show", "--config", tempFile(t, all.file("mqcluster.yaml")))
	cmd.Env = append(cmd.Env, "MQCLUSTER_DATA_DIR="+t.TempDir(), "MQCLUSTER_NODE_ID=mqcluster-0",
		"MQCLUSTER_MESH_ADVERTISE=mqcluster-0.mqcluster-mesh.iot.svc.cluster.local:7883", "MQCLUSTER_BOOTSTRAP_PEERS="+all.file("peers"))
	_, err := output(cmd)
	setup.Must(t, err)
}

func TestChartMountsASharedClaimOnce(t *testing.T) {
	t.Parallel()
	for _, claim := range []string{`""`, "backups"} {
		all := render(t, everything(t), "restore: {claimName: "+claim+"}")
		wantAt(t, parse(t, all.file("mqcluster.yaml")), "bootstrap.restore_file", "/backup/old/cluster.mqb")
		if n := strings.Count(fmt.Sprint(at(all.pod(), "spec.volumes")), "claimName"); n != 1 {
			t.Errorf("with restore.claimName %s, the pod has %d claims", claim, n)
		}
	}
}

func TestChartApplyFile(t *testing.T) {
	t.Parallel()
	schema, err := jsonschema.NewCompiler().Compile("../../docs/reference/apply.schema.json")
	setup.Must(t, err)

	full := parse(t, render(t, everything(t)).file("apply.yaml"))
	setup.Must(t, schema.Validate(full))
	wantAt(t, full, "users", `{"no": {}, sensor1: {password_file: /secrets/passwords/sensor1, roles: [sensors], limits: {byte_rate: 2000000}}}`)
	wantAt(t, full, "settings", "{queue.max_messages: 2000000, queue.qos0: false}")

	withTenants := render(t, "tenants: {gone: null, acme: {quotas: {connections: 2000000}, users: {acme.m1: {passwordSecret: {name: acme, key: m1}}}}}")
	tenants := parse(t, withTenants.file("apply.yaml"))
	setup.Must(t, schema.Validate(tenants))
	wantAt(t, tenants, "tenants", "{acme: {quotas: {connections: 2000000}, users: {acme.m1: {password_file: /secrets/acme/m1}}}}")

	// Removing the last entry, or a whole section, has to prune it.
	for _, values := range []string{"{}", "{users: null, acls: null, settings: null, connectors: null}", "{users: {a: null}, acls: {anonymous: null}}"} {
		empty := parse(t, render(t, values).file("apply.yaml"))
		setup.Must(t, schema.Validate(empty))
		wantAt(t, []any{empty}, "0", "{owner: helm, adopt_unowned: true, allow_mass_prune: false, users: {}, acls: {}, settings: {}, connectors: {}, histories: {}}")
	}
}

// It renders a packaged chart, whose files must equal those in deploy/grafana.
func TestChartMonitoring(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, err := offline(t, "package", chart, "--version=1.0.0", "--destination", dir)
	setup.Must(t, err)
	text, err := template(t, filepath.Join(dir, "mqcluster-1.0.0.tgz"), everything(t))
	setup.Must(t, err)
	all := parseObjects(t, text)

	wantAt(t, all["PrometheusRule/mqcluster"], "spec", readFile(t, "../../deploy/grafana/mqcluster.rules.yaml"))
	if at(all["ConfigMap/mqcluster-dashboard"], "data").(map[string]any)["mqcluster.json"] != readFile(t, "../../deploy/grafana/mqcluster.json") {
		t.Error("the dashboard differs from deploy/grafana/mqcluster.json")
	}
	monitor, labels := all["ServiceMonitor/mqcluster"], at(all["Service/mqcluster-mesh"], "metadata.labels")
	wantAt(t, monitor, "metadata.labels.release", "prometheus")
	if selector := at(monitor, "spec.selector.matchLabels"); !selects(selector, labels) || selects(selector, at(all["Service/mqcluster"], "metadata.labels")) {
		t.Errorf("the ServiceMonitor must select the headless Service only, but selects %v", selector)
	}
	if job := labels.(map[string]any)[at(monitor, "spec.jobLabel").(string)]; job != "mqcluster" {
		t.Errorf("the job is %v, but the rules expect mqcluster", job)
	}
}

func TestChartRejectsBadValues(t *testing.T) {
	t.Parallel()
	for values, reason := range map[string]string{
		"replicas: 2":                                       "/replicas",
		"replicaCount: 5":                                   "replicaCount",
		"tls: {secret: a}":                                  "/tls",
		"storage: {size: 10}":                               "/storage/size",
		"users: {a: {password: plain}}":                     "/users/a",
		"users: {a: {passwordSecret: {name: b}}}":           "/users/a/passwordSecret",
		"acls: {sensors: [allow both a]}":                   "sensors",
		"acls: {anonymous: [both a]}":                       "/acls/anonymous/0",
		"config: {mesh: {advertise: 'a:1'}}":                "/config/mesh/advertise",
		"config: {bootstrap: {peers: []}}":                  "/config/bootstrap",
		"extraListeners: [{name: a, kind: ws}]":             "/extraListeners/0",
		"extraListeners: [{name: a, kind: ws, port: 7883}]": "already in use",
		"backup: {recipient: AGE-SECRET-KEY-1}":             "/backup/recipient",
		"backup: {recipient: age1a}":                        "requires backup.claimName",
		"restore: {file: a.mqb}":                            "requires restore.claimName",
		"restore: {file: a.mqb, claimName: b}":              "requires restore.keySecret.name",
		"test: {user: a}":                                   "requires tls.secretName",
		"{test: {user: a}, tls: {secretName: b}}":           "must name an entry of users",
		"bootstrap: {existingSecret: ''}":                   "every rendering would generate a different secret",
	} {
		_, err := template(t, chart, values)
		wantRefusal(t, err, reason)
	}
}

func TestChartScaleDownCheck(t *testing.T) {
	t.Parallel()
	dir := probeChart(t, "_scale.tpl", "mqcluster.checkScaleDown")
	for _, tt := range []struct {
		from, to, voters, unready int
		rollout                   bool
		refusal                   string
	}{
		{from: 5, to: 3, voters: 5},
		{from: 7, to: 5, voters: 5},
		{from: 4, to: 3, voters: 5},
		{from: 5, to: 4, voters: 3},
		{from: 5, to: 4, voters: 5, unready: 1},
		{from: 5, to: 4, voters: 5, rollout: true},
		{from: 6, to: 3, voters: 5, refusal: "scale to 4 first"},
		{from: 5, to: 3, voters: 3, refusal: "scale to 4 first"},
		{from: 5, to: 3, voters: 5, unready: 1, refusal: "1 of the remaining pods are not ready"},
		{from: 4, to: 3, voters: 5, unready: 1, refusal: "1 of the remaining pods are not ready"},
		{from: 5, to: 3, voters: 5, rollout: true, refusal: "also restarts the pods"},
		{from: 5, to: 4, voters: 5, unready: 1, rollout: true, refusal: "also restarts the pods"},
	} {
		values := fmt.Sprintf("{from: %d, to: %d, voters: %d, unready: %d, rollout: %v}", tt.from, tt.to, tt.voters, tt.unready, tt.rollout)
		if _, err := template(t, dir, values); tt.refusal != "" {
			wantRefusal(t, err, tt.refusal)
		} else if err != nil {
			t.Errorf("%s: %v", values, err)
		}
	}
}
