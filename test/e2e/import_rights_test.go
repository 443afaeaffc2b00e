//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// rightsUsers come with these client ids; each has the password "x", but the one without a
// name.
var rightsUsers = []struct{ user, client string }{
	{"ann", "c1"}, {"ann", "site/7"}, {"bob", "c2"}, {"bob", "ann"}, {"dev/7", "c3"}, {"dev/7", "site/8/a"},
	{"dev", "7"}, {"x+", "c4"}, {"", "c5"}, {"", "site/9"}, {"eve", "c6"}, {"carl", "c7"}, {"carl", "dev/7"},
}

var rightsTopics = []string{
	"a", "a/b", "a/b/c", "a/secret", "b/1", "b/2", "own/ann/x", "own/bob/x", "own/dev/7/x", "own/dev/7", "own/dev/x", "own/x/y",
	"at/c1/in", "at/c2/in", "at/site/7/in", "at/site/8/a/in", "at/ann/in", "at/7/in", "at/dev/7/in", "at/c5/in",
	"both/ann/c1", "both/dev/7/c3", "news", "locked/ann", "locked/dev/7", "else/where", "$aws/things/c1", "$aws/things/c2",
}

// rightsFilters are only subscribed to.
var rightsFilters = []string{"#", "+/b", "a/#", "a/+", "at/c1/#", "at/+/in", "$SYS/#", "$SYS/broker/version", "+/broker/version", "$aws/#"}

const rightsACL = `# As people write them.
topic read news
topic readwrite a/+
 topic  deny a/secret

user root
topic readwrite #
topic readwrite $aws/#
user ann
topic read a/#
topic deny a/secret
topic write b/1
user bob
topic b/+
topic read $SYS/#
user dev/7
topic readwrite else/#
user x+
topic read news
user eve
topic deny #
pattern readwrite own/%u/#
pattern read own/%u
pattern write at/%c/in
pattern read at/%c/#
pattern readwrite both/%u/%c
pattern deny locked/%u
pattern read locked/#
pattern read news
pattern readwrite $aws/things/%c
`

// rightsRole has what dynamic security knows of 2.0.
func rightsRole() string {
	type acl struct {
		Type     string `json:"acltype"`
		Topic    string `json:"topic"`
		Priority int    `json:"priority"`
		Allow    bool   `json:"allow"`
	}
	text, _ := json.Marshal([]acl{
		{"publishClientSend", "a/secret", 9, false}, {"publishClientSend", "a/#", 1, true}, {"publishClientSend", "own/+/x", 1, true},
		{"publishClientReceive", "b/2", 5, false}, {"publishClientReceive", "b/+", 2, true}, {"publishClientReceive", "at/#", 2, true},
		{"subscribeLiteral", "news", 0, false}, {"subscribeLiteral", "a/b", 0, true}, {"subscribePattern", "at/c1/#", 7, false},
		{"subscribePattern", "#", 0, true}, {"unsubscribePattern", "#", 0, true},
	})
	return string(text)
}

// TestImportRights: on the same files every client may do what it may at Debian's
// mosquitto, in a cluster that was just made.
func TestImportRights(t *testing.T) {
	t.Parallel()
	harness.Need(t, "mosquitto", "mosquitto_passwd")
	for _, tt := range []struct {
		name string
		conf func(m *realMosquitto) string
	}{
		{"an ACL file", func(m *realMosquitto) string {
			m.write(filepath.Join(m.dir, "acl"), rightsACL)
			return "allow_anonymous true # for now\npassword_file " + m.passwords(t) + "\nacl_file " + m.dir + "/acl\n"
		}},
		{"dynamic security", func(m *realMosquitto) string {
			m.write(filepath.Join(m.dir, "dynsec.json"), m.dynsec(t))
			return "allow_anonymous true\nplugin " + dynsecModule(t) + "\nplugin_opt_config_file " + m.dir + "/dynsec.json\n"
		}},
		{"no rules", func(m *realMosquitto) string {
			return "   allow_anonymous   true\npassword_file " + m.passwords(t) + "\n"
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := &realMosquitto{t: t, dir: t.TempDir(), address: harness.FreeAddress(t)}
			host, port, _ := strings.Cut(m.address, ":")
			conf := filepath.Join(m.dir, "m.conf")
			m.write(conf, fmt.Sprintf("listener %s %s # all\n%spersistence true\npersistence_location %s/\nuser root\n", port, host, tt.conf(m), m.dir))
			m.start()
			m.retain(rightsTopics)
			want := rightsAt(t, m.address)
			m.stop()
			c := harness.NewUntouched(t, 1, func(n *harness.Node) []string {
				return []string{"--listener", "tcp,allow_plaintext=true,allow_anonymous=true,address=" + n.Plain, "--auth.argon2_memory", "1MiB", "--auth.argon2_time", "1"}
			})
			out := c.Nodes[0].CLI("import", "mosquitto", "--config", conf)
			got := rightsAt(t, c.Nodes[0].Plain)
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("(-mosquitto +mqcluster)\n%s\n%.6000s", diff, out)
			}
			counts := map[string]int{}
			for _, line := range got {
				for _, right := range []string{"subscribes true", "reads true", "writes true", "false"} {
					counts[right] += strings.Count(line, right)
				}
			}
			t.Logf("%d pairs: %v", len(got), counts)
			if len(got) < 300 || counts["reads true"] < 20 || counts["writes true"] < 20 {
				t.Error("too little was compared")
			}
		})
	}
}

// rightsAt returns for each client and topic what is allowed: to subscribe, to get a
// message that is retained, and to publish.
func rightsAt(t *testing.T, address string) map[string]string {
	t.Helper()
	out := map[string]string{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, u := range rightsUsers {
		wg.Go(func() {
			text, err := probeRights(address, u.user, "x", u.client, rightsTopics)
			if err == nil {
				var more string
				more, err = probeFilters(address, u.user, u.client)
				text += more
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				t.Errorf("%s as %s: %v", u.user, u.client, err)
			}
			for line := range strings.Lines(text) {
				topic, rights, _ := strings.Cut(line, ": ")
				out[u.user+" as "+u.client+" on "+topic] = rights
			}
		})
	}
	wg.Wait()
	return out
}

func probeFilters(address, user, id string) (string, error) {
	c, _, err := dialAs(address, user, "x", rawmqtt.Connect{Version: 5, ClientID: id, CleanStart: true, KeepAlive: 60})
	if err != nil {
		return "", err
	}
	defer c.Close()
	var subs []rawmqtt.Subscription
	for _, filter := range rightsFilters {
		subs = append(subs, rawmqtt.Sub(filter, 0))
	}
	ack, err := c.Subscribe(1, subs...)
	if err != nil {
		return "", err
	}
	var b strings.Builder
	for i, filter := range rightsFilters {
		fmt.Fprintf(&b, "%s: subscribes %v\n", filter, ack.Reasons[i] < 0x80)
	}
	return b.String(), nil
}

// retain has root publish a retained message to every topic.
func (m *realMosquitto) retain(topics []string) {
	m.t.Helper()
	c, _, err := dialAs(m.address, "root", "x", rawmqtt.Connect{Version: 5, ClientID: "root", CleanStart: true, KeepAlive: 60})
	setup.Must(m.t, err)
	defer c.Close()
	for i, topic := range topics {
		if p, err := c.PublishAcked(rawmqtt.Publish{Topic: topic, QoS: 1, ID: uint16(i + 1), Retain: true, Payload: []byte("kept")}); err != nil || p.Reason >= 0x80 {
			m.t.Fatal(topic, p, err)
		}
	}
}

// passwords makes the file of all users.
func (m *realMosquitto) passwords(t *testing.T) string {
	t.Helper()
	file := filepath.Join(m.dir, "passwd")
	var b strings.Builder
	seen := map[string]bool{"": true}
	for _, u := range append(rightsUsers, struct{ user, client string }{"root", ""}) {
		if !seen[u.user] {
			b.WriteString(u.user + ":x\n")
		}
		seen[u.user] = true
	}
	m.write(file, b.String())
	if out, err := exec.CommandContext(t.Context(), "mosquitto_passwd", "-U", file).CombinedOutput(); err != nil {
		t.Fatalf("mosquitto_passwd: %v: %s", err, out)
	}
	return file
}

// dynsec makes the plugin's file with the same users.
func (m *realMosquitto) dynsec(t *testing.T) string {
	t.Helper()
	hashed := harness.FileContent(t, m.passwords(t))
	var clients []string
	for line := range strings.Lines(string(hashed)) {
		name, hash, _ := strings.Cut(strings.TrimSpace(line), ":")
		parts := strings.Split(hash, "$")
		roles := `{"rolename": "r"}`
		if name == "root" {
			roles = `{"rolename": "all"}`
		}
		clients = append(clients, fmt.Sprintf(`{"username": %q, "iterations": %s, "salt": %q, "password": %q, "roles": [%s]}`, name, parts[2], parts[3], parts[4], roles))
	}
	return `{"defaultACLAccess": {"publishClientSend": false, "publishClientReceive": false, "subscribe": false, "unsubscribe": true},
		"clients": [` + strings.Join(clients, ", ") + `],
		"groups": [{"groupname": "nobody", "roles": [{"rolename": "r"}]}], "anonymousGroup": "nobody",
		"roles": [{"rolename": "r", "acls": ` + rightsRole() + `}, {"rolename": "all", "acls": [{"acltype": "publishClientSend", "topic": "#", "allow": true},
			{"acltype": "publishClientSend", "topic": "$aws/#", "allow": true}]}]}`
}

func dynsecModule(t *testing.T) string {
	t.Helper()
	files, _ := filepath.Glob("/usr/lib/*/mosquitto_dynamic_security.so")
	if len(files) == 0 {
		t.Skip("this mosquitto has no dynamic security")
	}
	return files[0]
}
