//go:build linux

package messaging

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestPresence: each client of a node that is killed is offline once, before it is online again:
// those that are back at once, and those that come when the node counts as down.
func TestPresence(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		clients := harness.Sized(400, 10_000)
		c := harness.NewCluster(t, harness.Options{})
		dies, stays := c.Followers()[0], c.Leader()
		watcher := stays.Connect(harness.Persistent("watcher", 3600))
		if ack, err := watcher.Subscribe(1, rawmqtt.Sub("$presence/#", 1)); err != nil || ack.Reasons[0] < 0x80 {
			t.Fatalf("without a rule: %v %v", ack, err)
		}
		stays.CLI("acl", "set", "user:"+harness.User, "allow subscribe $presence/#")
		stays.CLI("setting", "set", "presence", "retained")
		watcher.Sub(rawmqtt.Sub("$presence/#", 1))
		conns := make([]*harness.Client, clients)
		connect := func(n *harness.Node, from, to int) {
			harness.InParallel(to-from, 32, func(i int) {
				if i += from; conns[i] != nil {
					_ = conns[i].Close()
				}
				var err error
				if conns[i], _, err = (harness.Login{Address: n.Plain}).Connect(t, rawmqtt.Connect{Version: 4, ClientID: fmt.Sprint("dev/", i), CleanStart: i%2 == 0}); err != nil {
					t.Error(err)
				}
			})
		}
		told := map[string]string{}
		read := func(n int) {
			for _, m := range watcher.Messages(n, 2*harness.Patience) {
				var p struct {
					Node   string
					Online bool
				}
				setup.Must(t, json.Unmarshal(m.Payload, &p))
				told[m.Topic] += fmt.Sprintf("%s %t,", p.Node, p.Online)
			}
		}
		connect(dies, 0, clients)
		read(clients + 1)
		dies.Kill()
		connect(stays, 0, clients/2)
		read(clients + clients/2)
		connect(stays, clients/2, clients)
		read(clients / 2)
		watcher.Quiet(500 * time.Millisecond)
		watcher.Sub(rawmqtt.Sub("$presence/+", 0))
		read(clients + 1)
		for i := range clients {
			if got, want := told[fmt.Sprint("$presence/dev%2F", i)], fmt.Sprintf("%s true,%[1]s false,%s true,%[2]s true,", dies.ID, stays.ID); got != want {
				t.Fatalf("client %d: %s want %s (the last is retained)", i, got, want)
			}
		}
		t.Logf("%d clients were online, offline and online", clients)
	})
}
