//go:build linux

package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

const mountedACL = `user root
topic #
user ann
topic site/a/rw/#
topic deny site/+/+/secret
topic read +/+/ro
topic outside
topic site/a/$aws/#
pattern site/a/at/%u/%c
`

var mountedTopics = []string{"rw/x", "rw/secret", "ro", "outside", "$aws/x", "$aws/secret", "at/ann/c1", "at/ann/c2", "site/a/rw/x"}

// TestImportMountPoint compares a client of an imported tenant with the same client under Mosquitto's mount point.
func TestImportMountPoint(t *testing.T) {
	t.Parallel()
	harness.Need(t, "mosquitto", "mosquitto_passwd")
	check := func(_ any, err error) {
		t.Helper()
		setup.Must(t, err)
	}
	m, mounted := &realMosquitto{t: t, dir: t.TempDir(), address: harness.FreeAddress(t)}, harness.FreeAddress(t)
	listener := func(address, user string) string {
		host, port, _ := strings.Cut(address, ":")
		file := filepath.Join(m.dir, user)
		m.write(file, user+":x\n")
		check(exec.CommandContext(t.Context(), "mosquitto_passwd", "-U", file).Output())
		return fmt.Sprintf("listener %s %s\npassword_file %s\nacl_file %s/acl\n", port, host, file, m.dir)
	}
	conf := filepath.Join(m.dir, "m.conf")
	m.write(filepath.Join(m.dir, "acl"), mountedACL)
	m.write(conf, "per_listener_settings true\nuser root\npersistence true\npersistence_location "+m.dir+"/\n"+
		listener(mounted, "ann")+"mount_point site/a/\n"+listener(m.address, "root"))
	connect := func(address string) *rawmqtt.Client {
		c, _, err := dialAs(address, "ann", "x", rawmqtt.Connect{
			Version: 5, ClientID: "c1", KeepAlive: 60, Properties: []rawmqtt.Property{rawmqtt.Int(rawmqtt.SessionExpiry, 3600)},
		})
		check(c, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	m.start()
	c := connect(mounted)
	check(c.PublishAcked(rawmqtt.Publish{
		Topic: "rw/ask", QoS: 1, ID: 1, Retain: true, Payload: []byte("?"), Properties: []rawmqtt.Property{rawmqtt.Text(rawmqtt.ResponseTopic, "rw/reply")},
	}))
	check(c.Subscribe(2, rawmqtt.Sub("rw/x", 1), rawmqtt.Sub("$aws/#", 1)))
	check(nil, c.Disconnect(0))
	for _, topic := range mountedTopics {
		m.retain([]string{"site/a/" + topic})
	}
	m.stop()

	n := harness.NewUntouched(t, 1, func(n *harness.Node) []string {
		return []string{"--listener", "tcp,allow_plaintext=true,tenant=site-a,address=" + n.Plain}
	}).Nodes[0]
	for _, want := range []string{
		"2 users, 6 subjects with rules, 10 retained messages, 1 sessions with 2 messages",
		"0 users, 0 subjects with rules, 0 retained messages, 0 sessions with 0 messages",
	} {
		out := n.CLI("import", "mosquitto", "--config", conf)
		harness.Says(t, out, want, " 0 not supported.")
		if strings.Contains(out, "gets no quotas") && strings.Contains(out, "the tenant exists") {
			t.Errorf("the report calls the tenant both new and existing:\n%s", out)
		}
	}
	// observe returns the client's publish permissions, and its queued, live and retained messages.
	observe := func(address, prefix string) (seen []string) {
		c := connect(address)
		for i, topic := range mountedTopics {
			ack, err := c.PublishAcked(rawmqtt.Publish{Topic: topic, QoS: 1, ID: uint16(i + 1), Payload: []byte("live")})
			check(ack, err)
			seen = append(seen, fmt.Sprint("writes ", topic, " ", ack.Reason < 0x80))
		}
		for _, topic := range append(slices.Clone(mountedTopics), "rw/ask") {
			check(c.Subscribe(100, rawmqtt.Sub(topic, 1)))
		}
		check(c.PublishAcked(rawmqtt.Publish{Topic: "rw/ask", QoS: 1, ID: 101, Payload: []byte("end")}))
		for {
			p, err := message(c)
			if check(p, err); string(p.Payload) == "end" {
				slices.Sort(seen)
				return seen
			}
			response, _ := rawmqtt.Find(p.Properties, rawmqtt.ResponseTopic)
			seen = append(seen, fmt.Sprintf("reads %s %s %v %s", strings.TrimPrefix(p.Topic, prefix), p.Payload, p.Retain, response.Text))
		}
	}
	m.start()
	defer m.stop()
	want := observe(mounted, "site/a/") // Mosquitto 2.0.11 does not remove the mount point from deliveries.
	if diff := cmp.Diff(want, observe(n.Plain, "")); diff != "" || len(want) != len(mountedTopics)+9 {
		t.Errorf("(-mosquitto +mqcluster)\n%s\n%q", diff, want)
	}
}
