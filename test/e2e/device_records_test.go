//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	"github.com/eclipse/paho.mqtt.golang"
	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// pahoOnce connects a client that does not reconnect.
func pahoOnce(t *testing.T, n *harness.Node, id, name string) mqtt.Client {
	t.Helper()
	client := mqtt.NewClient(mqtt.NewClientOptions().AddBroker("tcp://" + n.Plain).SetClientID(id).SetUsername(name).SetPassword(harness.Password).
		SetAutoReconnect(false).SetKeepAlive(10 * time.Minute))
	if token := client.Connect(); !token.WaitTimeout(harness.Patience) || token.Error() != nil {
		t.Fatalf("%s connects: %v", id, token.Error())
	}
	t.Cleanup(func() { client.Disconnect(0) })
	return client
}

func mosquittoArgs(n *harness.Node, id string, more ...string) []string {
	host, port, _ := net.SplitHostPort(n.Plain)
	return append([]string{"-h", host, "-p", port, "-u", harness.User, "-P", harness.Password, "-i", id, "-t", "x"}, more...)
}

// freezeMosquitto stops a mosquitto_sub, with a keep alive of 5 seconds, once it is connected.
func freezeMosquitto(t *testing.T, n *harness.Node, id string) {
	t.Helper()
	p, err := process.Start(filepath.Join(t.TempDir(), "log"), nil, "mosquitto_sub", mosquittoArgs(n, id, "-k", "5")...)
	setup.Must(t, err)
	t.Cleanup(p.Kill)
	n.AwaitDevices([]string{id}, id, "--state", "online")
	setup.Must(t, p.Signal(syscall.SIGSTOP))
}

// disconnectInEveryWay names each client after the reason for which it is disconnected. It kills a node.
func disconnectInEveryWay(t *testing.T, c *harness.Cluster) {
	t.Helper()
	a, b, dies := c.Leader(), c.Followers()[0], c.Followers()[1]
	freezeMosquitto(t, a, "keep_alive_timeout")
	_, err := harness.Shell(t, harness.Patience, "mosquitto_pub", mosquittoArgs(b, "disconnect", "-m", "1")...)
	setup.Must(t, err)
	conn, err := harness.DialTCP(t, b.Plain)
	setup.Must(t, err)
	v5 := paho.NewClient(paho.ClientConfig{Conn: conn})
	_, err = v5.Connect(t.Context(), &paho.Connect{
		ClientID: "disconnect_with_will", CleanStart: true, Username: harness.User, UsernameFlag: true, Password: []byte(harness.Password), PasswordFlag: true,
	})
	setup.Must(t, err)
	setup.Must(t, v5.Disconnect(&paho.Disconnect{ReasonCode: 0x04}))
	c.AddUser("leaver", harness.Password)
	pahoOnce(t, b, "access_revoked", "leaver")
	for _, id := range []string{"taken_over", "kicked", "session_ended", "banned"} {
		pahoOnce(t, b, id, harness.User)
	}
	pahoOnce(t, a, "taken_over", harness.User).Disconnect(uint(harness.Patience.Milliseconds()))
	a.CLI("user", "disable", "leaver")
	a.CLI("session", "kick", "kicked")
	a.CLI("session", "end", "session_ended")
	a.CLI("ban", "add", "client", "banned")

	// Libraries cannot be made to do these three on demand.
	c.Must(b.Connect(harness.Clean("protocol_error")).Send([]byte{0xD0, 0}))
	c.Must(b.Connect(harness.Clean("connection_closed")).Close())
	reset := b.Connect(harness.Clean("connection_reset"))
	socket := reset.Conn.(*tls.Conn).NetConn().(*net.TCPConn)
	c.Must(socket.SetLinger(0))
	c.Must(socket.Close())

	pahoOnce(t, dies, "node_died", harness.User)
	dies.Kill()
	a.AwaitDevices([]string{"node_died"}, "node_died", "--state", "offline")
	pahoOnce(t, b, "drained", harness.User)
	dies.Restart()
	b.CLI("drain")
}

// Each kind of disconnect has its own reason, and all nodes report the same after a restart.
func TestDeviceRecordsReasons(t *testing.T) {
	harness.Need(t, "mosquitto_sub", "mosquitto_pub")
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Flags: []string{"--log.connections=true", "--drain.delay=0s"}})
	first := c.Leader()
	disconnectInEveryWay(t, c)
	reasons := []string{
		"access_revoked", "banned", "connection_closed", "connection_reset", "disconnect", "disconnect_with_will", "drained",
		"keep_alive_timeout", "kicked", "node_died", "protocol_error", "session_ended", "taken_over",
	}
	first.AwaitDevices(reasons, "--state", "offline")
	read := func(n *harness.Node) map[string]harness.DeviceRecord {
		all := map[string]harness.DeviceRecord{}
		for _, id := range reasons {
			var d harness.DeviceRecord
			n.DecodeCLI(&d, "device", "show", id)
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
	harness.Says(t, first.Tail(1000), "client disconnected", "reason=keep_alive_timeout")
	t.Log("\n" + first.CLI("device", "list") + "\n" + first.CLI("device", "show", "taken_over"))

	c.KillAll()
	c.StartAll()
	c.WaitWhole()
	for _, n := range c.Nodes {
		if diff := cmp.Diff(before, read(n)); diff != "" {
			t.Errorf("%s after the restart (-before +after):\n%s", n.ID, diff)
		}
	}
	first.CLI("verify")
}
