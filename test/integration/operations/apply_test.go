//go:build linux

package operations

import (
	"strings"
	"syscall"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestConfigApply changes the configuration of a node that carries 2,000 messages a second:
// whoever was not named by the dry run stays, and no message is lost.
func TestConfigApply(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		n := c.Followers()[0]
		load := c.StartPair(t, n, n, 2000)
		goes := harness.Login{Address: n.Plain, TLS: nil, User: harness.User, Pass: harness.Password}.Must(t, harness.Clean("goes"))
		added, moved := harness.FreeAddress(t), harness.FreeAddress(t)
		n.Edit(func(c map[string]any) {
			listeners := c["listeners"].([]any)
			listeners[0].(map[string]any)["connect_rate"] = 500
			listeners[1].(map[string]any)["address"] = moved
			c["listeners"] = append(listeners, map[string]any{"kind": "tls", "name": "added", "address": added})
			c["limits"] = map[string]any{"max_packet_size": "2KiB", "max_connections": 900}
			c["log"] = map[string]any{"level": "debug"}
		})
		plan := n.Apply("--dry-run")
		named := 0
		for _, clients := range plan {
			named += clients
		}
		if len(plan) < 6 || named != 1 {
			t.Errorf("the plan names %d clients: %v", named, plan)
		}
		if err := goes.Ping(); err != nil {
			t.Errorf("the dry run has sent somebody away: %v", err)
		}
		n.Apply()
		for {
			p, err := goes.Read(harness.Patience)
			if err != nil {
				t.Fatalf("the client of the listener that moved was sent no DISCONNECT: %v", err)
			}
			if p.Type == rawmqtt.DISCONNECT {
				break
			}
		}
		harness.Login{Address: moved, TLS: nil, User: harness.User, Pass: harness.Password}.Must(t, harness.Clean("goes"))
		at := harness.Login{Address: added, TLS: c.ClientTLS, User: harness.User, Pass: harness.Password}.Must(t, harness.Clean("added"))
		at.Pub("t", 1, false, "m")
		if err := at.Send([]byte{0, 0}); err != nil { // a packet of no type is logged at level debug
			t.Fatal(err)
		}
		harness.Await(t, harness.Patience, func() bool { return strings.Contains(n.Log(), "level=DEBUG") }, func() string { return "the log has nothing at level debug" })
		// SIGHUP does the same.
		n.Edit(func(c map[string]any) { c["log"] = map[string]any{"level": "info"} })
		n.Signal(syscall.SIGHUP)
		harness.Await(t, harness.Patience, func() bool { return strings.Contains(n.Log(), "SIGHUP: configuration reloaded") }, func() string { return "SIGHUP does nothing" })
		if again := n.Apply(); len(again) > 0 {
			t.Errorf("after SIGHUP there is still %v", again)
		}
		load.Verify(10_000)
	})
}
