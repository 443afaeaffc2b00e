//go:build linux

package interop

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// replayReader is a stock client that subscribes to a history of numbered messages.
type replayReader struct {
	name, address, filter string
	version               int

	want int // number of its first message

	mu         sync.Mutex
	subscribed bool
	first      int
	count      int
	wrong      string
}

func (r *replayReader) with(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *replayReader) take(topic, payload string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n, err := strconv.Atoi(payload)
	if r.count == 0 {
		r.first = n
	}
	if r.wrong == "" && (err != nil || n != r.first+r.count || strings.Contains(topic, "-gap/") || !strings.HasSuffix(topic, fmt.Sprint("/plant/d", n%10))) {
		r.wrong = fmt.Sprintf("got %q on %s as message %d", payload, topic, r.first+r.count)
	}
	r.count++
}

// run starts a client that is a program. It prints a line for its SUBACK and for each message.
func (r *replayReader) run(t *testing.T, name string, args ...string) {
	cmd := exec.Command(name, args...)
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	setup.Must(t, err)
	setup.Must(t, cmd.Start())
	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			switch topic, payload, _ := strings.Cut(lines.Text(), " "); {
			case strings.EqualFold(topic, "subscribed"):
				r.with(func() { r.subscribed = true })
			case topic != "Client": // mosquitto_sub -d logs each packet
				r.take(topic, payload)
			}
		}
	})
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		reading.Wait()
		_ = cmd.Wait()
	})
}

func (r *replayReader) startPaho(t *testing.T) {
	client := mqtt.NewClient(mqtt.NewClientOptions().AddBroker("tcp://" + r.address).SetKeepAlive(10 * time.Minute))
	t.Cleanup(func() { client.Disconnect(0) })
	if token := client.Connect(); !token.WaitTimeout(patience) || token.Error() != nil {
		t.Fatal(r.name, token.Error())
	}
	token := client.Subscribe(r.filter, 1, func(_ mqtt.Client, m mqtt.Message) { r.take(m.Topic(), string(m.Payload())) })
	subscribed := token.WaitTimeout(patience) && token.Error() == nil
	r.with(func() { r.subscribed = subscribed })
}

func (r *replayReader) startPaho5(t *testing.T) {
	conn, err := net.Dial("tcp", r.address)
	setup.Must(t, err)
	router := paho.NewStandardRouter()
	router.RegisterHandler(r.filter, func(p *paho.Publish) { r.take(p.Topic, string(p.Payload)) })
	client := paho.NewClient(paho.ClientConfig{Conn: packets.NewThreadSafeConn(conn), PacketTimeout: patience, OnPublishReceived: []func(paho.PublishReceived) (bool, error){
		func(p paho.PublishReceived) (bool, error) {
			router.Route(p.Packet.Packet())
			return true, nil
		}}})
	_, err = client.Connect(t.Context(), &paho.Connect{CleanStart: true, KeepAlive: 600})
	setup.Must(t, err)
	t.Cleanup(func() { _ = client.Disconnect(&paho.Disconnect{}) })
	_, err = client.Subscribe(t.Context(), &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: r.filter, QoS: 1}}})
	r.with(func() { r.subscribed = err == nil })
}

func (r *replayReader) start(t *testing.T) {
	host, port, _ := net.SplitHostPort(r.address)
	version := strconv.Itoa(r.version)
	switch {
	case r.name == "mosquitto_sub":
		r.run(t, "stdbuf", "-oL", "mosquitto_sub", "-h", host, "-p", port, "-V", map[int]string{4: "311", 5: "5"}[r.version], "-k", "600", "-q", "1", "-d", "-v", "-t", r.filter)
	case r.name == "Paho for Python":
		r.run(t, "/usr/bin/python3", "clients/replay.py", host, port, version, r.filter)
	case r.name == "MQTT.js":
		r.run(t, "node", "clients/replay.mjs", host, port, version, r.filter)
	case r.version == 5:
		r.startPaho5(t)
	default:
		r.startPaho(t)
	}
	await(t, func() (is bool) { r.with(func() { is = r.subscribed }); return is }, func() string { return r.name + " has not subscribed" })
}

// publishNumbered publishes the numbers from..to-1 and returns when all are acknowledged.
func publishNumbered(t *testing.T, c *rawmqtt.Client, from, to int) {
	t.Helper()
	for ; from < to; from += 200 {
		var b []byte
		n := min(200, to-from)
		for i := range n {
			b = append(b, rawmqtt.Publish{Topic: fmt.Sprint("plant/d", (from+i)%10), QoS: 1, ID: uint16(i + 1), Payload: []byte(strconv.Itoa(from + i))}.Packet(4)...)
		}
		setup.Must(t, c.Send(b))
		for range n {
			if p, err := c.Read(patience); err != nil || p.Type != rawmqtt.PUBACK {
				t.Fatalf("no PUBACK: %v %v", p, err)
			}
		}
	}
}

// TestHistoryReplay has stock clients join a history of small segments midway, with every kind of
// FROM. Each must get every later message once, in order. E2E_LONG=1 sends 200,000 messages.
func TestHistoryReplay(t *testing.T) {
	t.Parallel()
	total, limit := 4000, "512KiB"
	if os.Getenv("E2E_LONG") != "" {
		total, limit = 200_000, "16MiB"
	}
	b := startNodes(t, "three", 3)
	command := func(args ...string) string {
		out, err := b.nodes[0].ours.RunCommand(t.Context(), "", args...)
		setup.Must(t, err)
		return out
	}
	command("acl", "set", "*", "allow both #", "allow subscribe $history/#")
	command("history", "set", "plant", "plant/#", "--max-bytes", limit)
	pub, err := rawmqtt.Dial(t.Context(), b.nodes[0].tcp, nil, 4)
	setup.Must(t, err)
	defer pub.Close()
	_, err = pub.Connect(rawmqtt.Connect{Version: 4, ClientID: "publisher", CleanStart: true})
	setup.Must(t, err)

	// The message at mark is the first of its millisecond, so a time selects it exactly.
	mark, sent := total/4, total/2
	newest := func() (offset string, at time.Time) {
		offset = strings.Split(strings.Split(command("history", "read", "plant/#", "--last", "1", "-o", "csv"), "\n")[1], ",")[1]
		millis, _ := strconv.ParseInt(strings.Split(offset, "-")[0], 10, 64)
		return offset, time.UnixMilli(millis).UTC()
	}
	publishNumbered(t, pub, 0, mark)
	offset, before := newest()
	await(t, func() bool { return time.Since(before) > 10*time.Millisecond }, func() string { return "the clock stands still" })
	publishNumbered(t, pub, mark, mark+1)
	_, at := newest()
	publishNumbered(t, pub, mark+1, sent)

	var readers []*replayReader
	froms := []string{"earliest", "latest", "last10", "1h", at.Format(time.RFC3339Nano), strconv.FormatInt(at.UnixMicro(), 10), offset, "earliest"}
	step := (total - sent) / len(froms)
	for i, from := range froms {
		r := &replayReader{
			name: []string{"Paho for Python", "MQTT.js", "mosquitto_sub", "Paho for Go"}[i%4], version: 4 + i/4,
			address: b.nodes[i%3].tcp, filter: "$history/" + from + "/+/plant/#",
		}
		switch r.want = mark; from {
		case "earliest", "1h":
			r.want = 0
		case "latest":
			r.want = sent
		case "last10":
			r.want = sent - 10
		}
		r.start(t)
		publishNumbered(t, pub, sent, sent+step) // while it catches up
		readers, sent = append(readers, r), sent+step
	}
	for _, r := range readers {
		// Each wait is for progress, so that a slow client is no failure.
		for count, done := 0, false; !done; {
			await(t, func() (moved bool) {
				r.with(func() { moved, count, done = r.count > count, r.count, r.wrong != "" || r.first+r.count >= total })
				return moved || done
			}, func() string { return fmt.Sprintf("%s, %s: %d messages, then no more", r.name, r.filter, count) })
		}
		r.with(func() {
			t.Logf("%s, protocol %d, %s: %d messages from %d on", r.name, r.version, r.filter, r.count, r.first)
			if r.wrong != "" || r.first != r.want || r.first+r.count != total {
				t.Errorf("%s, %s: want the messages from %d to %d. %s", r.name, r.filter, r.want, total-1, r.wrong)
			}
		})
	}
	t.Log(command("history", "show", "plant"))
}
