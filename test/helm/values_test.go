//go:build linux

package helm

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// wantVerdicts renders each document of values, and expects the refusal with it, or success for "".
func wantVerdicts(t *testing.T, chart string, verdicts map[string]string) {
	t.Helper()
	for values, refusal := range verdicts {
		if _, err := template(t, chart, values); refusal != "" {
			wantRefusal(t, err, refusal)
		} else if err != nil {
			t.Errorf("%s: %v", values, err)
		}
	}
}

func TestChartChecksUserNames(t *testing.T) {
	t.Parallel()
	wantVerdicts(t, chart, map[string]string{
		`users: {no: {}}`: "the name false",
		`users: {on: {}}`: "the name true",
		`{users: {007: {}}, acls: {"user:007": [deny both a]}}`:             `as in "007"`,
		`{users: {010: {}}, acls: {"user:010": [deny both a]}}`:             "users has 8",
		`{users: {1.10: {}}, acls: {"user:1.10": [deny both a]}}`:           "users has 1.1,",
		`{users: {"007": {}, 7: {}}, acls: {"user:007": [deny both a]}}`:    "",
		`{users: {8: {}}, acls: {"user:007": [deny both a], "user:8": []}}`: "",
	})
}

func TestChartChecksConnectorURLs(t *testing.T) {
	t.Parallel()
	const refusal = "connectors.c has a URL that contains a password"
	wantVerdicts(t, chart, map[string]string{
		`connectors: {c: {postgres: {url: "postgres://mq:secret@db/plant"}}}`:          refusal,
		`connectors: {c: {postgres: {url: "postgres://mq:se/cret@db/plant"}}}`:         refusal,
		`connectors: {c: {postgres: {url: "postgres://mq@db/p?a=b&password=secret"}}}`: refusal,
		`connectors: {c: {mqtt: {proxy: "socks5://mq:1234@proxy:1080"}}}`:              refusal,
		`connectors: {c: {postgres: {url: "postgres://mq@db:5432/plant"}}}`:            "",
		`connectors: {c: {webhook: {url: "https://example.org:8443/to/a@b"}}}`:         "",
	})
}

func TestChartChecksTheGracePeriod(t *testing.T) {
	t.Parallel()
	wantVerdicts(t, chart, map[string]string{
		"terminationGracePeriodSeconds: 15":                                   "must exceed the 15 seconds",
		"config: {drain: {timeout: 1m30s}}":                                   "must exceed the 95 seconds",
		"config: {drain: {delay: 0, timeout: 39500ms}}":                       "",
		"{config: {drain: {delay: 0.5m}}, terminationGracePeriodSeconds: 41}": "",
	})
}

func TestChartPruneCheck(t *testing.T) {
	t.Parallel()
	users := func(from, to int) string {
		names := func(n int) (text string) {
			for i := range n {
				text += fmt.Sprintf("u%d: {}, ", i)
			}
			return text
		}
		return fmt.Sprintf("{from: {users: {%s}}, to: {users: {%s}}}", names(from), names(to))
	}
	wantVerdicts(t, probeChart(t, "_checks.tpl", "mqcluster.checkPrune"), map[string]string{
		users(0, 0):     "",
		users(1, 0):     "would remove all users",
		users(11, 1):    "",
		users(30, 15):   "",
		users(30, 14):   "16 of the 30 users",
		users(300, 199): "101 of the 300 users",
		"{from: {users: {a: {}}}, to: {users: {b: {}}}}":                     "--set allowMassPrune=true",
		"{from: {users: {a: {}}, settings: {s: 0}}, to: {settings: {s: 1}}}": "",
		"{from: {acls: {anonymous: []}}, to: {acls: {}}}":                    "",
	})
}

// The node rejects a rule that spans lines, and its errors name only the line.
func TestChartKeepsEachRuleOnOneLine(t *testing.T) {
	t.Parallel()
	rule := "allow publish " + strings.Repeat("hall <1> & ", 30) + "Köln/#"
	text := render(t, fmt.Sprintf("{allowMassPrune: true, acls: {anonymous: [%q, deny both a]}}", rule)).file("apply.yaml")
	var rules []string
	for line := range strings.Lines(text) {
		var alone string
		if json.Unmarshal([]byte(strings.TrimRight(line, ",\n")), &alone) == nil {
			rules = append(rules, alone)
		}
	}
	if !slices.Equal(rules, []string{rule, "deny both a"}) {
		t.Errorf("each rule must have a line of its own:\n%s", text)
	}
	wantAt(t, parse(t, text), "allow_mass_prune", "true")

	wantVerdicts(t, chart, map[string]string{"acls:\n  anonymous:\n  - allow both a\n    - deny both b": "continues on another line"})
}

func TestChartInternalListeners(t *testing.T) {
	t.Parallel()
	all := render(t, `
service: {type: LoadBalancer}
extraListeners:
  - {name: a, kind: tcp, port: 2001}
  - {name: b, kind: ws, port: 2002}
  - {name: c, kind: tls, port: 2003, internal: true}
  - {name: d, kind: wss, port: 2004}
  - {name: e, kind: tcp, port: 2005, internal: false}`)
	wantAt(t, all["Service/mqcluster"], "spec.ports", "[{name: mqtts, port: 8883, targetPort: mqtts}, {name: d, port: 2004, targetPort: d}, {name: e, port: 2005, targetPort: e}]")
	wantAt(t, all["Service/mqcluster-internal"], "spec.ports", "[{name: a, port: 2001, targetPort: a}, {name: b, port: 2002, targetPort: b}, {name: c, port: 2003, targetPort: c}]")
	wantAt(t, all["Service/mqcluster-internal"], "spec.type", "ClusterIP")
	config := parse(t, all.file("mqcluster.yaml"))
	wantAt(t, config, "listeners.3", `{name: c, kind: tls, address: ":2003"}`)
	wantAt(t, config, "server_names.8", "mqcluster-internal.iot.svc.cluster.local")
}

func TestChartPlatformValues(t *testing.T) {
	t.Parallel()
	digest := "sha256:" + strings.Repeat("a", 64)
	all := render(t, `
platformAssignsIDs: true
serviceAccountName: broker
storage: {annotations: {team: iot}}
service: {type: LoadBalancer, loadBalancerClass: example.org/lb, ipFamilyPolicy: PreferDualStack}
image: {tag: ignored, digest: "`+digest+`"}`)
	for _, pod := range []any{all.pod(), all["Pod/mqcluster-test-0"]} {
		wantAt(t, pod, "spec.securityContext", "{runAsNonRoot: true, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}")
		wantAt(t, pod, "spec.serviceAccountName", "broker")
		wantAt(t, pod, "spec.containers.0.image", "mqcluster@"+digest)
	}
	wantAt(t, all["Service/mqcluster"], "spec.loadBalancerClass", "example.org/lb")
	wantAt(t, all["Service/mqcluster"], "spec.ipFamilyPolicy", "PreferDualStack")
	wantAt(t, all["StatefulSet/mqcluster"], "spec.volumeClaimTemplates.0.metadata.annotations", `{team: iot, argocd.argoproj.io/sync-options: "Prune=false,Delete=false"}`)
}

func TestChartReleaseNames(t *testing.T) {
	t.Parallel()
	named := func(release string, more ...string) (string, error) {
		return offline(t, append([]string{"template", release, chart, "--set=bootstrap.existingSecret=mine"}, more...)...)
	}
	seen := map[string]bool{}
	for _, end := range []string{"a", "b"} {
		text, err := named(strings.Repeat("x", 52) + end)
		setup.Must(t, err)
		for key := range parseObjects(t, text) {
			if name, is := strings.CutPrefix(key, "StatefulSet/"); seen[key] || is && len(name) > 50 {
				t.Errorf("%s is too long, or belongs to both releases", key)
			}
			seen[key] = true
		}
	}
	_, err := named("1st")
	wantRefusal(t, err, "begins with a digit")
	_, err = named("1st", "--set=fullnameOverride=first")
	setup.Must(t, err)
}
