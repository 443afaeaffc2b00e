//go:build linux

package e2e

import (
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestRequestIsWithdrawnFromADeadLink(t *testing.T) {
	t.Parallel()
	if !inOwnNetwork(t) {
		return
	}
	c := NewCluster(t, Options{Nodes: 1, Flags: cheap})
	n := c.Nodes[0]
	rule := func(args string) { c.succeeds(shell(t, patience, "ip", strings.Fields("rule "+args)...)) }
	rule("add pref 100 lookup local") // The rule for the loopback addresses would otherwise come first.
	rule("del pref 0")
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}}
	conn, err := dialer.DialContext(t.Context(), "tcp", n.Plain)
	c.must(err)
	defer conn.Close()
	gate := &Client{Client: rawmqtt.New(conn, 5), t: t}
	options := clean("gate")
	options.KeepAlive, options.Username, options.Password = 0, new(user), new(password)
	c.succeeds(gate.Connect(options))
	gate.Sub(rawmqtt.Sub("gate/command", 1))
	c.must(gate.Ping()) // The node then has no data left to repeat.

	rule("add pref 10 to 127.0.0.9 blackhole")
	n.refusesCLI([]string{"request", "gate/command", "open", "--reply-topic", "gate/reply", "--wait", "5s"}, "no reply", "may still arrive")
	n.awaitDisconnected("", "gate")
	rule("del pref 10")
	_ = gate.Send([]byte{0xC0, 0}) // This PINGREQ makes the node's kernel answer at once.
	if p, err := gate.Read(patience); err == nil || errors.Is(err, rawmqtt.ErrTimeout) {
		t.Errorf("after the outage the gate got %v, %v; want a reset", p, err)
	}
}
