//go:build linux

package e2e

import (
	"fmt"
	"net"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/eclipse/paho.mqtt.golang"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// loggingDevice logs what it does with each command.
type loggingDevice struct {
	*receiptFleet
	id   string
	conn *harness.Client
	log  map[string]string // by topic: received, unreleased (only PUBREC), acknowledged or refused
	held []*rawmqtt.Packet // commands that came while take waited for a PUBREL
	// want are the answers that must occur, as ANSWER/REASON.
	want   []string
	flags  []string // of mqcluster receipt
	killed bool     // its node was
}

func (f *receiptFleet) device(id string, want ...string) *loggingDevice {
	d := &loggingDevice{receiptFleet: f, id: id, log: map[string]string{}, want: want}
	f.devices = append(f.devices, d)
	return d
}

func (d *loggingDevice) connectTo(n *harness.Node, keep bool, props ...rawmqtt.Property) *loggingDevice {
	o := harness.Clean(d.id)
	if keep {
		o = harness.Persistent(d.id, 3600)
	}
	o.Properties = append(o.Properties, props...)
	d.conn = n.Connect(o)
	d.conn.AutoAck = false
	return d
}

// connect uses the nodes in turn.
func (d *loggingDevice) connect(keep bool, props ...rawmqtt.Property) *loggingDevice {
	return d.connectTo(d.cluster.Nodes[len(d.devices)%len(d.cluster.Nodes)], keep, props...)
}

func (d *loggingDevice) subscribe() *loggingDevice {
	d.conn.Sub(rawmqtt.Sub("cmd/"+d.id+"/#", 2))
	return d
}

func (d *loggingDevice) command(change func(*rawmqtt.Publish)) *loggingDevice {
	d.send(d.id, change)
	return d
}

// take reads n commands, and does with each what the log then says.
func (d *loggingDevice) take(n int, does string) *loggingDevice {
	unreleased := map[uint16]string{}
	for n > 0 || len(unreleased) > 0 {
		switch p := d.read(n > 0); {
		case p.Type == rawmqtt.PUBREL && unreleased[p.ID] != "":
			setup.Must(d.t, d.conn.Ack(p))
			d.log[unreleased[p.ID]] = does
			delete(unreleased, p.ID)
		case p.Type != rawmqtt.PUBLISH:
		case n == 0:
			d.log[p.Topic], d.held = "received", append(d.held, p)
		default:
			d.log[p.Topic] = does
			n--
			switch does {
			case "acknowledged", "unreleased":
				if setup.Must(d.t, d.conn.Ack(p)); p.QoS == 2 && does == "acknowledged" {
					d.log[p.Topic], unreleased[p.ID] = "unreleased", p.Topic
				}
			case "refused":
				setup.Must(d.t, d.conn.Send(rawmqtt.AckPacket(5, []byte{1: rawmqtt.PUBACK, 2: rawmqtt.PUBREC}[p.QoS], p.ID, 0x83)))
			}
		}
	}
	return d
}

// read returns the next packet, or first a held command if one is wanted.
func (d *loggingDevice) read(command bool) (p *rawmqtt.Packet) {
	if command && len(d.held) > 0 {
		p, d.held = d.held[0], d.held[1:]
		return p
	}
	p, err := d.conn.Read(harness.Patience)
	setup.Must(d.t, err)
	return p
}

// drain logs whatever arrives until the connection is closed.
func (d *loggingDevice) drain() *loggingDevice {
	rest, err := d.conn.AwaitClose(harness.Patience)
	setup.Must(d.t, err)
	for _, p := range rest {
		if p.Type == rawmqtt.PUBLISH && d.log[p.Topic] == "" {
			d.log[p.Topic] = "received"
		}
	}
	return d
}

// leave disconnects, and waits until the cluster knows it.
func (d *loggingDevice) leave() *loggingDevice {
	setup.Must(d.t, d.conn.Send(rawmqtt.DisconnectPacket(5, 0)))
	d.drain()
	harness.Await(d.t, harness.Patience, func() bool { return !slices.Contains(d.connected(), d.id) }, func() string { return d.id + " is still online" })
	return d
}

// awaitAnswer waits until n commands have an answer with the given reason.
func (d *loggingDevice) awaitAnswer(reason string, n int) *loggingDevice {
	harness.Await(d.t, harness.Patience, func() bool {
		return strings.Count(fmt.Sprint(d.receipts(d.id)), " "+reason+"}") >= n
	}, func() string { return fmt.Sprintf("%s: %v, want %d times %s", d.id, d.receipts(d.id), n, reason) })
	return d
}

func (f *receiptFleet) scriptedDevices() {
	const keep, discard = true, false
	n, window := f.each, rawmqtt.Int(rawmqtt.ReceiveMaximum, 4)

	f.node.CLI("setting", "set", "queue.max_messages", "5")
	limited := f.device("limited", "no/queue_limit", "no/session_ended").connect(keep).subscribe().leave().command(nil).awaitQueued(5)
	f.node.CLI("session", "end", limited.id)
	f.node.CLI("setting", "set", "queue.max_messages", "100000")

	f.device("acknowledges", "yes/acknowledged").connect(keep).subscribe().leave().command(nil).connect(keep).take(n, "acknowledged").leave()
	f.device("clean", "yes/acknowledged").connect(discard).subscribe().command(nil).take(n, "acknowledged").leave()
	f.device("refuses", "no/refused").connect(keep).subscribe().command(nil).take(n, "refused").leave()
	f.device("half", "sent/incomplete", "no/disconnected").connect(discard, window).subscribe().command(func(p *rawmqtt.Publish) { p.QoS = 2 }).take(4, "unreleased").leave()
	f.device("away", "queued/awaits_client").connect(keep).subscribe().leave().command(nil)
	f.device("silent", "sent/unconfirmed", "no/disconnected").connect(discard, window).subscribe().command(nil).take(4, "received").leave()
	f.device("purged", "sent/unconfirmed", "no/purged").connect(keep, window).subscribe().command(nil).take(4, "received").leave()
	f.node.CLI("session", "purge", "purged")

	d := f.device("unsubscribes", "sent/unconfirmed", "no/unsubscribed").connect(keep, window).subscribe().command(nil).take(4, "received")
	_, err := d.conn.Unsubscribe(d.conn.Next(), "cmd/unsubscribes/#")
	setup.Must(f.t, err)
	d.leave()

	f.device("expired", "no/expired").connect(keep).subscribe().leave().command(func(p *rawmqtt.Publish) {
		p.Properties = []rawmqtt.Property{rawmqtt.Int(rawmqtt.MessageExpiry, 1)}
	}).awaitQueued(0)
	f.device("small", "no/too_large").connect(keep, rawmqtt.Int(rawmqtt.MaximumPacketSize, 100)).subscribe().command(func(p *rawmqtt.Publish) {
		p.Payload = make([]byte, 100)
	}).awaitQueued(0).leave()
	d = f.device("denied", "no/denied").connect(discard)
	d.conn.Sub(rawmqtt.Sub("+/denied/#", 2))
	d.command(nil).awaitQueued(0).leave()

	f.device("offline", "no/offline").connect(discard).subscribe().leave().command(nil)
	d = f.device("unsubscribed", "no/not_subscribed").connect(discard).command(nil).leave()
	d.flags = []string{"--topic", "cmd/unsubscribed/#"}
	f.device("qos0", "sent/qos0").connect(discard).subscribe().command(func(p *rawmqtt.Publish) { p.QoS = 0 }).take(n, "received").leave()
	f.device("retained", "yes/acknowledged").command(func(p *rawmqtt.Publish) { p.Retain = true }).connect(discard).subscribe().take(n, "acknowledged").leave()
	f.sharedDevices(window)
}

// awaitQueued waits until at most n commands are still queued, whatever became of the others.
func (d *loggingDevice) awaitQueued(n int) *loggingDevice {
	queued := func() int { return len(d.receipts(d.id, "--answer", "queued")) }
	harness.Await(d.t, harness.Patience, func() bool { return queued() <= n }, func() string { return fmt.Sprintf("%d commands for %s are queued", queued(), d.id) })
	return d
}

// sharedDevices has one member leave with its messages unacknowledged, so that they pass to the other.
func (f *receiptFleet) sharedDevices(window rawmqtt.Property) {
	first := f.device("member1", "sent/unconfirmed", "no/other_member").connect(true, window)
	first.flags = []string{"--topic", "cmd/jobs/#"} // Only its window is ever queued for it.
	first.conn.Sub(rawmqtt.Sub("$share/g/cmd/jobs/#", 1))
	f.send("jobs", nil)
	second := f.device("member2", "yes/acknowledged").connect(false)
	second.conn.Sub(rawmqtt.Sub("$share/g/cmd/jobs/#", 1))
	first.take(4, "received").leave()
	second.take(f.each, "acknowledged").leave()
}

// stockClients have persistent sessions, and fetch commands that were sent while they were offline.
func (f *receiptFleet) stockClients() {
	n := f.cluster.Nodes[1]

	d := f.device("paho", "yes/acknowledged").connect(true).subscribe().leave().command(nil)
	var mu sync.Mutex
	o := mqtt.NewClientOptions().AddBroker("tls://" + n.TLS).SetClientID(d.id).SetUsername(harness.User).SetPassword(harness.Password).SetTLSConfig(f.cluster.ClientTLS)
	paho := mqtt.NewClient(o.SetCleanSession(false).SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) {
		mu.Lock()
		defer mu.Unlock()
		d.log[m.Topic()] = "acknowledged"
	}))
	if token := paho.Connect(); !token.WaitTimeout(harness.Patience) || token.Error() != nil {
		f.t.Fatalf("paho does not connect: %v", token.Error())
	}
	d.awaitAnswer("acknowledged", f.each)
	paho.Disconnect(1000)
	mu.Lock() // the handler has finished with the log
	defer mu.Unlock()

	m := f.device("mosquitto", "yes/acknowledged").connect(true).subscribe().leave().command(nil)
	host, port, err := net.SplitHostPort(n.TLS)
	setup.Must(f.t, err)
	var printed strings.Builder
	cmd := exec.CommandContext(f.t.Context(), "stdbuf", "-oL", "mosquitto_sub", "-h", host, "-p", port, "--cafile", n.Path("tls", "ca.crt"),
		"-u", harness.User, "-P", harness.Password, "-i", m.id, "-c", "-q", "2", "-t", "cmd/mosquitto/#", "-d")
	cmd.Stdout = &printed
	setup.Must(f.t, cmd.Start())
	m.awaitAnswer("acknowledged", f.each)
	setup.Must(f.t, cmd.Process.Kill())
	_ = cmd.Wait() // it was killed
	m.readMosquittoLog(printed.String())
}

var mosquittoPacketID = regexp.MustCompile(`[( ]m(\d+)`)

// readMosquittoLog reads the debug output, in which an acknowledgement follows its PUBLISH.
func (d *loggingDevice) readMosquittoLog(text string) {
	topics := map[string]string{} // by packet ID
	for line := range strings.Lines(text) {
		switch id := mosquittoPacketID.FindStringSubmatch(line); {
		case id == nil:
		case strings.Contains(line, "received PUBLISH"):
			topics[id[1]] = strings.Split(line, "'")[1]
			d.log[topics[id[1]]] = "received"
		case strings.Contains(line, "sending PUBACK"), strings.Contains(line, "sending PUBCOMP"):
			d.log[topics[id[1]]] = "acknowledged"
		}
	}
}

// killedNode kills a node while its devices have acknowledged half of their commands.
func (f *receiptFleet) killedNode() {
	victim := f.cluster.Followers()[0]
	if victim == f.node {
		victim = f.cluster.Followers()[1]
	}
	var devices []*loggingDevice
	for _, keep := range []bool{false, true} {
		d := f.device(fmt.Sprint("killed-", keep), "yes/acknowledged", "unknown/connection_lost").connectTo(victim, keep).subscribe().command(nil)
		d.killed, devices = true, append(devices, d)
	}
	for _, d := range devices {
		d.take(f.each/4, "acknowledged").awaitAnswer("acknowledged", f.each/4)
	}
	for _, d := range devices {
		d.take(f.each/4, "acknowledged") // these are probably not reported in time
	}
	victim.Kill()
	devices[0].drain().awaitAnswer("connection_lost", f.each/2)
	devices[1].drain()
	f.node.CLI("session", "purge", devices[1].id)
}
