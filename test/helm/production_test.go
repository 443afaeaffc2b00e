//go:build linux

package helm

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// Flux drops symbolic links, and Argo CD can refuse them.
func TestChartHasNoLinks(t *testing.T) {
	setup.Must(t, filepath.WalkDir(chart, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type()&fs.ModeSymlink != 0 {
			t.Errorf("%s is a symbolic link", path)
		}
		return err
	}))
}

// helm upgrade --reuse-values passes the defaults of the installed chart, which lack the newer values.
func TestChartNeedsNoNewerValues(t *testing.T) {
	t.Parallel()
	older := render(t, everything(t), `{api: null, networkPolicy: null, backup: {url: null, s3: null}, restore: {history: null},
  service: {nodePort: null, loadBalancerIP: null}, requireSeparateZones: null, topologySpreadConstraints: null, affinity: null,
  tenants: null, commonLabels: null, extraVolumes: null, extraVolumeMounts: null}`)
	if diff := cmp.Diff(render(t, everything(t)), older); diff != "" {
		t.Error(diff)
	}
}

func TestChartAPIAndNetworkPolicy(t *testing.T) {
	t.Parallel()
	all := render(t, `
api: {enabled: true, secretName: web, service: {type: NodePort, port: 443, nodePort: 30443}}
config: {api: {proxy_from: [192.0.2.0/24]}}
extraListeners: [{name: wss, kind: wss, port: 8884}, {name: plain, kind: tcp, port: 1883}]
networkPolicy: {enabled: true, internalFrom: [{podSelector: {}}], apiFrom: [{ipBlock: {cidr: 192.0.2.0/24}}]}`)
	wantAt(t, all["Service/mqcluster-api"], "spec.ports", "[{name: api, port: 443, targetPort: api, nodePort: 30443}]")
	wantAt(t, parse(t, all.file("mqcluster.yaml")), "api",
		`{listen: ":9443", cert_file: /secrets/web/tls.crt, key_file: /secrets/web/tls.key, proxy_from: [192.0.2.0/24]}`)
	wantAt(t, all.pod(), "spec.volumes.2.secret.secretName", "web")
	const release = "app.kubernetes.io/name: mqcluster, app.kubernetes.io/instance: mqcluster"
	wantAt(t, all["NetworkPolicy/mqcluster"], "spec.ingress", `
- {ports: [{port: 7883}], from: [{podSelector: {matchLabels: {`+release+`, app.kubernetes.io/component: broker}}}]}
- {ports: [{port: 9883}], from: [{podSelector: {matchLabels: {`+release+`}}}]}
- {ports: [{port: 8883}, {port: 8884}]}
- {ports: [{port: 1883}], from: [{podSelector: {}}]}
- {ports: [{port: 9443}], from: [{ipBlock: {cidr: 192.0.2.0/24}}]}`)
}

func TestChartManagedClusterValues(t *testing.T) {
	t.Parallel()
	all := render(t, `
requireSeparateHosts: true
requireSeparateZones: true
affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack}]}}
topologySpreadConstraints: [{topologyKey: kubernetes.io/hostname, maxSkew: 2, whenUnsatisfiable: ScheduleAnyway}]
commonLabels: {team: iot}
extraVolumes: [{name: bundle, configMap: {name: bundle}}]
extraVolumeMounts: [{name: bundle, mountPath: /bundle}]
service: {type: LoadBalancer, nodePort: 30883, loadBalancerIP: 192.0.2.1}
extraListeners: [{name: wss, kind: wss, port: 8884, nodePort: 30884}]`)
	const anti = "spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution."
	for path, want := range map[string]string{
		anti + "0.topologyKey": "kubernetes.io/hostname", anti + "1.topologyKey": "rack",
		"spec.topologySpreadConstraints.0.whenUnsatisfiable": "DoNotSchedule", "spec.topologySpreadConstraints.0.minDomains": "3",
		"spec.topologySpreadConstraints.1.maxSkew": "2", "spec.topologySpreadConstraints.2": "null",
		"spec.volumes.2.name": "bundle", "spec.containers.0.volumeMounts.3.mountPath": "/bundle", "metadata.labels.team": "iot",
	} {
		wantAt(t, all.pod(), path, want)
	}
	for _, object := range all {
		wantAt(t, object, "metadata.labels.team", "iot")
	}
	for path, want := range map[string]string{"loadBalancerIP": "192.0.2.1", "ports.0.nodePort": "30883", "ports.1.nodePort": "30884"} {
		wantAt(t, all["Service/mqcluster"], "spec."+path, want)
	}
	wantAt(t, parse(t, all.file("mqcluster.yaml")), "listeners.1", `{name: wss, kind: wss, address: ":8884"}`)
}

func TestChartObjectStorage(t *testing.T) {
	t.Parallel()
	all := render(t, everything(t), "{backup: {url: s3://new/a, s3: {region: r, secretName: s3}}, restore: {file: s3://old/a.mqb}}")
	config := parse(t, all.file("mqcluster.yaml"))
	wantAt(t, config, "backup.directory", "s3://new/a")
	wantAt(t, config, "backup.s3", "{region: r, credentials_file: /secrets/s3/credentials}")
	wantAt(t, config, "bootstrap.restore_file", "s3://old/a.mqb")
	if strings.Contains(fmt.Sprint(all.pod()), "claimName") {
		t.Error("the pods still need a shared claim")
	}
}

func TestChartRejectsIncompleteValues(t *testing.T) {
	t.Parallel()
	wantVerdicts(t, chart, map[string]string{
		"backup: {url: s3://new}":                                                         "requires backup.recipient",
		"backup: {url: s3://new, recipient: age1a}":                                       "requires backup.s3.endpoint",
		"backup: {url: s3://new, recipient: age1a, s3: {region: r}}":                      "exactly one of",
		"{api: {enabled: true}, config: {api: {listen: ':1'}}}":                           "remove config.api.listen",
		"service: {nodePort: 30883}":                                                      "requires a Service of type",
		"{networkPolicy: {enabled: true}, monitoring: {serviceMonitor: {enabled: true}}}": "networkPolicy.metricsFrom",
		"{api: {enabled: true}, extraListeners: [{name: a, kind: tls, port: 9443}]}":      "already in use",
	})
}

func TestChartRejectsServicesThatKubernetesWouldReject(t *testing.T) {
	t.Parallel()
	const nodePort = "service: {type: NodePort, nodePort: 30883}"
	wantVerdicts(t, chart, map[string]string{
		"service: {type: NodePort, loadBalancerSourceRanges: [192.0.2.0/24]}":                     "requires a Service of type LoadBalancer",
		"{service: {port: 8884}, extraListeners: [{name: a, kind: wss, port: 8884}]}":             "the port 8884 twice",
		"{" + nodePort + ", api: {enabled: true, " + nodePort + "}}":                              "also the nodePort of mqtts",
		"{" + nodePort + ", extraListeners: [{name: a, kind: wss, port: 8884, nodePort: 30883}]}": "also the nodePort of mqtts",
	})
}
