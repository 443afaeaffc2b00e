//go:build linux

package e2e

import (
	"crypto/tls"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestClockWasAhead makes a cluster while all clocks are 40 days ahead, CA and clients'
// certificates included, and sets them right: it forms again with all that it had, a
// node without the CA's key too, and devices whose clock was right get in.
func TestClockWasAhead(t *testing.T) {
	parallelWithShiftedClock(t)
	const ahead = 40 * 24 * time.Hour
	c := NewCluster(t, Options{Wall: true, Ahead: ahead, TLS: ",identity=cn"})
	serving := c.add() // holds no key of the CA
	_, err := serving.command("", append([]string{"join", c.Nodes[0].Advertise, "--token", c.Token, "--serving-only"}, serving.flags(nil)...)...)
	setup.Must(t, err)
	serving.Start()
	serving.WaitReady(patience)
	_, _, device := c.certificate(user)
	if begin := device.Leaf.NotBefore; time.Until(begin) < ahead/2 {
		t.Fatalf("the clocks are not ahead: a certificate begins on %v", begin)
	}
	there := c.ClientTLS.Clone()
	there.Time = func() time.Time { return time.Now().Add(ahead) }
	there.Certificates = []tls.Certificate{device}
	login{address: serving.TLS, tls: there}.must(t, clean("writer")).Pub("kept", 1, true, "from then")

	before := c.Nodes[0].authorities()

	c.shiftCommands(0)
	for range 2 { // what they made themselves the first time is good, too
		for _, n := range c.Nodes {
			n.Stop()
			n.ShiftWall(0)
		}
		c.startAll()
		c.WaitWhole()
		serving.WaitReady(patience)
	}

	for _, n := range c.Nodes {
		var config *tls.Config
		var err error
		await(t, patience, func() bool {
			roots, _ := n.bundle()
			config = &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{device}}
			var conn *tls.Conn
			if conn, err = dialTLS(t, n.TLS, config); err == nil {
				conn.Close()
			}
			return err == nil
		}, func() string { return "node " + n.ID + " has no certificate that is valid now: " + err.Error() })
		reader := login{address: n.TLS, tls: config}.must(t, clean("reader"))
		reader.Sub(rawmqtt.Sub("kept", 1))
		if got := reader.Messages(1, patience); string(got[0].Payload) != "from then" {
			t.Errorf("node %s has %q", n.ID, got[0].Payload)
		}
		reader.Close()
	}
	if after := c.Nodes[0].authorities(); len(after.CAs) != 1 || after.CAs[0].Pin != before.CAs[0].Pin {
		t.Errorf("the cluster has another CA than before: %+v", after.CAs)
	}
	c.options.Ahead = 0
	c.grow(1)[0].WaitReady(patience)
}

// TestServingNodeWasOff has a node without the CA's key come back after its certificate
// has ended: it says what to do, and that works.
func TestServingNodeWasOff(t *testing.T) {
	parallelWithShiftedClock(t)
	c := NewCluster(t, Options{Nodes: 1, Wall: true})
	first, serving := c.Nodes[0], c.add()
	join := append([]string{"join", first.Advertise, "--token", c.Token, "--serving-only"}, serving.flags(nil)...)
	_, err := serving.command("", join...)
	setup.Must(t, err)
	serving.Start()
	serving.WaitReady(patience)
	join[3] = first.token(1)
	serving.Stop()
	const off = 31 * 24 * time.Hour
	first.ShiftWall(off)
	serving.ShiftWall(off)
	c.shiftCommands(off)
	out, err := serving.TryCLI("", "run")
	if say := "empty " + serving.Dir + " and run mqcluster join ADDRESS --token TOKEN --replace " + serving.ID; err == nil || !strings.Contains(out+err.Error(), say) {
		t.Fatalf("the node does not say %q: %v\n%s", say, err, out)
	}
	setup.Must(t, os.RemoveAll(serving.Dir))
	await(t, patience, func() bool { // it may count as up for some seconds
		_, err = serving.command("", append(join, "--replace", serving.ID)...)
		return err == nil
	}, func() string { return err.Error() })
	serving.Start()
	serving.WaitReady(patience)
}

// TestTimesAfterAnOutage: the cluster's clock stands still while nobody leads. What people
// are shown is wall time all the same, of before the outage and of after it.
func TestTimesAfterAnOutage(t *testing.T) {
	parallelWithShiftedClock(t)
	const outage = 3 * time.Hour
	c := NewCluster(t, Options{Nodes: 1, Wall: true})
	n := c.Nodes[0]
	n.CLI("retained", "set", "before", "x")
	n.Stop()
	n.ShiftWall(outage)
	n.Start()
	n.WaitReady(patience)
	n.CLI("retained", "set", "after", "x")
	var tokens []struct {
		Expires time.Time `json:"expires_at"`
	}
	about := func(at time.Time, d time.Duration) bool { return (time.Until(at) - d).Abs() < time.Minute }
	await(t, patience, func() bool {
		var kept []struct {
			Topic string    `json:"topic"`
			At    time.Time `json:"at"`
		}
		decode(t, n.CLI("retained", "get", "#", "-o", "json"), &kept)
		return len(kept) == 2 && about(kept[0].At, outage) && about(kept[1].At, 0)
	}, func() string { return "retained messages have other times: " + n.CLI("retained", "get", "#") })
	n.CLI("token", "create", "--ttl", "1h")
	decode(t, n.CLI("token", "list", "-o", "json"), &tokens)
	for _, token := range tokens {
		if about(token.Expires, outage+time.Hour) {
			return
		}
	}
	t.Errorf("no token ends in an hour: %+v", tokens)
}
