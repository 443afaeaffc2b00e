//go:build linux

package interop

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// nodeREDPatience bounds a wait for Node-RED, which loads thousands of files when it starts.
const nodeREDPatience = 3 * time.Minute

// nodeRED runs nodered/flows.json, whose two inputs both match plant/line1/alarm. Each publishes what it gets below
// seen/, one of them with a message expiry interval of 0.
type nodeRED struct {
	t      *testing.T
	log    string
	sensor mqtt.Client

	mu   sync.Mutex
	seen []string // "TOPIC PAYLOAD"
}

// startNodeRED returns when both inputs are subscribed.
func startNodeRED(t *testing.T, b *broker) *nodeRED {
	t.Helper()
	dir := t.TempDir()
	r := &nodeRED{t: t, log: filepath.Join(dir, "log")}
	r.sensor = mqtt.NewClient(mqtt.NewClientOptions().AddBroker("tcp://" + b.nodes[0].tcp))
	r.complete(r.sensor.Connect())
	t.Cleanup(func() { r.sensor.Disconnect(0) })
	r.complete(r.sensor.Subscribe("seen/#", 1, func(_ mqtt.Client, m mqtt.Message) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.seen = append(r.seen, m.Topic()+" "+string(m.Payload()))
	}))
	r.complete(r.sensor.Publish("plant/line1/alarm", 1, true, "retained"))

	flows, err := os.ReadFile("nodered/flows.json")
	setup.Must(t, err)
	setup.Must(t, os.WriteFile(filepath.Join(dir, "flows.json"), flows, 0o600))
	// Without the editor and the HTTP nodes, Node-RED opens no port.
	const settings = `module.exports = {uiHost: "127.0.0.1", httpAdminRoot: false, httpNodeRoot: false, flowFile: "flows.json",
		credentialSecret: false, telemetry: {enabled: false, updateNotification: false}}`
	setup.Must(t, os.WriteFile(filepath.Join(dir, "settings.js"), []byte(settings), 0o600))
	host, port, err := net.SplitHostPort(b.nodes[len(b.nodes)-1].tcp)
	setup.Must(t, err)
	p, err := process.Start(r.log, append(os.Environ(), "MQTT_HOST="+host, "MQTT_PORT="+port),
		"node", "nodered/node_modules/node-red/red.js", "--no-telemetry", "--userDir", dir)
	setup.Must(t, err)
	t.Cleanup(p.Kill)
	r.wantOnceAtEachInput("retained")
	return r
}

func (r *nodeRED) complete(token mqtt.Token) {
	r.t.Helper()
	if !token.WaitTimeout(patience) {
		r.t.Fatal("the broker did not answer")
	}
	setup.Must(r.t, token.Error())
}

// wantOnceAtEachInput checks that each input fired once for each payload since the last call, and for nothing else.
func (r *nodeRED) wantOnceAtEachInput(payloads ...string) {
	r.t.Helper()
	var got, want []string
	for _, p := range payloads {
		want = append(want, "seen/alarm "+p, "seen/all "+p)
	}
	within(nodeREDPatience, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		got, r.seen = append(got, r.seen...), nil
		return len(got) >= len(want)
	})
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		log, err := os.ReadFile(r.log)
		r.t.Fatalf("got %q, want %q; Node-RED's log (%v):\n%s", got, want, err, log)
	}
}

func (r *nodeRED) checkOverlappingInputs() {
	r.t.Helper()
	for qos := range byte(3) {
		payload := fmt.Sprint("QoS ", qos)
		r.complete(r.sensor.Publish("plant/line1/alarm", qos, false, payload))
		r.wantOnceAtEachInput(payload)
	}
	r.complete(r.sensor.Publish("plant/line1/alarm", 2, false, "last")) // A duplicate would come before it.
	r.wantOnceAtEachInput("last")
}

func TestNodeREDOverlappingInputs(t *testing.T) {
	t.Run("mosquitto", func(t *testing.T) {
		t.Parallel()
		startNodeRED(t, start(t, "mosquitto")).checkOverlappingInputs()
	})
	t.Run("three", func(t *testing.T) {
		t.Parallel()
		b := start(t, "three")
		r := startNodeRED(t, b)
		r.checkOverlappingInputs()

		// With the single copy of an upgraded cluster, neither input fires, and problems names the setting.
		run := func(args ...string) string {
			out, err := b.nodes[2].ours.RunCommand(t.Context(), "", args...)
			setup.Must(t, err)
			return out
		}
		run("setting", "set", "subscriptions.overlap", "single")
		r.complete(r.sensor.Publish("plant/line1/alarm", 1, false, "discarded"))
		await(t, func() bool { return strings.Contains(run("problems"), "subscriptions.overlap separate") },
			func() string { return run("problems") })
		run("setting", "unset", "subscriptions.overlap") // The default of a new cluster applies again.
		r.complete(r.sensor.Publish("plant/line1/alarm", 2, false, "again"))
		r.wantOnceAtEachInput("again")
	})
}
