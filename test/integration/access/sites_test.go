//go:build linux

package access

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestGuessingAcrossNodes: the nodes share one budget, and what they know outlasts each of them.
func TestGuessingAcrossNodes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		// So long a window that no budget refills, however slowly the test runs.
		c := harness.NewCluster(t, harness.Options{Flags: append([]string{"--abuse.window", "24h"}, harness.CheapHashes...)})
		c.AddUser("target", harness.SitePassword)
		first, second := c.Nodes[0], c.Nodes[1]
		home, stale := harness.SiteDevice{Address: "127.24.1.1", ID: "home", User: "target", Password: harness.SitePassword}, harness.SiteDevice{Address: "127.24.1.2", ID: "stale", User: "target", Password: "old"}
		home.Enters(t, first.Plain, 1)
		stale.IsRefused(t, first.Plain, 1)

		var guessers sync.WaitGroup
		var checked atomic.Int64
		for g := range 6 {
			guessers.Go(func() {
				for i := range 50 {
					if reason, _ := (harness.SiteDevice{Address: "127.24.6.6", ID: fmt.Sprint("guesser", g), User: "target", Password: fmt.Sprint(g, "-", i)}).Connect(t, c.Nodes[g%3].Plain); reason != harness.Unanswered {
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
		first.WaitReady(harness.Patience)
		c.WaitWhole()
		for _, n := range []*harness.Node{first, second} {
			hashed := n.Metric(harness.HashedChecks)
			if reason, _ := (harness.SiteDevice{Address: "127.24.6.6", ID: "last", User: "target", Password: harness.SitePassword}).Connect(t, n.Plain); reason != harness.Unanswered {
				t.Errorf("%s answers the right guess with %#x", n.ID, reason)
			}
			stale.IsRefused(t, n.Plain, 1)
			home.ID = "new-at-" + n.ID
			home.Enters(t, n.Plain, 1)
			if more := n.Metric(harness.HashedChecks) - hashed; more > 0 {
				t.Errorf("%s computed %v hashes for passwords that the cluster knows", n.ID, more)
			}
		}
	})
}

// TestScramGuessesAreBounded opens all exchanges before it ends the first.
func TestScramGuessesAreBounded(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: append([]string{"--abuse.user-failures", "3", "--abuse.window", "24h"}, harness.CheapHashes...)})
		n := c.Nodes[0]
		n.CLI("setting", "set", "auth.scram", "on")
		c.AddUser("target", harness.SitePassword)
		harness.Await(t, harness.Patience, func() bool {
			_, ack, _, _, _ := n.ScramLogin(t, "device", "target", harness.SitePassword)
			return ack.Reason == 0
		}, func() string { return "SCRAM does not work" })
		open := map[*rawmqtt.Client]string{}
		for i := range 10 {
			raw, p := scramDial(n, t, fmt.Sprint("guesser", i), "n,,n=target,r=nonce")
			challenge, _ := p.Text(rawmqtt.AuthData)
			open[raw], _, _ = strings.Cut(challenge, ",")
		}
		checked := 0
		for raw, nonce := range open {
			c.Must(raw.Send(harness.AuthPacket(0x18, "c=biws,"+nonce+",p="+strings.Repeat("A", 43)+"=")))
			if _, err := raw.Read(harness.Patience); err == nil {
				checked++
			}
		}
		if _, ack, _, _, _ := n.ScramLogin(t, "device", "target", harness.SitePassword); checked != 3 || ack.Reason != 0 {
			t.Errorf("%d proofs were checked against a budget of 3; the device is answered %v", checked, ack)
		}
	})
}
