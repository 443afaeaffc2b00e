//go:build linux

package e2e

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

func newImportTarget(t *testing.T) *harness.Node {
	t.Helper()
	return harness.NewUntouched(t, 1, func(n *harness.Node) []string {
		return []string{"--listener", "tcp,allow_plaintext=true,address=" + n.Plain, "--auth.argon2_memory", "1MiB", "--auth.argon2_time", "1"}
	}).Nodes[0]
}

// configure writes a configuration with more lines, and returns its path.
func (m *realMosquitto) configure(more string) string {
	conf := filepath.Join(m.dir, "m.conf")
	m.write(conf, "user root\n"+listenerLine(m.address)+more)
	return conf
}

// sharedRights returns the topics that reach ann through shared subscriptions, and whether she may
// publish to recipes/a.
func sharedRights(t *testing.T, address string) (got []string) {
	t.Helper()
	ann, root := harness.Login{Address: address, TLS: nil, User: "ann", Pass: "x"}.Must(t, harness.Clean("ann")), harness.Login{Address: address, TLS: nil, User: "root", Pass: "x"}.Must(t, harness.Clean("root"))
	topics := []string{"jobs/1", "secret/1", "meters/1", "meters/end"}
	for _, filter := range []string{"jobs/+", "secret/+", "meters/+"} {
		_, err := ann.Subscribe(ann.Next(), rawmqtt.Sub("$share/pool/"+filter, 1))
		setup.Must(t, err)
	}
	for _, topic := range topics {
		root.Pub(topic, 1, false, "v")
	}
	for len(got) == 0 || got[len(got)-1] != "meters/end" {
		got = append(got, ann.Messages(1, harness.Patience)[0].Topic)
	}
	ack, err := ann.PublishAcked(rawmqtt.Publish{Topic: "recipes/a", QoS: 1, ID: ann.Next()})
	setup.Must(t, err)
	return append(got, fmt.Sprint("publishes ", ack.Reason < 0x80))
}

// TestImportSharedRules: rules with $share mean what they mean in the real Mosquitto.
func TestImportSharedRules(t *testing.T) {
	t.Parallel()
	harness.Need(t, "mosquitto", "mosquitto_passwd")
	for name, conf := range map[string]func(t *testing.T, m *realMosquitto) string{
		"an ACL file": func(t *testing.T, m *realMosquitto) string {
			m.write(m.dir+"/acl", "user root\ntopic #\nuser ann\ntopic read $share/pool/jobs/+\ntopic deny $share/#\ntopic read $share/+/secret/#\n"+
				"topic read meters/+\ntopic deny recipes/#\npattern readwrite recipes/#\n")
			return "password_file " + m.passwords(t) + "\nacl_file " + m.dir + "/acl\n"
		},
		"dynamic security": func(t *testing.T, m *realMosquitto) string {
			m.write(m.dir+"/dynsec.json", strings.Replace(m.dynsec(t), rightsRole(), `[
				{"acltype": "subscribeLiteral", "topic": "$share/pool/meters/+", "allow": true},
				{"acltype": "subscribePattern", "topic": "$share/+/secret/#", "priority": 2, "allow": false},
				{"acltype": "subscribePattern", "topic": "$share/pool/secret/#", "priority": 1, "allow": true},
				{"acltype": "publishClientReceive", "topic": "$share/#", "priority": 2, "allow": false},
				{"acltype": "publishClientReceive", "topic": "#", "priority": 1, "allow": true},
				{"acltype": "publishClientSend", "topic": "recipes/#", "priority": 2, "allow": false},
				{"acltype": "publishClientSend", "topic": "#", "priority": 1, "allow": true}]`, 1))
			return "plugin " + dynsecModule(t) + "\nplugin_opt_config_file " + m.dir + "/dynsec.json\n"
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, n := &realMosquitto{t: t, dir: t.TempDir(), address: harness.FreeAddress(t)}, newImportTarget(t)
			file := m.configure(conf(t, m))
			m.start()
			defer m.stop()
			n.CLI("import", "mosquitto", "--config", file)
			for broker, address := range map[string]string{"mosquitto": m.address, "mqcluster": n.Plain} {
				if diff := cmp.Diff([]string{"meters/1", "meters/end", "publishes false"}, sharedRights(t, address)); diff != "" {
					t.Errorf("%s: %s", broker, diff)
				}
			}
		})
	}
}

// TestImportDryRunForetells compares both reports for generated files that the real Mosquitto has
// loaded, and for the database that it has written.
func TestImportDryRunForetells(t *testing.T) {
	t.Parallel()
	harness.Need(t, "mosquitto", "mosquitto_passwd")
	n, deep, failures := newImportTarget(t), strings.Repeat("a/", 150)+"a", 0
	for seed := range uint64(8) {
		random := rand.New(rand.NewPCG(seed, 0))
		pick := func(from ...string) string { return from[random.IntN(len(from))] }
		m := &realMosquitto{t: t, dir: t.TempDir(), address: harness.FreeAddress(t)}
		acl := "pattern readwrite #\n"
		for i := range 3 {
			acl += fmt.Sprintf("user %s%d-%d\n", pick("u", "u", "u", "u", "u", "u", "u", strings.Repeat("n", 300)), seed, i)
			for range 2 {
				acl += fmt.Sprintln("topic", pick("read", "write", "deny"), pick("a/#", "b", "$share/g/a", "$share/#", "$share/+/a/#", "c/+", "a/%u", deep))
			}
		}
		m.write(m.dir+"/acl", acl)
		conf := m.configure("allow_anonymous true\npersistence true\npersistence_location " + m.dir + "/\nacl_file " + m.dir + "/acl\n")
		m.start()
		c := harness.Login{Address: m.address}.Must(t, harness.Persistent(fmt.Sprint("c", seed), 3600))
		c.Sub(rawmqtt.Sub(pick("b", "b/"+deep), 1))
		c.Pub(pick(fmt.Sprint("r/", seed), deep), 1, true, "v")
		m.stop()

		dry, dryErr := n.TryCLI("", "import", "mosquitto", "--config", conf, "--dry-run")
		imported, err := n.TryCLI("", "import", "mosquitto", "--config", conf)
		dry, _, _ = strings.Cut(dry, "Nothing was changed.")
		imported, _, _ = strings.Cut(imported, "Imported: ")
		if diff := cmp.Diff(dry+fmt.Sprint(dryErr), imported+fmt.Sprint(err)); diff != "" || dry == "" || strings.Contains(dry, "also rejects") {
			t.Fatalf("seed %d: (-dry run +import)\n%s\n%s", seed, diff, dry)
		}
		if err != nil {
			failures++
		}
	}
	if failures == 0 || failures == 8 {
		t.Errorf("%d of 8 imports failed, want some of each kind", failures)
	}
}

// TestImportKeptRulesDoNotWiden: the cluster has other rules for ann, so her deny rule is not imported.
func TestImportKeptRulesDoNotWiden(t *testing.T) {
	t.Parallel()
	harness.Need(t, "mosquitto_passwd")
	m, n := &realMosquitto{t: t, dir: t.TempDir(), address: harness.FreeAddress(t)}, newImportTarget(t)
	m.write(m.dir+"/acl", "user ann\ntopic deny recipes/#\npattern readwrite recipes/#\n")
	conf := m.configure("password_file " + m.passwords(t) + "\nacl_file " + m.dir + "/acl\n")
	n.CLI("acl", "set", "user:ann", "allow publish a")
	out, err := n.TryCLI("", "import", "mosquitto", "--config", conf)
	harness.Says(t, fmt.Sprint(err), "exit status 1", "*, user:ann")
	harness.Says(t, out, "mqcluster acl set 'user:ann' --clear")
	if rules := n.CLI("acl", "get", "*"); strings.Contains(rules, "recipes") {
		t.Errorf("* has %s", rules)
	}
	harness.Login{Address: n.Plain, TLS: nil, User: "ann", Pass: "x"}.Hears(t, harness.BadLogin)

	n.CLI("acl", "set", "user:ann", "--clear")
	n.CLI("import", "mosquitto", "--config", conf)
	harness.Says(t, n.CLI("acl", "get"), "deny publish recipes/#", "allow publish recipes/#")
	harness.Login{Address: n.Plain, TLS: nil, User: "ann", Pass: "x"}.Must(t, harness.Clean("ann"))
}
