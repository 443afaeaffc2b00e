//go:build linux

package access

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestBans bans by address, user and client on one node, which holds on all, for who
// is connected too, and ends by time; and has guesses slowed down.
func TestBans(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: append([]string{"--abuse.user-failures", "5", "--abuse.scan-limit", "30", "--abuse.flap-limit", "9"}, harness.CheapHashes...)})
		n := c.Nodes[0]
		c.AddUser("dev1", "secret")
		from := func(node *harness.Node, address, name, secret, id string) (*rawmqtt.Packet, *rawmqtt.Client) {
			t.Helper()
			conn, err := harness.DialFrom(t, address, node.Plain)
			if errors.Is(err, syscall.ECONNRESET) {
				return nil, nil // it was closed that fast
			}
			setup.Must(t, err)
			t.Cleanup(func() { conn.Close() })
			raw := rawmqtt.New(conn, 5)
			o := harness.Clean(id)
			o.Username, o.Password = &name, &secret
			ack, err := raw.Connect(o)
			if err != nil {
				return nil, raw
			}
			return ack, raw
		}
		reason := func(p *rawmqtt.Packet) string {
			if p == nil {
				return "no answer"
			}
			return fmt.Sprintf("0x%02x", p.Reason)
		}
		is := func(want string, p *rawmqtt.Packet, what string) {
			t.Helper()
			if got := reason(p); got != want {
				t.Errorf("%s is answered %s, want %s", what, got, want)
			}
		}
		for _, tt := range []struct{ kind, value, address, name, id, want string }{
			{"address", "127.0.5.0/24", "127.0.5.7", harness.User, "by-address", "no answer"},
			{"user", "dev1", "127.0.0.9", "dev1", "by-user", "0x8a"},
			{"client", "by-client", "127.0.0.9", harness.User, "by-client", "0x8a"},
		} {
			secret := harness.Password
			if tt.name == "dev1" {
				secret = "secret"
			}
			ack, raw := from(c.Nodes[1], tt.address, tt.name, secret, tt.id)
			is("0x00", ack, tt.id+" before its ban")
			n.CLI("ban", "add", tt.kind, tt.value, "--reason", "test", "--for", "1h")
			if _, err := raw.AwaitClose(harness.Patience); err != nil {
				t.Errorf("%s stays connected: %v", tt.id, err)
			}
			for _, node := range c.Nodes {
				ack, _ := from(node, tt.address, tt.name, secret, tt.id)
				is(tt.want, ack, tt.id+" at "+node.ID)
			}
			ack, _ = from(n, "127.0.0.8", harness.User, harness.Password, "somebody-else")
			is("0x00", ack, "somebody else")
			c.Nodes[2].CLI("ban", "remove", tt.kind, tt.value)
			ack, _ = from(n, tt.address, tt.name, secret, tt.id)
			is("0x00", ack, tt.id+" after its ban")
		}
		inprocess.Run(t, "it ends by time", func(t *testing.T) {
			n.CLI("ban", "add", "client", "short", "--for", "2s")
			ack, _ := from(n, "127.0.0.8", harness.User, harness.Password, "short")
			is("0x8a", ack, "while it lasts")
			harness.Await(t, harness.Patience, func() bool {
				ack, _ := from(c.Nodes[2], "127.0.0.8", harness.User, harness.Password, "short")
				return ack != nil && ack.Reason == 0
			}, func() string { return "the ban does not end" })
			if out := n.CLI("ban", "list", "-o", "json"); strings.Contains(out, "short") {
				t.Errorf("it is listed still: %s", out)
			}
		})
		inprocess.Run(t, "guesses", func(t *testing.T) {
			ack, _ := from(n, "127.0.6.1", "dev1", "secret", "home")
			is("0x00", ack, "the user at home")
			for i := range 5 {
				ack, _ = from(n, "127.0.6.66", "dev1", fmt.Sprint("guess", i), "guesser")
				is("0x86", ack, "a guess")
			}
			ack, _ = from(n, "127.0.6.66", "dev1", "secret", "guesser")
			is("no answer", ack, "the guess after too many, though right")
			ack, _ = from(n, "127.0.6.67", "dev1", "secret", "elsewhere")
			is("no answer", ack, "the user at a new address")
			ack, _ = from(n, "127.0.6.1", "dev1", "secret", "home")
			is("0x00", ack, "the user at home, while others guess")
			ack, _ = from(n, "127.0.6.67", "dev1", "secret", "elsewhere")
			is("0x00", ack, "the user at a new address, when it retries")
			ack, _ = from(n, "127.0.6.66", "dev1", "guess0", "guesser")
			is("0x86", ack, "the same wrong password again")
			harness.Says(t, n.CLI("problems", "--kind", "login"), "too many logins failed", "127.0.6.66")
			if v := n.Metric(`mqcluster_broker_refusals_total{reason="throttled"}`); v != 2 {
				t.Errorf("%v refusals are counted as throttled", v)
			}
			if k := strings.Count(n.Log(), "reason=credentials source=127.0.6.66"); k != 1 {
				t.Errorf("five guesses make %d lines of log", k)
			}
			ack, _ = from(n, "127.0.6.68", "dev1", "broken", "neighbour")
			is("no answer", ack, "a broken device at a new address")
			ack, _ = from(n, "127.0.6.68", "dev1", "secret", "")
			is("no answer", ack, "its neighbour without a client ID")
			ack, _ = from(n, "127.0.6.68", "dev1", "secret", "")
			is("0x00", ack, "its neighbour without a client ID, when it retries")
		})
		inprocess.Run(t, "a client that comes and goes", func(t *testing.T) {
			// The count runs off with time, and the ban takes a moment.
			var last *rawmqtt.Client
			connections := 0
			harness.Await(t, harness.Patience, func() bool {
				ack, raw := from(n, "127.0.8.8", harness.User, harness.Password, "flapper")
				if ack == nil || ack.Reason != 0 {
					return ack != nil
				}
				last, connections = raw, connections+1
				return false
			}, func() string { return "the client is not banned" })
			if connections < 9 {
				t.Fatalf("it is refused after %d connections", connections)
			}
			for _, node := range c.Nodes {
				harness.Await(t, harness.Patience, func() bool { return strings.Contains(node.CLI("ban", "list"), "flapper") }, func() string { return "the client is not banned at " + node.ID })
				ack, _ := from(node, "127.0.8.8", harness.User, harness.Password, "flapper")
				is("0x8a", ack, "the client at "+node.ID)
			}
			n.CLI("ban", "add", "client", "another") // it returns when all nodes have checked their connections
			if err := last.Ping(); err != nil {
				t.Errorf("an automatic ban ends the connection: %v", err)
			}
			ack, _ := from(n, "127.0.8.8", harness.User, harness.Password, "its-neighbour")
			is("0x00", ack, "another client at its address")
			harness.Says(t, n.CLI("ban", "list"), "flapper", "connected 9 times")
		})
		inprocess.Run(t, "a scanner", func(t *testing.T) {
			var open []net.Conn // most of them fail when it is banned already
			for range 200 {
				conn, err := harness.DialFrom(t, "127.0.7.7", n.Plain)
				setup.Must(t, err)
				open = append(open, conn)
			}
			for i, conn := range open {
				_, _ = conn.Write(append([]byte{0x10, byte(i % 40), 0, 4, 'X', 'X', 'X', 'X'}, make([]byte, 44)...))
				_, _ = harness.AwaitClosed(t, conn, harness.Patience)
				conn.Close()
			}
			for _, node := range c.Nodes {
				harness.Await(t, harness.Patience, func() bool { return strings.Contains(node.CLI("ban", "list"), "127.0.7.7/32") }, func() string { return "the scanner is not banned at " + node.ID })
			}
			ack, _ := from(c.Nodes[1], "127.0.7.7", harness.User, harness.Password, "scanner")
			is("0x00", ack, "a device at the scanner's address")
			harness.Await(t, harness.Patience, func() bool { return strings.Contains(n.CLI("problems", "--kind", "ban"), "rate-limited") }, func() string { return "problems does not have the ban" })
			harness.Says(t, n.CLI("audit", "list", "--operation", "ban"), "127.0.7.7/32")
			if v := n.Metric(`mqcluster_node_automatic_bans_total{kind="address"}`); v > 1 {
				t.Errorf("it was banned %v times", v)
			}
		})
	})
}

// TestUserLimits: the limits of a user hold on all nodes and at once.
func TestUserLimits(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
		n := c.Nodes[0]
		c.AddUser("dev1", "secret")
		at := harness.Login{Address: c.Nodes[1].TLS, TLS: c.ClientTLS, User: "dev1", Pass: "secret"}
		cl := at.Must(t, harness.Clean("one"))
		cl.Sub(rawmqtt.Sub("a", 0))
		n.CLI("user", "limits", "dev1", "--subscriptions", "1", "--topic-levels", "2", "--connections", "1", "--message-rate", "20", "--packet-size", "1000")
		if ack, err := cl.Subscribe(2, rawmqtt.Sub("b", 0), rawmqtt.Sub("a/b/c", 0), rawmqtt.Sub("a", 1)); err != nil || ack.Reasons[0] != 0x97 || ack.Reasons[1] != 0x8f || ack.Reasons[2] != 1 {
			t.Errorf("SUBACK %v %v", ack, err)
		}
		if p, err := cl.PublishAcked(rawmqtt.Publish{Topic: "a/b/c", QoS: 1, ID: 7, Payload: []byte("x")}); err != nil || p.Reason != 0x90 {
			t.Errorf("a topic of three levels: %v %v", p, err)
		}
		if _, ack, err := at.Connect(t, harness.Clean("two")); !errors.Is(err, io.EOF) {
			t.Errorf("a second connection: %v %v, want it closed", ack, err)
		}
		start := time.Now()
		for i := range 40 {
			setup.Must(t, cl.Publish(rawmqtt.Publish{Topic: "x", QoS: 1, ID: uint16(100 + i), Payload: []byte("x")}))
		}
		_, err := cl.Await(rawmqtt.PUBACK, 139)
		setup.Must(t, err)
		if took := time.Since(start); took < 700*time.Millisecond {
			t.Errorf("40 messages at 20 a second took %v", took)
		} else {
			t.Logf("40 messages at 20 a second took %v", took.Round(time.Millisecond))
		}
		cl.Disconnect(0)
		harness.Await(t, harness.Patience, func() bool {
			next, ack, err := at.Connect(t, harness.Clean("three"))
			if err != nil || ack.Reason != 0 {
				return false
			}
			cl = next
			size, _ := ack.Int(rawmqtt.MaximumPacketSize)
			return size == 1000
		}, func() string { return "the next connection is not told of its packet size" })
		setup.Must(t, cl.Publish(rawmqtt.Publish{Topic: "x", Payload: make([]byte, 1200)}))
		if got, err := cl.AwaitClose(harness.Patience); err != nil || len(got) == 0 || got[len(got)-1].Reason != 0x95 {
			t.Errorf("a packet of 1,200 bytes: %v %v", got, err)
		}
		n.CLI("user", "limits", "dev1")
		harness.Await(t, harness.Patience, func() bool {
			one, ack, err := at.Connect(t, harness.Clean("four"))
			if err == nil && ack.Reason == 0 {
				_, ack, err = at.Connect(t, harness.Clean("five"))
				one.Disconnect(0)
			}
			return err == nil && ack.Reason == 0
		}, func() string { return "limits that are taken away hold still" })
	})
}
