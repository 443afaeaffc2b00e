//go:build linux

package storage

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestFollowingACommand does what an operator does to find out what a device was told, and by whom.
func TestFollowingACommand(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		n.CLI("history", "set", "commands", "cmd/#", "--receipts")
		valve := n.Connect(harness.Persistent("valve17", 3600))
		valve.Sub(rawmqtt.Sub("cmd/valve17", 1))
		valve.Disconnect(0)
		commands := []string{"open", "close", "stop"}
		backend := n.Connect(harness.Clean("backend"))
		for _, command := range commands {
			backend.Pub("cmd/valve17", 1, false, command)
		}

		inprocess.Run(t, "a receipt leads to its payload and sender", func(t *testing.T) {
			var page struct{ Items []struct{ Position string } }
			if err := json.Unmarshal([]byte(n.CLI("receipt", "valve17", "-o", "json")), &page); err != nil || len(page.Items) != len(commands) {
				t.Fatalf("got %+v, %v", page, err)
			}
			for i, receipt := range page.Items {
				harness.Says(t, n.CLI("receipt", "valve17", "--at", receipt.Position), "publisher  backend", "user       "+harness.User, "payload    "+commands[i])
				harness.Says(t, n.CLI("receipt", "valve17", "--at", receipt.Position, "-o", "json"), `"items"`, `"message"`, `"user": "`+harness.User+`"`)
			}
		})

		inprocess.Run(t, "a printed time is accepted", func(t *testing.T) {
			for zone, offset := range map[string]string{"UTC": "Z", "Asia/Shanghai": "+08:00"} {
				shown := n.CLI("device", "show", "valve17", "--time-zone", zone)
				found := regexp.MustCompile(`first seen +(.+)`).FindStringSubmatch(shown)
				if found == nil || !strings.HasSuffix(found[1], offset) {
					t.Fatalf("no time in %s:\n%s", zone, shown)
				}
				harness.Says(t, n.CLI("history", "read", "cmd/#", "--since", found[1]), commands...)
				harness.Says(t, n.CLI("receipt", "valve17", "--since", found[1]), "queued")
				harness.Says(t, n.CLI("device", "show", "valve17", "--since", found[1]), "subscribed")
				n.CLI("alarm", "history", "--since", found[1])
				n.CLI("audit", "list", "--since", found[1])
			}
		})

		inprocess.Run(t, "a local time is read in its zone", func(t *testing.T) {
			// In the east, this wall clock time was two hours ago. In the west, it is still to come.
			wall := time.Now().UTC().Add(6 * time.Hour).Format("2006-01-02 15:04")
			harness.Says(t, n.CLI("history", "read", "cmd/#", "--since", wall, "--time-zone", "+08:00"), commands...)
			if out := n.CLI("history", "read", "cmd/#", "--since", wall, "--time-zone", "-08:00"); strings.Contains(out, "cmd/valve17") {
				t.Errorf("messages from the future:\n%s", out)
			}
			harness.Says(t, n.CLI("history", "read", "cmd/#", "--since", "yesterday"), commands...)
		})
	})
}
