//go:build linux

package messaging

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestSparkplugCertificates: who may read, write and delete the copies of births, and what the limit and the
// setting do to them.
func TestSparkplugCertificates(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const prefix, open, secret = "$sparkplug/certificates/", "spBv1.0/open/NBIRTH/n", "spBv1.0/a-secret/NBIRTH/n"
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		n.CLI("acl", "set", "user:"+harness.User, "allow both $sparkplug/#", "deny subscribe spBv1.0/a-secret/#")
		edge, live := n.Connect(harness.Clean("edge")), n.Connect(harness.Clean("live"))
		live.Sub(rawmqtt.Sub("$sparkplug/#", 1))
		// The messages that must not arrive are sent first, and their topic also sorts first.
		wantNext := func(c *harness.Client, topic, payload string) {
			t.Helper()
			if m := c.Messages(1, harness.Patience)[0]; m.Topic != topic || string(m.Payload) != payload {
				t.Fatalf("got %v, want %q on %s", m, payload, topic)
			}
		}
		edge.Pub(open, 1, false, "not copied")
		edge.Pub(prefix+secret, 1, false, "ordinary")
		wantNext(live, prefix+secret, "ordinary")

		n.CLI("setting", "set", "sparkplug.aware", "on")
		if ack, err := edge.PublishAcked(rawmqtt.Publish{Topic: prefix + secret, QoS: 1, ID: 99, Payload: []byte("x")}); err != nil || ack.Reason != 0x87 {
			t.Errorf("a client publishes a certificate: %v %v", ack, err)
		}
		if out, err := n.TryCLI("", "retained", "set", prefix+open, "x"); !strings.Contains(fmt.Sprint(out, err), "sparkplug.aware") {
			t.Errorf("an operator publishes a certificate: %s %v", out, err)
		}
		withWill := harness.Clean("will")
		withWill.Will = &rawmqtt.Will{Topic: prefix + open, Payload: []byte("x")}
		if _, ack, err := n.TryConnect(withWill); err != nil || ack.Reason != 0x87 {
			t.Errorf("a will is a certificate: %v %v", ack, err)
		}

		edge.Pub(secret, 0, false, "hidden")
		edge.Pub(open, 0, false, "born")
		wantNext(live, prefix+open, "born")
		late := n.Connect(harness.Clean("late"))
		late.Sub(rawmqtt.Sub(prefix+"spBv1.0/+/NBIRTH/+", 1))
		wantNext(late, prefix+open, "born")

		// Only flushed messages count towards the limit, and a restart flushes them.
		n.CLI("setting", "set", "retained.max_bytes", "1")
		n.Stop()
		n.Restart()
		edge, live = n.Connect(harness.Clean("edge")), n.Connect(harness.Clean("live"))
		var tries uint16
		harness.Await(t, harness.Patience, func() bool {
			tries++
			ack, err := edge.PublishAcked(rawmqtt.Publish{Topic: fmt.Sprint("new/", tries), QoS: 1, ID: tries, Retain: true, Payload: []byte("x")})
			return err == nil && ack.Reason == 0x97
		}, func() string { return "retained messages do not reach their limit" })
		const another = "spBv1.0/open/DBIRTH/n/d"
		edge.Pub(another, 1, false, "despite the limit")
		live.Sub(rawmqtt.Sub(prefix+another, 1))
		wantNext(live, prefix+another, "despite the limit")

		wantStored := func(want ...bool) {
			t.Helper()
			list := n.CLI("retained", "list", "$sparkplug/#")
			if strings.Contains(list, open) != want[0] || strings.Contains(list, secret) != want[1] {
				t.Errorf("want %v for %s and %s in\n%s", want, open, secret, list)
			}
		}
		wantStored(true, true)
		n.CLI("retained", "clear", prefix+"spBv1.0/open/#")
		wantStored(false, true)
		n.CLI("setting", "set", "sparkplug.aware", "off")
		wantStored(false, false)
	})
}
