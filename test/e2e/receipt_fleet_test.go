//go:build linux

package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestWakeUpsDoNotEvictCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := NewCluster(t, Options{Nodes: 1}).Nodes[0]
		n.CLI("history", "set", "commands", "cmd/#", "--max-age", "90d", "--max-bytes", "64KiB", "--receipts")
		for range 50 {
			for _, o := range []rawmqtt.Connect{persistent("meter", 3600), clean("sensor")} {
				c := n.Connect(o)
				c.Sub(rawmqtt.Sub("cmd/"+o.ClientID, 1))
				c.Disconnect(0)
				if _, err := c.AwaitClose(patience); err != nil && !strings.Contains(err.Error(), "closed") {
					t.Fatal(err)
				}
			}
		}
		n.awaitOffline(2)
		var h struct {
			ReceiptBytes int `json:"receipt_bytes"`
		}
		if decode(t, n.CLI("history", "show", "commands", "-o", "json"), &h); h.ReceiptBytes != 0 {
			t.Errorf("100 connections without a message take %d bytes", h.ReceiptBytes)
		}
		n.Connect(clean("backend")).Pub("cmd/sensor", 1, false, "calibrate")
		says(t, n.CLI("receipt", "sensor"), "cmd/sensor", "the client was offline")
	})
}

func (n *Node) awaitOffline(devices int) {
	n.t.Helper()
	await(n.t, patience, func() bool {
		return strings.Count(n.CLI("device", "list", "--state", "offline"), " offline ") == devices
	},
		func() string { return n.CLI("device", "list") })
}

func TestWhoMissedABroadcast(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1})
		n := c.Nodes[0]
		n.CLI("user", "import", c.file("users.csv", "name,password,roles\nvalves,pw-valves,valve\n"))
		n.CLI("history", "set", "commands", "cmd/#", "--receipts")
		connect := func(o rawmqtt.Connect, filter string) *Client {
			device := n.as("valves").must(t, o)
			device.Sub(rawmqtt.Sub(filter, 1))
			return device
		}
		awake := connect(clean("awake"), "cmd/all")
		connect(clean("asleep"), "cmd/+").Disconnect(0)
		connect(persistent("patient", 3600), "cmd/all").Disconnect(0)
		connect(persistent("misconfigured", 3600), "cmd/al").Disconnect(0)
		n.awaitOffline(3)
		n.CLI("setting", "set", "alarms.offline_thresholds", "valve=1d")
		connect(clean(""), "cmd/all")
		n.Connect(clean("backend")).Pub("cmd/all", 1, false, "close")
		awake.Messages(1, patience)
		time.Sleep(time.Millisecond) // A device counts as older than the messages of the millisecond in which it came.
		connect(persistent("new", 3600), "cmd/all")

		var out string
		await(t, patience, func() bool {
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
		says(t, out, "they connect without a client ID: 1")
		n.refusesCLI([]string{"receipt", "$user/valves", "--topic", "cmd/all"})
		_, misspelt := n.TryCLI("", "history", "missed", "cmd/all", "--role", "valv")
		says(t, fmt.Sprint(misspelt), `no device with the role "valv"`)
		n.refusesCLI([]string{"history", "missed", "cmd/never"})
	})
}

func TestTrimmedMessagesAreNotCounted(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := NewCluster(t, Options{Nodes: 1}).Nodes[0]
		n.CLI("history", "set", "plant", "plant/#")
		sensor := n.Connect(clean("sensor"))
		sensor.Pub("plant/old", 1, false, "1")
		time.Sleep(20 * time.Millisecond) // The trim needs a time between the two.
		sensor.Pub("plant/new", 1, false, "2")
		var before, after struct {
			Messages       int
			Oldest, Newest time.Time
		}
		decode(t, n.CLI("history", "show", "plant", "-o", "json"), &before)
		n.CLI("history", "trim", "plant", "--yes", "--before", before.Oldest.Add(time.Millisecond).Format(time.RFC3339Nano))
		if decode(t, n.CLI("history", "show", "plant", "-o", "json"), &after); after.Messages != 1 || !after.Oldest.Equal(before.Newest) {
			t.Errorf("%+v became %+v", before, after)
		}
	})
}
