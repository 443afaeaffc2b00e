//go:build linux

package e2e

import (
	"encoding/json"
	"os"
	"strings"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// applied is what config apply -o json prints.
type applied struct {
	Changes []struct {
		Key, Listener, Effect, Problem string
		Restart                        bool
		Clients                        int
	}
}

// edit changes the node's configuration file.
func (n *Node) edit(change func(c map[string]any)) {
	n.t.Helper()
	path := n.path("mqcluster.yaml")
	text, err := os.ReadFile(path)
	setup.Must(n.t, err)
	c := map[string]any{}
	setup.Must(n.t, yaml.Unmarshal(text, &c))
	change(c)
	if text, err = yaml.Marshal(c); err == nil {
		err = os.WriteFile(path, text, 0o600)
	}
	setup.Must(n.t, err)
}

// apply returns the changes by key, with the name of the listener where one is meant.
func (n *Node) apply(args ...string) (clients map[string]int) {
	n.t.Helper()
	var out applied
	setup.Must(n.t, json.Unmarshal([]byte(n.CLI(append([]string{"config", "apply", "-o", "json"}, args...)...)), &out))
	clients = map[string]int{}
	for _, c := range out.Changes {
		clients[strings.TrimSpace(c.Key+" "+c.Listener)] = c.Clients
		if c.Restart || c.Problem != "" {
			n.t.Errorf("%+v", c)
		}
	}
	return clients
}

// TestConfigApply changes the configuration of a node that carries 2,000 messages a second:
// whoever was not named by the dry run stays, and no message is lost.
func TestConfigApply(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{})
		n := c.Followers()[0]
		load := c.startPair(t, n, n, 2000)
		goes := login{n.Plain, nil, user, password}.must(t, clean("goes"))
		added, moved := freeAddress(t), freeAddress(t)
		n.edit(func(c map[string]any) {
			listeners := c["listeners"].([]any)
			listeners[0].(map[string]any)["connect_rate"] = 500
			listeners[1].(map[string]any)["address"] = moved
			c["listeners"] = append(listeners, map[string]any{"kind": "tls", "name": "added", "address": added})
			c["limits"] = map[string]any{"max_packet_size": "2KiB", "max_connections": 900}
			c["log"] = map[string]any{"level": "debug"}
		})
		plan := n.apply("--dry-run")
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
		n.apply()
		for {
			p, err := goes.Read(patience)
			if err != nil {
				t.Fatalf("the client of the listener that moved was sent no DISCONNECT: %v", err)
			}
			if p.Type == rawmqtt.DISCONNECT {
				break
			}
		}
		login{moved, nil, user, password}.must(t, clean("goes"))
		at := login{added, c.ClientTLS, user, password}.must(t, clean("added"))
		at.Pub("t", 1, false, "m")
		if err := at.Send([]byte{0, 0}); err != nil { // a packet of no type is logged at level debug
			t.Fatal(err)
		}
		await(t, patience, func() bool { return strings.Contains(n.Log(), "level=DEBUG") }, func() string { return "the log has nothing at level debug" })
		// SIGHUP does the same.
		n.edit(func(c map[string]any) { c["log"] = map[string]any{"level": "info"} })
		n.signal(syscall.SIGHUP)
		await(t, patience, func() bool { return strings.Contains(n.Log(), "SIGHUP: configuration reloaded") }, func() string { return "SIGHUP does nothing" })
		if again := n.apply(); len(again) > 0 {
			t.Errorf("after SIGHUP there is still %v", again)
		}
		load.finish(10_000)
	})
}
