//go:build linux

package e2e

import (
	"crypto/tls"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestClockWasAhead makes a cluster while all clocks are 40 days ahead, CA and clients'
// certificates included, and sets them right: it forms again with all that it had, a
// node without the CA's key too, and devices whose clock was right get in.
func TestClockWasAhead(t *testing.T) {
	harness.ParallelWithShiftedClock(t)
	const ahead = 40 * 24 * time.Hour
	c := harness.NewCluster(t, harness.Options{Wall: true, Ahead: ahead, TLS: ",identity=cn"})
	serving := c.Add() // holds no key of the CA
	_, err := serving.Command("", append([]string{"join", c.Nodes[0].Advertise, "--token", c.Token, "--serving-only"}, serving.AllFlags(nil)...)...)
	setup.Must(t, err)
	serving.Start()
	serving.WaitReady(harness.Patience)
	_, _, device := c.Certificate(harness.User)
	if begin := device.Leaf.NotBefore; time.Until(begin) < ahead/2 {
		t.Fatalf("the clocks are not ahead: a certificate begins on %v", begin)
	}
	there := c.ClientTLS.Clone()
	there.Time = func() time.Time { return time.Now().Add(ahead) }
	there.Certificates = []tls.Certificate{device}
	harness.Login{Address: serving.TLS, TLS: there}.Must(t, harness.Clean("writer")).Pub("kept", 1, true, "from then")

	before := c.Nodes[0].Authorities()

	c.ShiftCommands(0)
	for range 2 { // what they made themselves the first time is good, too
		for _, n := range c.Nodes {
			n.Stop()
			n.ShiftWall(0)
		}
		c.StartAll()
		c.WaitWhole()
		serving.WaitReady(harness.Patience)
	}

	for _, n := range c.Nodes {
		config := &tls.Config{Certificates: []tls.Certificate{device}}
		awaitHandshake(t, n, config)
		reader := harness.Login{Address: n.TLS, TLS: config}.Must(t, harness.Clean("reader"))
		reader.Sub(rawmqtt.Sub("kept", 1))
		if got := reader.Messages(1, harness.Patience); string(got[0].Payload) != "from then" {
			t.Errorf("node %s has %q", n.ID, got[0].Payload)
		}
		reader.Close()
	}
	if after := c.Nodes[0].Authorities(); len(after.CAs) != 1 || after.CAs[0].Pin != before.CAs[0].Pin {
		t.Errorf("the cluster has another CA than before: %+v", after.CAs)
	}
	c.Options.Ahead = 0
	c.Grow(1)[0].WaitReady(harness.Patience)
}

// TestClockCorrectedAfterBoot boots all nodes with an early date, which is then corrected. Without a restart, every node
// accepts devices, and the mesh makes new connections. After a gap of years, that takes new certificates.
func TestClockCorrectedAfterBoot(t *testing.T) {
	harness.ParallelWithShiftedClock(t)
	c := harness.NewCluster(t, harness.Options{Wall: true})
	for _, behind := range []time.Duration{90 * 24 * time.Hour, 3 * 365 * 24 * time.Hour} {
		c.KillAll()
		for _, n := range c.Nodes {
			n.ShiftWall(-behind)
		}
		c.StartAll()
		c.WaitWhole()
		there := c.ClientTLS.Clone()
		there.Time = func() time.Time { return time.Now().Add(-behind) }
		for _, n := range c.Nodes {
			awaitHandshake(t, n, there) // It has replaced its certificates at the wrong date.
		}
		for _, n := range c.Nodes {
			n.ShiftWall(0)
		}
		for _, n := range c.Nodes {
			awaitHandshake(t, n, c.ClientTLS)
		}
		leader := c.Leader()
		leader.Kill()
		leader.Restart()
		c.WaitWhole()
	}
}

// awaitHandshake waits until a client that has the node's current CA certificates accepts it. It stores
// those in config.
func awaitHandshake(t *testing.T, n *harness.Node, config *tls.Config) {
	t.Helper()
	var err error
	harness.Await(t, harness.Patience, func() bool {
		config.RootCAs, _ = n.Bundle()
		var conn *tls.Conn
		if conn, err = harness.DialTLS(t, n.TLS, config); err == nil {
			conn.Close()
		}
		return err == nil
	}, func() string { return "node " + n.ID + " has no valid certificate: " + err.Error() })
}

// TestServingNodeWasOff has a node without the CA's key come back after its certificate
// has ended: it says what to do, and that works.
func TestServingNodeWasOff(t *testing.T) {
	harness.ParallelWithShiftedClock(t)
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Wall: true})
	first, serving := c.Nodes[0], c.Add()
	join := append([]string{"join", first.Advertise, "--token", c.Token, "--serving-only"}, serving.AllFlags(nil)...)
	_, err := serving.Command("", join...)
	setup.Must(t, err)
	serving.Start()
	serving.WaitReady(harness.Patience)
	join[3] = first.Token(1)
	serving.Stop()
	const off = 31 * 24 * time.Hour
	first.ShiftWall(off)
	serving.ShiftWall(off)
	c.ShiftCommands(off)
	out, err := serving.TryCLI("", "run")
	if say := "empty " + serving.Dir + " and run mqcluster join ADDRESS --token TOKEN --replace " + serving.ID; err == nil || !strings.Contains(out+err.Error(), say) {
		t.Fatalf("the node does not say %q: %v\n%s", say, err, out)
	}
	setup.Must(t, os.RemoveAll(serving.Dir))
	harness.Await(t, harness.Patience, func() bool { // it may count as up for some seconds
		_, err = serving.Command("", append(join, "--replace", serving.ID)...)
		return err == nil
	}, func() string { return err.Error() })
	serving.Start()
	serving.WaitReady(harness.Patience)
}

// TestTimesAfterAnOutage: the cluster's clock stands still while nobody leads. What people
// are shown is wall time all the same, of before the outage and of after it.
func TestTimesAfterAnOutage(t *testing.T) {
	harness.ParallelWithShiftedClock(t)
	const outage = 3 * time.Hour
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Wall: true})
	n := c.Nodes[0]
	n.CLI("retained", "set", "before", "x")
	n.Stop()
	n.ShiftWall(outage)
	n.Start()
	n.WaitReady(harness.Patience)
	n.CLI("retained", "set", "after", "x")
	var tokens []struct {
		Expires time.Time `json:"expires_at"`
	}
	about := func(at time.Time, d time.Duration) bool { return (time.Until(at) - d).Abs() < time.Minute }
	harness.Await(t, harness.Patience, func() bool {
		var kept []struct {
			Topic string    `json:"topic"`
			At    time.Time `json:"at"`
		}
		harness.DecodeJSON(t, n.CLI("retained", "get", "#", "-o", "json"), &kept)
		return len(kept) == 2 && about(kept[0].At, outage) && about(kept[1].At, 0)
	}, func() string { return "retained messages have other times: " + n.CLI("retained", "get", "#") })
	n.CLI("token", "create", "--ttl", "1h")
	harness.DecodeJSON(t, n.CLI("token", "list", "-o", "json"), &tokens)
	for _, token := range tokens {
		if about(token.Expires, outage+time.Hour) {
			return
		}
	}
	t.Errorf("no token ends in an hour: %+v", tokens)
}
