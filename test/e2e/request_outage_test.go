//go:build linux

package e2e

import (
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestRequestIsWithdrawnFromADeadLink(t *testing.T) {
	t.Parallel()
	if !inOwnNetwork(t) {
		return
	}
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
	n := c.Nodes[0]
	rule := func(args string) {
		c.Succeeds(harness.Shell(t, harness.Patience, "ip", strings.Fields("rule "+args)...))
	}
	rule("add pref 100 lookup local") // The rule for the loopback addresses would otherwise come first.
	rule("del pref 0")
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}}
	conn, err := dialer.DialContext(t.Context(), "tcp", n.Plain)
	c.Must(err)
	defer conn.Close()
	gate := &harness.Client{Client: rawmqtt.New(conn, 5), T: t}
	options := harness.Clean("gate")
	options.KeepAlive, options.Username, options.Password = 0, new(harness.User), new(harness.Password)
	c.Succeeds(gate.Connect(options))
	gate.Sub(rawmqtt.Sub("gate/command", 1))
	c.Must(gate.Ping()) // The node then has no data left to repeat.

	rule("add pref 10 to 127.0.0.9 blackhole")
	n.RefusesCLI([]string{"request", "gate/command", "open", "--reply-topic", "gate/reply", "--wait", "5s"}, "no reply", "may still arrive")
	n.AwaitDisconnected("", "gate")
	rule("del pref 10")
	_ = gate.Send([]byte{0xC0, 0}) // This PINGREQ makes the node's kernel answer at once.
	if p, err := gate.Read(harness.Patience); err == nil || errors.Is(err, rawmqtt.ErrTimeout) {
		t.Errorf("after the outage the gate got %v, %v; want a reset", p, err)
	}
}
