//go:build linux

package storage

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestWakeUpsDoNotEvictCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		n.CLI("history", "set", "commands", "cmd/#", "--max-age", "90d", "--max-bytes", "64KiB", "--receipts")
		for range 50 {
			for _, o := range []rawmqtt.Connect{harness.Persistent("meter", 3600), harness.Clean("sensor")} {
				c := n.Connect(o)
				c.Sub(rawmqtt.Sub("cmd/"+o.ClientID, 1))
				c.Disconnect(0)
				if _, err := c.AwaitClose(harness.Patience); err != nil && !strings.Contains(err.Error(), "closed") {
					t.Fatal(err)
				}
			}
		}
		awaitOffline(n, 2)
		var h struct {
			ReceiptBytes int `json:"receipt_bytes"`
		}
		if harness.DecodeJSON(t, n.CLI("history", "show", "commands", "-o", "json"), &h); h.ReceiptBytes != 0 {
			t.Errorf("100 connections without a message take %d bytes", h.ReceiptBytes)
		}
		n.Connect(harness.Clean("backend")).Pub("cmd/sensor", 1, false, "calibrate")
		harness.Says(t, n.CLI("receipt", "sensor"), "cmd/sensor", "the client was offline")
	})
}

func awaitOffline(n *harness.Node, devices int) {
	n.T.Helper()
	harness.Await(n.T, harness.Patience, func() bool {
		return strings.Count(n.CLI("device", "list", "--state", "offline"), " offline ") == devices
	},
		func() string { return n.CLI("device", "list") })
}

func TestWhoMissedABroadcast(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		n := c.Nodes[0]
		n.CLI("user", "import", c.File("users.csv", "name,password,roles\nvalves,pw-valves,valve\n"))
		n.CLI("history", "set", "commands", "cmd/#", "--receipts")
		connect := func(o rawmqtt.Connect, filter string) *harness.Client {
			device := n.As("valves").Must(t, o)
			device.Sub(rawmqtt.Sub(filter, 1))
			return device
		}
		awake := connect(harness.Clean("awake"), "cmd/all")
		connect(harness.Clean("asleep"), "cmd/+").Disconnect(0)
		connect(harness.Persistent("patient", 3600), "cmd/all").Disconnect(0)
		connect(harness.Persistent("misconfigured", 3600), "cmd/al").Disconnect(0)
		awaitOffline(n, 3)
		n.CLI("setting", "set", "alarms.offline_thresholds", "valve=1d")
		connect(harness.Clean(""), "cmd/all")
		n.Connect(harness.Clean("backend")).Pub("cmd/all", 1, false, "close")
		awake.Messages(1, harness.Patience)
		time.Sleep(time.Millisecond) // A device counts as older than the messages of the millisecond in which it came.
		connect(harness.Persistent("new", 3600), "cmd/all")

		var out string
		harness.Await(t, harness.Patience, func() bool {
			out = n.CLI("history", "missed", "cmd/all")
			return strings.Contains(out, "1 yes")
		}, func() string { return out })
		rows := func(text string) string {
			return fmt.Sprint(regexp.MustCompile(`(?m)^[a-z]+ +\w+`).FindAllString(regexp.MustCompile(` +`).ReplaceAllString(text, " "), -1))
		}
		if got, want := rows(out), "[asleep no patient queued]"; got != want {
			t.Errorf("got %s, want %s:\n%s", got, want, out)
		}
		out = n.CLI("history", "missed", "--at", strings.Fields(out)[1], "--role", "valve")
		if got, want := rows(out), "[asleep no misconfigured no patient queued]"; got != want {
			t.Errorf("by role: got %s, want %s:\n%s", got, want, out)
		}
		harness.Says(t, out, "they connect without a client ID: 1")
		n.RefusesCLI([]string{"receipt", "$user/valves", "--topic", "cmd/all"})
		_, misspelt := n.TryCLI("", "history", "missed", "cmd/all", "--role", "valv")
		harness.Says(t, fmt.Sprint(misspelt), `no device with the role "valv"`)
		n.RefusesCLI([]string{"history", "missed", "cmd/never"})
	})
}

func TestTrimmedMessagesAreNotCounted(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		n.CLI("history", "set", "plant", "plant/#")
		sensor := n.Connect(harness.Clean("sensor"))
		sensor.Pub("plant/old", 1, false, "1")
		time.Sleep(20 * time.Millisecond) // The trim needs a time between the two.
		sensor.Pub("plant/new", 1, false, "2")
		var before, after struct {
			Messages       int
			Oldest, Newest time.Time
		}
		harness.DecodeJSON(t, n.CLI("history", "show", "plant", "-o", "json"), &before)
		n.CLI("history", "trim", "plant", "--yes", "--before", before.Oldest.Add(time.Millisecond).Format(time.RFC3339Nano))
		if harness.DecodeJSON(t, n.CLI("history", "show", "plant", "-o", "json"), &after); after.Messages != 1 || !after.Oldest.Equal(before.Newest) {
			t.Errorf("%+v became %+v", before, after)
		}
	})
}
