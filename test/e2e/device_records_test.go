//go:build linux

package e2e

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// deviceRecord is what device list and device show print.
type deviceRecord struct {
	Client, State, User, Address string
	LastSeen                     time.Time `json:"last_seen"`
	Approximate                  bool      `json:"last_seen_approximate"`
	Last                         struct {
		At     time.Time
		Reason string
	} `json:"last_disconnect"`
	Events []struct{ Kind, Reason, Text string }
}

func (n *Node) decodeCLI(into any, args ...string) {
	n.t.Helper()
	setup.Must(n.t, json.Unmarshal([]byte(n.CLI(append(args, "-o", "json")...)), into))
}

// awaitDevices waits until device list shows exactly these client IDs, or users for --never-connected.
func (n *Node) awaitDevices(want []string, flags ...string) {
	n.t.Helper()
	var got []string
	await(n.t, 2*patience, func() bool {
		var list []deviceRecord
		n.decodeCLI(&list, append([]string{"device", "list"}, flags...)...)
		got = nil
		for _, d := range list {
			if d.Client == "" {
				d.Client = d.User
			}
			got = append(got, d.Client)
		}
		return slices.Equal(got, want)
	}, func() string { return fmt.Sprintf("device list %q on %s shows %q, want %q", flags, n.ID, got, want) })
}

// pahoOnce connects a client that does not reconnect.
func pahoOnce(t *testing.T, n *Node, id, name string) mqtt.Client {
	t.Helper()
	client := mqtt.NewClient(mqtt.NewClientOptions().AddBroker("tcp://" + n.Plain).SetClientID(id).SetUsername(name).SetPassword(password).
		SetAutoReconnect(false).SetKeepAlive(10 * time.Minute))
	if token := client.Connect(); !token.WaitTimeout(patience) || token.Error() != nil {
		t.Fatalf("%s connects: %v", id, token.Error())
	}
	t.Cleanup(func() { client.Disconnect(0) })
	return client
}

func mosquittoArgs(n *Node, id string, more ...string) []string {
	host, port, _ := net.SplitHostPort(n.Plain)
	return append([]string{"-h", host, "-p", port, "-u", user, "-P", password, "-i", id, "-t", "x"}, more...)
}

// freezeMosquitto stops a mosquitto_sub, with a keep alive of 5 seconds, once it is connected.
func freezeMosquitto(t *testing.T, n *Node, id string) {
	t.Helper()
	p, err := process.Start(filepath.Join(t.TempDir(), "log"), nil, "mosquitto_sub", mosquittoArgs(n, id, "-k", "5")...)
	setup.Must(t, err)
	t.Cleanup(p.Kill)
	n.awaitDevices([]string{id}, id, "--state", "online")
	setup.Must(t, p.Signal(syscall.SIGSTOP))
}

// disconnectInEveryWay names each client after the reason for which it is disconnected. It kills a node.
func disconnectInEveryWay(t *testing.T, c *Cluster) {
	t.Helper()
	a, b, dies := c.Leader(), c.Followers()[0], c.Followers()[1]
	freezeMosquitto(t, a, "keep_alive_timeout")
	_, err := shell(t, patience, "mosquitto_pub", mosquittoArgs(b, "disconnect", "-m", "1")...)
	setup.Must(t, err)
	conn, err := dialTCP(t, b.Plain)
	setup.Must(t, err)
	v5 := paho.NewClient(paho.ClientConfig{Conn: conn})
	_, err = v5.Connect(t.Context(), &paho.Connect{
		ClientID: "disconnect_with_will", CleanStart: true, Username: user, UsernameFlag: true, Password: []byte(password), PasswordFlag: true,
	})
	setup.Must(t, err)
	setup.Must(t, v5.Disconnect(&paho.Disconnect{ReasonCode: 0x04}))
	c.addUser("leaver", password)
	pahoOnce(t, b, "access_revoked", "leaver")
	for _, id := range []string{"taken_over", "kicked", "session_ended", "banned"} {
		pahoOnce(t, b, id, user)
	}
	pahoOnce(t, a, "taken_over", user).Disconnect(uint(patience.Milliseconds()))
	a.CLI("user", "disable", "leaver")
	a.CLI("session", "kick", "kicked")
	a.CLI("session", "end", "session_ended")
	a.CLI("ban", "add", "client", "banned")

	// Libraries cannot be made to do these three on demand.
	c.must(b.Connect(clean("protocol_error")).Send([]byte{0xD0, 0}))
	c.must(b.Connect(clean("connection_closed")).Close())
	reset := b.Connect(clean("connection_reset"))
	socket := reset.Conn.(*tls.Conn).NetConn().(*net.TCPConn)
	c.must(socket.SetLinger(0))
	c.must(socket.Close())

	pahoOnce(t, dies, "node_died", user)
	dies.Kill()
	a.awaitDevices([]string{"node_died"}, "node_died", "--state", "offline")
	pahoOnce(t, b, "drained", user)
	dies.Restart()
	b.CLI("drain")
}

// Each kind of disconnect has its own reason, and all nodes report the same after a restart.
func TestDeviceRecordsReasons(t *testing.T) {
	need(t, "mosquitto_sub", "mosquitto_pub")
	t.Parallel()
	c := NewCluster(t, Options{Flags: []string{"--log.connections=true", "--drain.delay=0s"}})
	first := c.Leader()
	disconnectInEveryWay(t, c)
	reasons := []string{
		"access_revoked", "banned", "connection_closed", "connection_reset", "disconnect", "disconnect_with_will", "drained",
		"keep_alive_timeout", "kicked", "node_died", "protocol_error", "session_ended", "taken_over",
	}
	first.awaitDevices(reasons, "--state", "offline")
	read := func(n *Node) map[string]deviceRecord {
		all := map[string]deviceRecord{}
		for _, id := range reasons {
			var d deviceRecord
			n.decodeCLI(&d, "device", "show", id)
			all[id] = d
		}
		return all
	}
	before := read(first)
	for id, d := range before {
		// The oldest event is the first connect, and the next one its end.
		if n := len(d.Events); n < 2 || d.Events[n-2].Reason != id || d.Last.Reason != id && id != "taken_over" || d.Approximate != (id == "node_died" || id == "session_ended") {
			t.Errorf("%s: %+v", id, d)
		}
	}
	if d := before["keep_alive_timeout"]; d.Last.At.Sub(d.LastSeen) < 7*time.Second {
		t.Errorf("last seen at %v, and timed out at %v", d.LastSeen, d.Last.At)
	}
	if d := before["taken_over"]; !strings.Contains(fmt.Sprint(d.Events), "taken over by a newer connection from "+d.Address) {
		t.Errorf("the takeover does not name %s: %+v", d.Address, d.Events)
	}
	says(t, first.tail(1000), "client disconnected", "reason=keep_alive_timeout")
	t.Log("\n" + first.CLI("device", "list") + "\n" + first.CLI("device", "show", "taken_over"))

	c.killAll()
	c.startAll()
	c.WaitWhole()
	for _, n := range c.Nodes {
		if diff := cmp.Diff(before, read(n)); diff != "" {
			t.Errorf("%s after the restart (-before +after):\n%s", n.ID, diff)
		}
	}
	first.CLI("verify")
}

func TestDeviceRecordsCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1})
		n := c.Nodes[0]
		c.addUser("spare", password)
		const valve = "hall/2+#\u202e"
		away := n.Connect(persistent(valve, 3600))
		away.Sub(rawmqtt.Sub("cmd/#", 1))
		c.must(away.Disconnect(0))
		for range 6 {
			conn := n.Connect(clean("dev10")) // each takes the previous connection over
			t.Cleanup(func() { _ = conn.Close() })
		}
		sender := n.Connect(clean("dev9"))
		n.awaitDevices([]string{"dev9", "dev10", valve})
		n.awaitDevices([]string{valve}, "--offline-for", "0s")
		n.awaitDevices(nil, "--offline-for", "3d")
		n.awaitDevices([]string{"dev10"}, "--state", "flapping")
		n.awaitDevices([]string{"dev10"}, "--sort", "reconnects", "--limit", "1")
		n.awaitDevices([]string{"spare"}, "--never-connected")
		for _, payload := range []string{"open", "shut\x1b[2J", "open again"} {
			sender.Pub("cmd/valve", 1, false, payload)
		}

		var online deviceRecord
		if n.decodeCLI(&online, "device", "show", "dev9"); online.State != "online" || online.Approximate || online.User != user {
			t.Errorf("a connected device: %+v", online)
		}
		queue := n.CLI("session", "show", valve, "--messages", "--limit", "2")
		if !strings.Contains(queue, "cmd/valve") || !strings.Contains(queue, "shut") || strings.Contains(queue, "open again") || strings.ContainsAny(queue, "\x1b\u202e") {
			t.Errorf("the first two queued messages:\n%q", queue)
		}
		var sessions []struct{ Client string }
		if n.decodeCLI(&sessions, "session", "list", "--state", "offline"); len(sessions) != 1 || sessions[0].Client != valve {
			t.Errorf("offline sessions: %q", sessions)
		}
		n.CLI("session", "purge", valve)
		shown := n.CLI("device", "show", valve)
		if !strings.Contains(shown, "cmd/# (QoS 1)") || !strings.Contains(shown, "purged") || strings.Contains(shown, "\u202e") {
			t.Errorf("the timeline:\n%q", shown)
		}
		t.Log("\n" + queue + "\n" + shown)
		for _, args := range [][]string{{"forget", "dev9"}, {"show", "nobody"}, {"show", "dev9", "--since", "soon"}, {"list", "--sort", "size"}} {
			n.refusesCLI(append([]string{"device"}, args...))
		}

		n.CLI("device", "forget", valve)
		if out, err := n.TryCLI("", "device", "show", valve); err == nil || !strings.Contains(n.CLI("audit", "list"), "device/forget") {
			t.Errorf("after device forget: %s\n%s", out, n.CLI("audit", "list"))
		}
		// No client causes a later entry, so the leader has to add the one that evicts.
		c.must(sender.Disconnect(0))
		n.awaitDevices([]string{"dev9"}, "--state", "offline")
		n.CLI("setting", "set", "devices.max", "1")
		n.awaitDevices([]string{"dev10"})
		if got := n.Metric(`mqcluster_cluster_devices{state="online"}`); got != 1 {
			t.Errorf("the metric counts %v online devices", got)
		}
	})
}
