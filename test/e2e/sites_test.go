//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// Sites are many devices behind one address, some of them misconfigured.

const (
	sitePassword = "right"
	unanswered   = -1
	hashedChecks = `mqcluster_node_password_checks_total{how="hashed"}`
)

func siteUsers() []string { return []string{"app", "fleet", "meters", "newcomer", "target"} }

// siteDevice has an address of its own choice. Without a user it is anonymous.
type siteDevice struct{ address, id, user, password string }

func (d siteDevice) dial(t *testing.T, to string) net.Conn {
	t.Helper()
	conn, err := dialFrom(t, d.address, to)
	if err != nil {
		return nil
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// connect returns the reason of the CONNACK, or unanswered, and the connection if it is accepted.
func (d siteDevice) connect(t *testing.T, to string) (int, *rawmqtt.Client) {
	t.Helper()
	conn := d.dial(t, to)
	if conn == nil {
		return unanswered, nil
	}
	raw, o := rawmqtt.New(conn, 5), clean(d.id)
	if o.KeepAlive = 0; d.user != "" {
		o.Username, o.Password = &d.user, &d.password
	}
	ack, err := raw.Connect(o)
	if err == nil && ack.Reason == 0 {
		return 0, raw
	}
	conn.Close()
	if err != nil {
		return unanswered, nil
	}
	return int(ack.Reason), nil
}

// enters needs at most so many tries.
func (d siteDevice) enters(t *testing.T, to string, tries int) *rawmqtt.Client {
	t.Helper()
	for try := 1; ; try++ {
		reason, raw := d.connect(t, to)
		if raw != nil {
			return raw
		}
		if try == tries {
			t.Fatalf("%v is not in at %s after %d tries: %#x", d, to, tries, reason)
		}
	}
}

// isRefused needs at most so many tries to be told that its credentials are wrong.
func (d siteDevice) isRefused(t *testing.T, to string, tries int) {
	t.Helper()
	reason := unanswered
	for try := 0; try < tries && reason == unanswered; try++ {
		reason, _ = d.connect(t, to)
	}
	if reason != 0x86 && reason != 0x87 { // the latter is Mosquitto's
		t.Errorf("%v is answered %#x at %s", d, reason, to)
	}
}

// plainToTLS speaks plain MQTT to a TLS port, more often than abuse.scan_limit.
func plainToTLS(t *testing.T, address, to string) {
	t.Helper()
	for range 500 {
		siteDevice{address: address, id: "plain"}.connect(t, to)
	}
}

// siteBroker is three nodes, or three times the same Mosquitto.
type siteBroker struct {
	plain [3]string
	tls   string // of the second
}

func newSiteCluster(t *testing.T) (*Cluster, siteBroker) {
	t.Helper()
	// The test waits for stalled handshakes to time out.
	c := NewCluster(t, Options{Flags: append([]string{"--limits.connect-timeout", "10s"}, cheap...)})
	for _, name := range siteUsers() {
		c.addUser(name, sitePassword)
	}
	return c, siteBroker{[3]string{c.Nodes[0].Plain, c.Nodes[1].Plain, c.Nodes[2].Plain}, c.Nodes[1].TLS}
}

func newSiteMosquitto(t *testing.T, c *Cluster) siteBroker {
	t.Helper()
	need(t, "mosquitto_passwd")
	cert, key, _ := c.certificate("app")
	passwords, secure := c.file("passwd", strings.Join(siteUsers(), ":"+sitePassword+"\n")+":"+sitePassword+"\n"), freeAddress(t)
	if out, err := exec.CommandContext(t.Context(), "mosquitto_passwd", "-U", passwords).CombinedOutput(); err != nil {
		t.Fatalf("mosquitto_passwd: %v: %s", err, out)
	}
	m := startMosquitto(t, "password_file "+passwords+"\n"+listenerLine(secure)+"certfile "+cert+"\nkeyfile "+key+"\n")
	return siteBroker{[3]string{m.address, m.address, m.address}, secure}
}

// TestSitesAreServed has misconfigured devices beside correct ones, under the default abuse limits.
func TestSitesAreServed(t *testing.T) {
	t.Parallel()
	c, cluster := newSiteCluster(t)
	var stalled []net.Conn
	for range 400 {
		if conn := (siteDevice{address: "127.23.6.1"}).dial(t, cluster.tls); conn != nil {
			stalled = append(stalled, conn)
		}
	}
	for name, b := range map[string]siteBroker{"mqcluster": cluster, "mosquitto": newSiteMosquitto(t, c)} {
		t.Run(name+"/a working site has devices without TLS", b.workingSite)
		t.Run(name+"/a new site has one", b.newSite)
		t.Run(name+"/handshakes are given up", b.abandonedHandshakes)
		t.Run(name+"/a stale password", b.stalePassword)
		t.Run(name+"/many wrong credentials", b.manyWrong)
	}
	for _, conn := range stalled {
		_ = conn.SetReadDeadline(time.Now().Add(2 * patience))
		_, _ = io.Copy(io.Discard, conn) // until the node has had enough
	}
	siteDevice{"127.23.6.1", "after-the-stall", "app", sitePassword}.enters(t, cluster.plain[1], 1)
	if out := c.Nodes[1].CLI("ban", "list"); strings.Count(out, "127.23.") != strings.Count(out, "127.23.8.1/32") {
		t.Errorf("only the new site may be listed:\n%s", out)
	}
}

func (b siteBroker) workingSite(t *testing.T) {
	for _, d := range []siteDevice{{"127.23.7.1", "named", "app", sitePassword}, {address: "127.23.7.2", id: "anonymous"}} {
		working := d.enters(t, b.plain[0], 1)
		plainToTLS(t, d.address, b.tls)
		for i, to := range b.plain {
			d.id += fmt.Sprint(i)
			d.enters(t, to, 1)
		}
		if err := working.Ping(); err != nil {
			t.Errorf("%v is disconnected: %v", d, err)
		}
	}
}

func (b siteBroker) newSite(t *testing.T) {
	plainToTLS(t, "127.23.8.1", b.tls)
	for i, to := range b.plain {
		siteDevice{"127.23.8.1", fmt.Sprint("first", i), "app", sitePassword}.enters(t, to, 1)
	}
}

func (b siteBroker) abandonedHandshakes(t *testing.T) {
	d := siteDevice{"127.23.5.1", "modem", "app", sitePassword}
	for range 500 {
		if conn := d.dial(t, b.tls); conn != nil {
			_, _ = conn.Write([]byte{22, 3, 1, 0, 200, 1}) // the start of a ClientHello
			_ = conn.(*net.TCPConn).CloseWrite()
			silent(t, conn, patience)
			conn.Close()
		}
	}
	d.enters(t, b.plain[1], 1)
}

// stalePassword has devices with addresses of their own, and then all behind one.
func (b siteBroker) stalePassword(t *testing.T) {
	for _, addresses := range []int{50, 1} {
		for i := range 50 {
			for stale := range 5 {
				siteDevice{fmt.Sprint("127.23.1.", 1+stale%addresses), fmt.Sprint("stale", stale), "fleet", "old"}.isRefused(t, b.plain[0], 1)
			}
			siteDevice{fmt.Sprint("127.23.1.", 1+i%addresses), fmt.Sprint("good", addresses, i), "fleet", sitePassword}.enters(t, b.plain[0], 1)
		}
	}
}

func (b siteBroker) manyWrong(t *testing.T) {
	var wrong sync.WaitGroup
	for i := range 60 {
		wrong.Go(func() {
			siteDevice{"127.23.2.1", fmt.Sprint("bad", i), "meters", fmt.Sprint("old", i)}.isRefused(t, b.plain[i%3], 2)
		})
	}
	for i := range 150 {
		wrong.Go(func() {
			siteDevice{"127.23.3.1", fmt.Sprint("lost", i), fmt.Sprint("nobody", i), "x"}.isRefused(t, b.plain[i%3], 2)
		})
	}
	wrong.Wait()
	for i := range 30 {
		siteDevice{"127.23.2.1", fmt.Sprint("meter", i), "meters", sitePassword}.enters(t, b.plain[i%3], 2)
	}
	siteDevice{"127.23.3.1", "newcomer", "newcomer", sitePassword}.enters(t, b.plain[0], 2)
}

// TestGuessingAcrossNodes: the nodes share one budget, and what they know outlasts each of them.
func TestGuessingAcrossNodes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		// So long a window that no budget refills, however slowly the test runs.
		c := NewCluster(t, Options{Flags: append([]string{"--abuse.window", "24h"}, cheap...)})
		c.addUser("target", sitePassword)
		first, second := c.Nodes[0], c.Nodes[1]
		home, stale := siteDevice{"127.24.1.1", "home", "target", sitePassword}, siteDevice{"127.24.1.2", "stale", "target", "old"}
		home.enters(t, first.Plain, 1)
		stale.isRefused(t, first.Plain, 1)

		var guessers sync.WaitGroup
		var checked atomic.Int64
		for g := range 6 {
			guessers.Go(func() {
				for i := range 50 {
					if reason, _ := (siteDevice{"127.24.6.6", fmt.Sprint("guesser", g), "target", fmt.Sprint(g, "-", i)}).connect(t, c.Nodes[g%3].Plain); reason != unanswered {
						checked.Add(1)
					}
				}
			})
		}
		guessers.Wait()
		// A budget for each node would make 59.
		if n := checked.Load(); n < 19 || n > 50 {
			t.Errorf("%d guesses were checked against a budget of 20", n)
		}
		t.Logf("%d guesses were checked", checked.Load())

		first.Kill()
		first.Start()
		first.WaitReady(patience)
		c.WaitWhole()
		for _, n := range []*Node{first, second} {
			hashed := n.Metric(hashedChecks)
			if reason, _ := (siteDevice{"127.24.6.6", "last", "target", sitePassword}).connect(t, n.Plain); reason != unanswered {
				t.Errorf("%s answers the right guess with %#x", n.ID, reason)
			}
			stale.isRefused(t, n.Plain, 1)
			home.id = "new-at-" + n.ID
			home.enters(t, n.Plain, 1)
			if more := n.Metric(hashedChecks) - hashed; more > 0 {
				t.Errorf("%s computed %v hashes for passwords that the cluster knows", n.ID, more)
			}
		}
	})
}

// TestScramGuessesAreBounded opens all exchanges before it ends the first.
func TestScramGuessesAreBounded(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1, Flags: append([]string{"--abuse.user-failures", "3", "--abuse.window", "24h"}, cheap...)})
		n := c.Nodes[0]
		n.CLI("setting", "set", "auth.scram", "on")
		c.addUser("target", sitePassword)
		await(t, patience, func() bool {
			_, ack, _, _, _ := n.scramLogin(t, "device", "target", sitePassword)
			return ack.Reason == 0
		}, func() string { return "SCRAM does not work" })
		open := map[*rawmqtt.Client]string{}
		for i := range 10 {
			raw, p := n.scramDial(t, fmt.Sprint("guesser", i), "n,,n=target,r=nonce")
			challenge, _ := p.Text(rawmqtt.AuthData)
			open[raw], _, _ = strings.Cut(challenge, ",")
		}
		checked := 0
		for raw, nonce := range open {
			c.must(raw.Send(authPacket(0x18, "c=biws,"+nonce+",p="+strings.Repeat("A", 43)+"=")))
			if _, err := raw.Read(patience); err == nil {
				checked++
			}
		}
		if _, ack, _, _, _ := n.scramLogin(t, "device", "target", sitePassword); checked != 3 || ack.Reason != 0 {
			t.Errorf("%d proofs were checked against a budget of 3; the device is answered %v", checked, ack)
		}
	})
}
