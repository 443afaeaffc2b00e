//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// setAlarmWebhook starts a server, and makes it the webhook of the whole cluster.
func (n *Node) setAlarmWebhook() *alarmHook {
	n.t.Helper()
	hook := &alarmHook{t: n.t}
	server := startHTTPServer(n.t, hook)
	n.t.Cleanup(server.Close)
	if out, err := n.TryCLI(server.URL+"/"+alarmSecret+"\n", "alarm", "webhook", "set", "--url-file", "-"); err != nil {
		n.t.Fatalf("%s: %v", out, err)
	}
	return hook
}

func TestAlarmWebhookOfTheCluster(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{})
		n := c.Followers()[0]
		n.setAlarmWebhook()
		n.CLI("alarm", "webhook", "set", "--min-level", "warning")
		n.CLI("ca", "rotate")
		n.CLI("ca", "retire", "--force")
		if out := c.Leader().CLI("alarm", "test"); strings.Count(out, "the json webhook accepted the alarm") != len(c.Nodes) {
			t.Errorf("after a change of the CA:\n%s", out)
		}
		shown := n.CLI("alarm", "webhook", "show") + n.CLI("alarm", "list", "-o", "json") + n.CLI("audit", "list", "-o", "json") + n.Log()
		if says(t, shown, "min level  warning", "alarm/webhook/set"); strings.Contains(shown, alarmSecret) {
			t.Errorf("the URL is shown:\n%s", shown)
		}
		says(t, n.CLI("alarm", "webhook", "remove"), "is removed")
		says(t, n.CLI("alarm", "webhook", "remove"), "nothing to do")
		says(t, n.CLI("alarm", "test"), "no node has an alarm webhook")
	})
}

func (n *Node) awaitAlarmList(words string, present bool) {
	n.t.Helper()
	var list string
	await(n.t, 2*patience, func() bool {
		list = n.CLI("alarm", "list")
		return strings.Contains(list, words) == present
	}, func() string { return fmt.Sprintf("%q is to be listed: %t, in:\n%s", words, present, list) })
}

func TestSilencingADevice(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := NewCluster(t, Options{Nodes: 1}).Nodes[0]
		n.CLI("acl", "set", "*", "deny publish forbidden")
		bench := n.Connect(clean("test-bench"))
		for range 5 {
			bench.mayPublish(map[string]bool{"forbidden": false})
		}
		n.awaitAlarmList("is being refused", true)
		for range 2 {
			says(t, n.CLI("alarm", "silence", "--device", "test-bench", "--note", "lab"), "silence 1 is set: device test-bench")
		}
		n.awaitAlarmList("is being refused", false)
		says(t, n.CLI("alarm", "silence", "--kind", "few_voters", "--for", "2h"), "silence 2 is set")
		says(t, n.CLI("alarm", "list"), "silenced", "device test-bench", "lab")
		says(t, n.CLI("alarm", "unsilence", "1"), "has ended")
		says(t, n.CLI("alarm", "unsilence", "1"), "nothing to do")
		n.awaitAlarmList("is being refused", true)
		for _, args := range [][]string{{}, {"--device", "", "--for", "1h"}, {"--node", "nowhere", "--for", "1h"}} {
			n.refusesCLI(append([]string{"alarm", "silence"}, args...))
		}
	})
}

// TestSilentTopicAndPowerCut has a gateway that stays connected while one of its topics stops.
func TestSilentTopicAndPowerCut(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{})
		leader, n := c.Leader(), c.Followers()[0]
		hook := n.setAlarmWebhook()
		n.CLI("history", "set", "meters", "meters/#", "--expect-every", "1h")
		gateway := n.Connect(clean("gateway"))
		report := func(except int) {
			for i := range gatewayTopics {
				if i != except {
					gateway.Pub(fmt.Sprint("meters/", i), 1, false, "1")
				}
			}
		}
		report(-1)
		for range 2 {
			n.CLI("clock", "step", "--by", "40m")
			report(7)
		}
		const key = "topics_silent//meters"
		says(t, hook.await("started", key).Text, "1 topic", `"meters/7"`)
		if out := n.CLI("history", "silent", "meters"); strings.Count(out, "meters/") != 1 || !strings.Contains(out, "meters/7") {
			t.Errorf("the silent topics are:\n%s", out)
		}
		leader.Kill()
		leader.Restart()
		c.WaitWhole()
		gateway = n.Connect(clean("gateway"))
		report(-1)
		hook.await("ended", key)

		says(t, n.CLI("history", "forget", "meters", "meters/+"), "forgotten: 50")
		n.CLI("history", "set", "meters", "--expect-every", "1m")
		report(-1)
		c.killAll()
		time.Sleep(70 * time.Second) // the power cut, after which the topics would be silent if it counted
		c.startAll()
		c.WaitWhole()
		if out := n.CLI("history", "silent", "meters"); strings.Contains(out, "meters/") {
			t.Errorf("after the power cut, these topics are silent:\n%s", out)
		}
		n.CLI("history", "set", "meters", "--expect-every", "0")
		says(t, hook.await("ended", "cluster_down").Text, "The cluster was down for up to ")
		got := slices.DeleteFunc(alarmLines(hook.all()), func(line string) bool {
			return !strings.HasSuffix(line, key) && !strings.HasSuffix(line, "cluster_down")
		})
		if want := []string{"started " + key, "ended " + key, "started cluster_down", "ended cluster_down"}; !slices.Equal(got, want) {
			t.Errorf("the webhook got %q, want %q", got, want)
		}
	})
}

func TestRestoreIsNotReportedAsAPowerCut(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		old, v := NewCluster(t, Options{Nodes: 1}).Nodes[0], newVault(t)
		hook := old.setAlarmWebhook()
		old.Connect(clean("sensor"))
		path, _ := v.take(old, "b.mqb", "--ca-key")
		time.Sleep(50 * time.Second) // A shorter time without entries is never reported.
		old.Kill()

		n := emptyCluster(t, Options{}).add()
		if out, err := command(t, "", append([]string{"restore", path, "--key-file", v.key}, n.bare(certificatesOnly(n)...)...)...); err != nil {
			t.Fatalf("restore: %v\n%s", err, out)
		}
		n.Restart()
		says(t, hook.await("started", "cluster_restored").Text, "Later changes and alarms are lost")
		hook.await("ended", "cluster_restored")
		// A node calls the webhook only after its second check, and records an outage in its first.
		if history := n.CLI("alarm", "history"); strings.Contains(history, "cluster_down") {
			t.Errorf("the time since the backup is called an outage:\n%s", history)
		}
	})
}

func TestAlarmForADeadDeviceOutlastsItsTimeline(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1, Flags: cheap})
		n := c.Nodes[0]
		n.CLI("user", "import", c.file("users.csv", "name,password,roles\nfreezer,pw-freezer,sensor\n"))
		n.CLI("setting", "set", "alarms.offline_thresholds", "sensor=1s")
		c.must(n.as("freezer").must(t, clean("freezer")).Close())
		n.Connect(clean("tool")).Disconnect(0)
		await(t, 2*patience, func() bool { return strings.Contains(n.CLI("alarm", "history"), "devices_offline") }, func() string { return "no alarm is recorded" })
		n.CLI("clock", "step", "--by", "31d")
		if list := n.CLI("device", "list"); !strings.Contains(list, "freezer") || strings.Contains(list, "tool") {
			t.Errorf("only the watched device must be left:\n%s", list)
		}
		n.CLI("device", "forget", "freezer")
		n.awaitAlarmList("been offline", false)
	})
}
