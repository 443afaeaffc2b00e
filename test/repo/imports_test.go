// Package repo holds tests of the repository itself: who imports whom, and
// under which licences the dependencies come. It tests no behaviour.
package repo

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// module is the path of the main module.
const module = "github.com/mqcluster/mqcluster"

// root is where the main module lies as this package's tests see it.
const root = "../.."

// A layer is a folder with the packages below it that are not layers themselves.
type layer struct {
	dir string
	// uses are the layers, or folders within a layer, that it may import.
	uses []string
	// pure layers import the standard library only, and what also names.
	pure bool
	also []string
}

// lru is the one LRU cache.
const lru = "github.com/hashicorp/golang-lru/v2"

// everywhere are the helpers that auth and every layer that is not pure may use.
var everywhere = []string{"internal/backoff", "internal/filelock", "internal/ratelimit", "internal/moment", "internal/natural", "internal/spelling", "internal/redact", "internal/fault", "internal/units", "internal/iolock", "internal/sockets", "mqtt/playback", "mqtt/tenancy"}

// forAllTests are the helpers that every test may use.
var forAllTests = []string{"internal/poll", "test/support/degrade", "test/support/memnet", "test/support/require", "test/support/seed", "test/support/terminal", "test/support/testcert", "test/support/virtualtime"}

// wholeNodes are the tests that use whole nodes as a user does, and their harness.
var wholeNodes = []string{"test/e2e", "test/integration", "test/harness"}

// domain is what every part above it may use.
var domain = []string{"mqtt/topics", "mqtt/session", "auth"}

// core is what the adapters stand on: the domain, the log's state, the errors that people
// see, what remembers who was refused, what registers metrics, and what writes files.
var core = append([]string{"fsm", "internal/fault", "internal/problems", "internal/metricset", "internal/atomicfile", "internal/wakeup"}, domain...)

// connectorParts are the layers below connector/.
var connectorParts = []string{"connector/body", "connector/mapping", "connector/sparkplug", "connector/spec", "connector/postgres", "connector/webhook"}

// commands are the layers below cmd/mqcluster/ that the program assembles.
var commands = []string{
	"cmd/mqcluster/cli", "cmd/mqcluster/reference", "cmd/mqcluster/access", "cmd/mqcluster/certs", "cmd/mqcluster/connectors", "cmd/mqcluster/declare",
	"cmd/mqcluster/devices", "cmd/mqcluster/alarms", "cmd/mqcluster/tenant",
	"cmd/mqcluster/importer", "cmd/mqcluster/mqttclient", "cmd/mqcluster/doctor", "cmd/mqcluster/dev", "cmd/mqcluster/history",
	"cmd/mqcluster/hosts",
}

// layers, lowest first. A folder that is in none of them fails the test: whoever
// adds one says here what it stands on.
var layers = []layer{
	{dir: "mqtt/topics", pure: true, uses: []string{"internal/fault"}},
	{dir: "mqtt/session", pure: true},
	{dir: "internal/units", pure: true},
	{dir: "internal/moment", pure: true, uses: []string{"internal/fault", "internal/units"}},
	{dir: "internal/natural", pure: true},
	{dir: "internal/spelling", pure: true},
	{dir: "internal/sockets", pure: true, also: []string{"golang.org/x/sys/unix"}},
	{dir: "internal/iolock", pure: true},
	{dir: "internal/filelock", pure: true},
	{dir: "internal/redact", pure: true},
	{dir: "mqtt/playback", pure: true, uses: []string{"internal/moment", "mqtt/codec", "mqtt/session", "mqtt/topics"}},
	{dir: "auth/sheet", pure: true, also: []string{"golang.org/x/text"}, uses: []string{"auth", "internal/fault", "internal/fault", "internal/textfile"}},
	{dir: "internal/backoff", pure: true},
	{dir: "internal/ratelimit", pure: true, also: []string{"golang.org/x/time", lru}},
	{dir: "auth", pure: true, also: []string{"golang.org/x/crypto", "golang.org/x/time", lru}, uses: []string{"mqtt/topics"}},
	{dir: "internal/escape", pure: true},
	{dir: "internal/fault", pure: true, uses: []string{"internal/redact"}},
	{dir: "internal/textfile", pure: true},
	{dir: "internal/problems", pure: true, uses: []string{"internal/redact"}, also: []string{lru}},
	{dir: "internal/atomicfile", pure: true},
	{dir: "internal/wakeup", pure: true},
	{dir: "internal/dial"},
	{dir: "internal/httpreply"},
	{dir: "internal/metricset", pure: true, also: []string{"github.com/prometheus/client_golang"}},
	{dir: "fsm", uses: domain},
	{dir: "mqtt/codec", uses: domain},
	{dir: "mqtt/tenancy", pure: true, uses: []string{"internal/fault", "mqtt/codec", "mqtt/session", "mqtt/topics"}},
	{dir: "mqtt/client", uses: append([]string{"mqtt/codec"}, domain...)},
	{dir: "internal/dutycycle", pure: true},
	{dir: "broker", uses: append([]string{"mqtt/codec", "mqtt/client"}, core...)},
	{dir: "cluster/snapshot", uses: []string{"internal/atomicfile"}},
	{dir: "cluster/raftlog", uses: []string{"internal/atomicfile", "internal/wakeup"}},
	{dir: "cluster/consensus", uses: append([]string{"cluster/raftlog", "cluster/snapshot"}, core...)},
	{dir: "cluster/mesh", uses: core},
	{dir: "cluster/gossip", uses: core},
	// api imports no server: neither admin nor a library.
	{dir: "api", pure: true, uses: []string{"auth", "mqtt/tenancy", "mqtt/topics", "internal/fault", "internal/natural", "internal/problems", "internal/sockets"}},
	{dir: "admin", uses: append([]string{"api"}, core...)},
	{dir: "docs", pure: true},
	{dir: "alarm", uses: append([]string{"api", "docs", "internal/dial", "internal/escape", "internal/httpreply", "internal/textfile", "tls"}, core...)},
	{dir: "tls", uses: append([]string{"internal/textfile"}, core...)},
	{dir: "fsm/backup", uses: core},
	{dir: "auth/mechanism", uses: append([]string{"internal/textfile"}, domain...)},
	{dir: "migrate/mosquitto", uses: append([]string{"internal/textfile"}, domain...)},
	{dir: "config", uses: append([]string{"tls", "fsm/backup", "auth/mechanism", "internal/escape", "internal/textfile", "internal/dial"}, domain...)},
	{dir: "ops/s3store", uses: []string{"config", "fsm/backup", "tls"}},
	{dir: "internal/datadir", uses: []string{"internal/atomicfile"}},
	{dir: "cluster", uses: append([]string{"cluster/mesh"}, core...)},
	{dir: "cluster/ca", uses: append([]string{"cluster", "config", "cluster/consensus", "internal/datadir", "api", "tls"}, core...)},
	{dir: "history", uses: append([]string{"cluster", "cluster/consensus", "api", "fsm/backup", "internal/dutycycle"}, core...)},
	{dir: "history/receipts", uses: core},
	{dir: "cluster/diskspace", uses: []string{"config", "cluster/consensus"}},
	{dir: "cluster/membership", uses: append([]string{"internal/textfile", "cluster/ca", "cluster", "config", "cluster/consensus", "internal/datadir", "cluster/mesh", "api", "tls"}, core...)},
	{dir: "bootstrap", uses: append([]string{"cluster/raftlog", "history", "cluster/membership", "cluster/ca", "cluster", "config", "cluster/consensus", "internal/datadir", "cluster/diskspace", "cluster/mesh", "api", "fsm/backup", "tls"}, core...)},
	{dir: "login/backend", uses: append([]string{"internal/dial", "internal/atomicfile", "config", "mqtt/client", "mqtt/codec", "tls", "internal/textfile"}, domain...)},
	{dir: "login/openid", uses: []string{"auth", "auth/mechanism", "config", "tls", "internal/textfile"}},
	{dir: "cluster/ca/est", uses: append([]string{"cluster/ca", "cluster", "api", "tls"}, core...)},
	{dir: "login", uses: append([]string{"mqtt/codec", "login/backend", "login/openid", "cluster/ca", "cluster", "config", "broker", "auth/mechanism", "admin", "api", "tls"}, core...)},
	{dir: "connector/sparkplug", uses: []string{"mqtt/topics", "test/support/sparkplugtest"}},
	{dir: "connector/mapping", uses: []string{"connector/sparkplug", "mqtt/codec", "mqtt/session", "mqtt/topics", "test/support/sparkplugtest"}},
	{dir: "connector/body", pure: true},
	{dir: "connector/spec", uses: append([]string{"connector/body", "connector/mapping", "internal/dial", "internal/httpreply"}, domain...)},
	{dir: "connector/postgres", uses: []string{"connector/mapping", "connector/sink", "connector/sparkplug", "connector/spec", "internal/dial", "mqtt/session", "test/support/pgtest", "test/support/sparkplugtest"}},
	{dir: "connector/webhook", uses: []string{"connector", "connector/body", "connector/mapping", "connector/sparkplug", "connector/spec", "internal/dial", "internal/httpreply", "mqtt/codec", "test/support/daemon", "test/support/sparkplugtest"}},
	{dir: "connector", uses: slices.Concat(connectorParts, []string{"internal/dutycycle", "mqtt/codec", "mqtt/client", "internal/dial", "test/support/rawmqtt", "cluster", "broker", "api", "test/support/sparkplugtest"}, core)},
	{dir: "admin/syslog", uses: append([]string{"api", "internal/escape", "internal/process"}, core...)},
	{dir: "node/lockout", uses: append([]string{"api", "cluster/ca", "config", "tls"}, core...)},
	{dir: "ops/access/importplan", pure: true, uses: []string{"api", "auth", "auth/sheet", "internal/fault"}},
	{dir: "ops/manifest", uses: append([]string{"api", "connector/spec", "internal/textfile"}, core...)},
	{dir: "ops/explore", uses: append([]string{"api", "broker", "cluster", "connector/sparkplug", "mqtt/codec", "test/support/sparkplugtest"}, core...)},
	{dir: "test/support/opstest", uses: append([]string{"ops/change", "api", "cluster"}, core...)},
	{dir: "ops", uses: append([]string{"internal/floating", "docs", "ops/s3store", "test/support/opstest", "ops/explore", "ops/access/importplan", "auth/sheet", "history/receipts", "history", "ops/manifest", "internal/textfile", "mqtt/codec", "connector/spec", "connector/mapping", "internal/dutycycle", "connector", "cluster/ca/est", "alarm", "admin/syslog", "login", "bootstrap", "cluster/membership", "cluster/diskspace", "cluster/ca", "internal/datadir", "config", "cluster", "broker", "cluster/consensus", "cluster/mesh", "admin", "api", "tls", "fsm/backup", "internal/escape"}, core...)},
	{dir: "node", uses: append([]string{"internal/floating", "node/lockout", "test/support/rawmqtt", "alarm", "history", "mqtt/codec", "ops", "connector", "cluster/ca/est", "login", "bootstrap", "cluster/membership", "cluster/diskspace", "cluster/ca", "internal/datadir", "config", "cluster", "broker", "cluster/consensus", "cluster/mesh", "cluster/gossip", "admin", "api", "tls", "fsm/backup", "auth/mechanism", "internal/escape", "internal/textfile"}, core...)},
	// Programs that are started on this machine, and clusters of nodes among them.
	{dir: "internal/poll", pure: true},
	{dir: "internal/floating", uses: []string{"internal/haproxy"}},
	{dir: "internal/haproxy", pure: true},
	{dir: "internal/process", pure: true},
	{dir: "internal/localcluster", uses: []string{"internal/poll", "internal/process"}},
	// The account of those that send numbered messages.
	{dir: "internal/seqcheck", pure: true},
	{dir: "loadgen", uses: []string{"internal/process", "internal/seqcheck", "internal/wakeup", "mqtt/topics"}},
	{dir: "loadgen/bench", uses: []string{"loadgen", "internal/process"}},
	{dir: "cmd/mqcluster/benchmark", uses: []string{"loadgen", "loadgen/bench", "cmd/mqcluster/cli", "mqtt/topics", "internal/textfile", "internal/seqcheck", "internal/process", "internal/localcluster", "tls"}},
	{dir: "cmd/mqcluster/demo", uses: []string{"cmd/mqcluster/cli", "api", "internal/poll", "internal/seqcheck", "internal/process", "internal/localcluster", "tls"}},
	// The command line: what all verbs share, verbs of one subject each, and the program.
	{dir: "cmd/mqcluster/cli", uses: []string{"alarm", "internal/datadir", "config", "api", "internal/fault", "tls", "internal/escape", "internal/textfile"}},
	{dir: "cmd/mqcluster/reference", uses: []string{"cmd/mqcluster/cli", "config", "fsm"}},
	{dir: "cmd/mqcluster/access", uses: []string{"ops/access/importplan", "auth/sheet", "mqtt/topics", "cmd/mqcluster/cli", "config", "api", "tls", "auth", "fsm", "internal/atomicfile", "internal/fault"}},
	{dir: "cmd/mqcluster/certs", uses: []string{"cmd/mqcluster/cli", "api", "tls", "internal/atomicfile"}},
	{dir: "cmd/mqcluster/connectors", uses: []string{"cmd/mqcluster/cli", "api", "connector/spec", "fsm", "auth", "mqtt/topics", "internal/fault", "internal/problems", "internal/textfile"}},
	{dir: "migrate", uses: []string{"connector/spec", "internal/atomicfile", "internal/fault", "config", "api", "migrate/mosquitto", "internal/textfile", "fsm", "auth", "tls", "mqtt/topics", "mqtt/tenancy"}},
	{dir: "cmd/mqcluster/importer", uses: []string{"cmd/mqcluster/cli", "migrate", "migrate/mosquitto", "config", "api", "tls"}},
	{dir: "cmd/mqcluster/dev", uses: []string{"cmd/mqcluster/cli", "config", "api", "internal/atomicfile", "internal/datadir", "internal/fault", "internal/textfile"}},
	{dir: "installer", uses: []string{"internal/floating", "alarm", "fsm", "node/lockout", "internal/escape", "config", "api", "fsm/backup", "tls", "internal/atomicfile", "internal/datadir", "internal/haproxy", "internal/poll", "internal/textfile", "ops/manifest", "ops/kinds"}},
	{dir: "cmd/mqcluster/hosts", uses: []string{"cmd/mqcluster/cli", "installer", "api"}},
	{dir: "cmd/mqcluster/devices", uses: []string{"cmd/mqcluster/cli", "api", "internal/fault", "internal/problems"}},
	{dir: "cmd/mqcluster/alarms", uses: []string{"alarm/prose", "cmd/mqcluster/cli", "api", "docs", "internal/fault"}},
	{dir: "cmd/mqcluster/tenant", uses: []string{"cmd/mqcluster/cli", "api", "auth/sheet"}},
	{dir: "cmd/mqcluster/declare", uses: []string{"cmd/mqcluster/cli", "api", "ops/manifest", "ops/kinds", "internal/fault"}},
	{dir: "cmd/mqcluster/history", uses: []string{"cmd/mqcluster/cli", "auth/sheet", "internal/escape", "config", "api", "fsm", "internal/fault"}},
	{dir: "cmd/mqcluster/mqttclient", uses: []string{"cmd/mqcluster/cli", "tls"}},
	{dir: "cmd/mqcluster/doctor", uses: []string{"alarm", "cmd/mqcluster/cli", "cmd/mqcluster/mqttclient", "config", "api", "internal/datadir", "internal/fault", "internal/textfile", "ops/manifest", "ops/kinds", "tls"}},
	{dir: "cmd", uses: append([]string{"alarm", "ops/s3store", "history", "node", "internal/wakeup", "internal/problems", "bootstrap", "config", "admin", "api", "tls", "fsm/backup", "cmd/mqcluster/benchmark", "cmd/mqcluster/demo", "fsm", "internal/fault", "internal/escape", "internal/textfile", "internal/atomicfile", "internal/datadir"}, commands...)},
	// The simulation plugs the parts together without what needs a machine.
	{dir: "test/sim", uses: append([]string{"cluster/raftlog", "broker", "cluster", "cluster/consensus", "history", "cluster/mesh", "history/receipts", "test"}, core...)},
	{dir: "test/routes", uses: []string{"cluster/gossip", "cluster/mesh", "internal/wakeup", "mqtt/session"}},
	{dir: "test/support/memnet"},
	{dir: "test/support/inprocess", uses: []string{"internal/floating", "cmd/mqcluster/app", "cmd/mqcluster/cli", "node", "config", "cluster/consensus", "cluster/raftlog", "internal/process", "internal/localcluster", "tls"}},
	{dir: "test/support/degrade", uses: []string{"test/support/memnet"}},
	{dir: "test/support/require"},
	{dir: "test/support/seed"},
	{dir: "test/support/virtualtime"},
	{dir: "test/support/testcert"},
	{dir: "test/support/openapi", uses: []string{"api"}},
	{dir: "test/helm", uses: []string{"test", "internal/seqcheck", "internal/poll"}},
	{dir: "test", uses: []string{"internal/floating", "test/support/inprocess", "internal/process", "internal/localcluster"}},
	{dir: "test/bench", uses: []string{"test", "loadgen/bench", "loadgen", "internal/haproxy", "internal/localcluster", "internal/poll", "internal/process", "internal/seqcheck", "tls"}},
	{dir: "deploy"},
}

// homes says which folders may import a library: those that wrap it. The longest
// path that fits a package counts. Tests may import any.
var homes = map[string][]string{
	"github.com/hashicorp/raft":               {"cluster/consensus", "cluster/raftlog", "fsm", "cluster/snapshot", "test/support/opstest", "test/support/inprocess"},
	"github.com/hashicorp/raft-boltdb":        {"cluster/consensus", "cluster/raftlog"},
	"github.com/minio/minio-go/v7":            {"ops/s3store", "test/support/s3test"},
	"filippo.io/age":                          {"fsm/backup"},
	"github.com/hashicorp/memberlist":         {"cluster/gossip"},
	"github.com/cockroachdb/pebble":           {"fsm", "cluster/snapshot", "history", "test/support/opstest", "test/harness"},
	"github.com/mochi-mqtt/server":            {}, // the server: docs/adr/0001
	"github.com/mochi-mqtt/server/v2/packets": {"broker", "mqtt/codec", "mqtt/client"},
	"github.com/coder/websocket":              {"broker/listener", "internal/dial"},
	"github.com/pires/go-proxyproto":          {"broker/listener", "admin", "cmd/mqcluster/demo"},
	"software.sslmate.com/src/go-pkcs12":      {"tls"},
	"github.com/spf13/cobra":                  {"cmd"},
	"github.com/xdg-go/scram":                 {"auth/mechanism", "cmd/mqcluster/mqttclient", "test/harness"},
	"github.com/golang-jwt/jwt/v5":            {"auth/mechanism"},
	"github.com/MicahParks/jwkset":            {"auth/mechanism"},
	"go.yaml.in/yaml":                         {"config", "connector/spec", "connector/mapping", "ops/manifest", "ops/access", "ops/connectors", "ops/kinds", "cmd/mqcluster/access", "migrate", "installer", "test/harness"},
	"github.com/jackc/pgx/v5":                 {"connector/postgres"},
	"github.com/go-ldap/ldap/v3":              {"login/backend", "test/harness"},
	"github.com/tidwall/gjson":                {"connector/mapping", "ops/explore", "ops"},
	"github.com/expr-lang/expr":               {"connector/mapping"},
	"golang.org/x/oauth2":                     {"connector/bearer", "login/openid"},
	"github.com/coreos/go-oidc/v3":            {"login/openid"},
	"github.com/twmb/franz-go":                {"connector/kafka"},
	"github.com/eclipse/paho.golang":          {"cmd/mqcluster/mqttclient", "cmd/mqcluster/doctor", "cmd/mqcluster/demo"},
	"github.com/eclipse/paho.mqtt.golang":     {},
	"github.com/anishathalye/porcupine":       {"test"},
	"github.com/santhosh-tekuri/jsonschema":   {},
	"github.com/google/go-cmp":                {},
	"github.com/rogpeppe/go-internal":         {},
	"go.uber.org/goleak":                      {},
	"pgregory.net/rapid":                      {"test/support/seed"},
}

// vague names say nothing of what a package does.
var vague = []string{"util", "utils", "types", "common", "helper", "helpers", "misc", "shared", "base"}

// A source is what one Go file imports.
type source struct {
	path    string // slash-separated, from the root
	dir     string
	test    bool
	imports []string
}

func TestImports(t *testing.T) {
	all := sources(t)
	if len(all) < 20 {
		t.Fatalf("only %d Go files were found below %s", len(all), root)
	}
	for _, s := range all {
		own := layerOf(s.dir)
		if own == nil {
			t.Errorf("%s: folder %s is in no layer: add it to layers in this test and say what it may import", s.path, s.dir)
			continue
		}
		for _, path := range s.imports {
			if reason := own.refuses(s, path); reason != "" {
				t.Errorf("%s imports %s: %s", s.path, path, reason)
			}
		}
	}
}

// TestLayersRefuse shows that the rules refuse what they are there for.
func TestLayersRefuse(t *testing.T) {
	for _, tt := range []struct {
		file, path string
		test       bool
		ok         bool
	}{
		{file: "mqtt/topics/trie.go", path: "sync/atomic", ok: true},
		{file: "mqtt/topics/trie.go", path: "golang.org/x/crypto/argon2"},
		{file: "mqtt/topics/trie.go", path: module + "/mqtt/session"},
		{file: "auth/hash.go", path: "golang.org/x/crypto/argon2", ok: true},
		{file: "auth/hash.go", path: "golang.org/x/cryptography"},
		{file: "auth/hash_test.go", path: "pgregory.net/rapid", test: true, ok: true},
		{file: "auth/hash.go", path: "pgregory.net/rapid"},
		{file: "broker/conn_drain_test.go", path: module + "/internal/poll", test: true, ok: true},
		{file: "broker/conn_drain.go", path: module + "/internal/poll"},
		{file: "fsm/apply.go", path: module + "/fsm/logpb", ok: true},
		{file: "fsm/apply.go", path: module + "/cluster/consensus"},
		{file: "broker/broker.go", path: module + "/mqtt/codec", ok: true},
		{file: "broker/broker.go", path: module + "/cluster/consensus"},
		{file: "broker/broker_test.go", path: module + "/cluster/consensus", test: true},
		{file: "api/client.go", path: module + "/api/connector", ok: true},
		{file: "api/client.go", path: module + "/admin"},
		{file: "api/client.go", path: "github.com/prometheus/client_golang/prometheus"},
		{file: "history/history.go", path: module + "/api", ok: true},
		{file: "history/history.go", path: module + "/admin"},
		{file: "cluster/mesh/mesh.go", path: module + "/tls"},
		{file: "cluster/mesh/mesh.go", path: module + "/node"},
		{file: "cluster/gossip/gossip.go", path: "github.com/hashicorp/memberlist", ok: true},
		{file: "node/node.go", path: "github.com/hashicorp/memberlist"},
		{file: "broker/conn_connect.go", path: "github.com/mochi-mqtt/server/v2/packets", ok: true},
		{file: "broker/conn_connect.go", path: "github.com/mochi-mqtt/server/v2"},
		{file: "node/node.go", path: module + "/cluster/gossip", ok: true},
		{file: "node/node.go", path: module + "/cmd/mqcluster"},
		{file: "broker/listener/websocket.go", path: "github.com/coder/websocket", ok: true},
		{file: "broker/conn_serve.go", path: "github.com/coder/websocket"},
		{file: "test/e2e/queue_test.go", path: module + "/test/support/transcript", test: true, ok: true},
		{file: "test/e2e/queue_test.go", path: module + "/mqtt/session", test: true},
		{file: "cmd/mqcluster/benchmark/command.go", path: module + "/mqtt/codec"},
		{file: "cmd/mqcluster/app/wire.go", path: module + "/node", ok: true},
		{file: "cmd/mqcluster/app/wire.go", path: module + "/test/support/transcript"},
	} {
		s := source{path: tt.file, dir: filepath.Dir(tt.file), test: tt.test}
		reason := layerOf(s.dir).refuses(s, tt.path)
		if (reason == "") != tt.ok {
			t.Errorf("%s imports %s: %q, want ok %v", tt.file, tt.path, reason, tt.ok)
		}
	}
}

func TestPackageNames(t *testing.T) {
	for _, s := range sources(t) {
		if name := filepath.Base(s.dir); slices.Contains(vague, name) {
			t.Errorf("%s: a package called %s says nothing of what it does", s.path, name)
		}
	}
}

// refuses tells why a file of the layer may not import path, or "".
func (l *layer) refuses(s source, path string) string {
	if dir, ours := strings.CutPrefix(path, module+"/"); ours {
		if slices.Contains(everywhere, dir) && (!l.pure || l.dir == "auth") {
			return ""
		}
		if dir == "test/support/quantities" && s.test {
			return "" // Several layers compare their parsers with the released ones.
		}
		if dir == "api" && slices.ContainsFunc(wholeNodes, func(d string) bool { return below(s.dir, d) }) {
			return "" // It has no server code, and the tests of tenants must call every operation in its table.
		}
		if slices.Contains(forAllTests, dir) && (s.test || below(s.dir, "test")) {
			return ""
		}
		to := layerOf(dir)
		if to == l || to != nil && slices.ContainsFunc(l.uses, func(u string) bool { return below(dir, u) && below(u, to.dir) }) {
			return ""
		}
		return "imports point down only; where " + l.dir + " needs a neighbour it declares an interface and node plugs it in"
	}
	first, _, _ := strings.Cut(path, "/")
	if s.test || !strings.Contains(first, ".") {
		return ""
	}
	if l.pure && !slices.ContainsFunc(l.also, func(a string) bool { return below(path, a) }) {
		return l.dir + " is pure: it imports the standard library only"
	}
	library := ""
	for l := range homes {
		if below(path, l) && len(l) > len(library) {
			library = l
		}
	}
	dirs, known := homes[library]
	switch {
	case !known, slices.ContainsFunc(dirs, func(d string) bool { return below(s.dir, d) }):
		return ""
	case len(dirs) == 0:
		return "it is for tests only"
	}
	return "only " + strings.Join(dirs, " and ") + " may use it"
}

// layerOf returns the innermost layer that contains dir, or nil.
func layerOf(dir string) (found *layer) {
	for i := range layers {
		if l := &layers[i]; below(dir, l.dir) && (found == nil || len(l.dir) > len(found.dir)) {
			found = l
		}
	}
	return found
}

// below tells whether path is dir or in it.
func below(path, dir string) bool {
	rest, found := strings.CutPrefix(path, dir)
	return found && (rest == "" || rest[0] == '/')
}

// sources reads the imports of every Go file of the main module, whatever its
// build constraints.
func sources(t *testing.T) []source {
	t.Helper()
	var all []source
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			return skipDir(path, d)
		}
		if !strings.HasSuffix(path, ".go") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		s := source{path: filepath.ToSlash(rel), test: strings.HasSuffix(path, "_test.go")}
		s.dir = filepath.ToSlash(filepath.Dir(rel))
		for _, i := range file.Imports {
			name, err := strconv.Unquote(i.Path.Value)
			if err != nil {
				return err
			}
			s.imports = append(s.imports, name)
		}
		all = append(all, s)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// skipDir leaves out what the Go tool leaves out: hidden folders, testdata and
// other modules.
func skipDir(path string, d fs.DirEntry) error {
	name := d.Name()
	if path == root {
		return nil
	}
	if strings.HasPrefix(name, ".") || strings.HasPrefix(name, "_") || name == "testdata" || name == "vendor" {
		return fs.SkipDir
	}
	if _, err := os.Stat(filepath.Join(path, "go.mod")); err == nil {
		return fs.SkipDir
	}
	return nil
}
