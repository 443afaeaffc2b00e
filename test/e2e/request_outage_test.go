//go:build linux

package e2e

import (
	"errors"
	"net"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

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

// setLinkDown makes the socket of conn drop all packets, or accept them again.
func setLinkDown(c *harness.Cluster, conn net.Conn, down bool) {
	raw, err := conn.(*net.TCPConn).SyscallConn()
	c.Must(err)
	c.Must(raw.Control(func(fd uintptr) {
		if down {
			dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
			c.Must(unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll))
		} else {
			c.Must(unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0))
		}
	}))
}

// serveBridge plays the remote broker of a bridge on one connection, and passes on the payloads that it gets.
func serveBridge(conn net.Conn, payloads chan<- string) {
	remote := rawmqtt.New(conn, 5)
	for p, err := remote.Read(harness.Patience); err == nil; p, err = remote.Read(harness.Patience) {
		switch p.Type { // A failed write also fails the next read.
		case rawmqtt.CONNECT:
			_ = remote.Send(rawmqtt.ConnackPacket(5, false, 0))
		case rawmqtt.PINGREQ:
			_ = remote.Send(rawmqtt.Frame(rawmqtt.PINGRESP<<4, nil))
		case rawmqtt.PUBREL:
			_ = remote.Send(rawmqtt.AckPacket(5, rawmqtt.PUBCOMP, p.ID, 0))
		case rawmqtt.PUBLISH:
			payloads <- string(p.Payload)
			_ = remote.Send(rawmqtt.AckPacket(5, rawmqtt.PUBACK+p.QoS-1, p.ID, 0))
		}
	}
}

func TestRequestIsWithdrawnFromABridge(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
	n, conns, payloads := c.Nodes[0], make(chan net.Conn, 100), make(chan string, 100)
	address := harness.BridgeServer(t, func(conn net.Conn) { conns <- conn; serveBridge(conn, payloads) })
	c.SetConnector("site", "mqtt: {address: 'tcp://%s', topics: ['gate/command out 2']}", address)
	request := func(payload string) {
		n.RefusesCLI([]string{"request", "gate/command", payload, "--reply-topic", "gate/reply", "--wait", "1s"}, "no reply")
	}
	request("in time")
	c.AwaitDrained("site")
	var link net.Conn
	for len(conns) > 0 {
		link = <-conns
	}

	setLinkDown(c, link, true)
	publisher := n.Connect(harness.Clean("publisher"))
	publisher.Pub("gate/command", 2, false, "before")
	request("late")
	publisher.Pub("gate/command", 1, false, "after")
	harness.Await(t, harness.Patience, func() bool { return len(conns) > 0 }, func() string { return "the bridge has kept its connection" })
	setLinkDown(c, link, false)
	c.AwaitDrained("site")
	_, _ = link.Write(rawmqtt.Frame(rawmqtt.PINGRESP<<4, nil)) // The node's kernel answers it at once.
	harness.Await(t, harness.Patience, func() bool { _, err := link.Write(nil); return err != nil }, func() string { return "the old link was not reset" })
	var got []string
	for len(payloads) > 0 {
		got = append(got, <-payloads)
	}
	if strings.Join(got, ", ") != "in time, before, after" {
		t.Errorf("the remote broker got %q", got)
	}
}
