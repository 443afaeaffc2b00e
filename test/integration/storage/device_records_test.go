//go:build linux

package storage

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestDeviceRecordsCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		n := c.Nodes[0]
		c.AddUser("spare", harness.Password)
		const valve = "hall/2+#\u202e"
		away := n.Connect(harness.Persistent(valve, 3600))
		away.Sub(rawmqtt.Sub("cmd/#", 1))
		c.Must(away.Disconnect(0))
		for range 6 {
			conn := n.Connect(harness.Clean("dev10")) // each takes the previous connection over
			t.Cleanup(func() { _ = conn.Close() })
		}
		sender := n.Connect(harness.Clean("dev9"))
		n.AwaitDevices([]string{"dev9", "dev10", valve})
		n.AwaitDevices([]string{valve}, "--offline-for", "0s")
		n.AwaitDevices(nil, "--offline-for", "3d")
		n.AwaitDevices([]string{"dev10"}, "--state", "flapping")
		n.AwaitDevices([]string{"dev10"}, "--sort", "reconnects", "--limit", "1")
		n.AwaitDevices([]string{"spare"}, "--never-connected")
		for _, payload := range []string{"open", "shut\x1b[2J", "open again"} {
			sender.Pub("cmd/valve", 1, false, payload)
		}

		var online harness.DeviceRecord
		if n.DecodeCLI(&online, "device", "show", "dev9"); online.State != "online" || online.Approximate || online.User != harness.User {
			t.Errorf("a connected device: %+v", online)
		}
		queue := n.CLI("session", "show", valve, "--messages", "--limit", "2")
		if !strings.Contains(queue, "cmd/valve") || !strings.Contains(queue, "shut") || strings.Contains(queue, "open again") || strings.ContainsAny(queue, "\x1b\u202e") {
			t.Errorf("the first two queued messages:\n%q", queue)
		}
		var sessions []struct{ Client string }
		if n.DecodeCLI(&sessions, "session", "list", "--state", "offline"); len(sessions) != 1 || sessions[0].Client != valve {
			t.Errorf("offline sessions: %q", sessions)
		}
		n.CLI("session", "purge", valve)
		shown := n.CLI("device", "show", valve)
		if !strings.Contains(shown, "cmd/# (QoS 1)") || !strings.Contains(shown, "purged") || strings.Contains(shown, "\u202e") {
			t.Errorf("the timeline:\n%q", shown)
		}
		t.Log("\n" + queue + "\n" + shown)
		for _, args := range [][]string{{"forget", "dev9"}, {"show", "nobody"}, {"show", "dev9", "--since", "soon"}, {"list", "--sort", "size"}} {
			n.RefusesCLI(append([]string{"device"}, args...))
		}

		n.CLI("device", "forget", valve)
		if out, err := n.TryCLI("", "device", "show", valve); err == nil || !strings.Contains(n.CLI("audit", "list"), "device/forget") {
			t.Errorf("after device forget: %s\n%s", out, n.CLI("audit", "list"))
		}
		// No client causes a later entry, so the leader has to add the one that evicts.
		c.Must(sender.Disconnect(0))
		n.AwaitDevices([]string{"dev9"}, "--state", "offline")
		n.CLI("setting", "set", "devices.max", "1")
		n.AwaitDevices([]string{"dev10"})
		if got := n.Metric(`mqcluster_cluster_devices{state="online"}`); got != 1 {
			t.Errorf("the metric counts %v online devices", got)
		}
	})
}
