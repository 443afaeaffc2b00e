//go:build linux

package messaging

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// TestTakeover connects with a client id on one node and again on another: the
// first connection ends at once, in MQTT 5 with 0x8E.
func TestTakeover(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		for _, version := range []byte{3, 4, 5} {
			for _, keep := range []bool{false, true} {
				for i, first := range c.Nodes {
					second := c.Nodes[(i+1)%len(c.Nodes)]
					inprocess.Run(t, fmt.Sprintf("v%d, persistent %t, %s to %s", version, keep, first.ID, second.ID), func(t *testing.T) {
						c.In(t)
						o := rawmqtt.Connect{Version: version, ClientID: fmt.Sprintf("taken-%d-%t-%d", version, keep, i), CleanStart: !keep}
						if keep && version == 5 {
							o.Properties = []rawmqtt.Property{rawmqtt.Int(rawmqtt.SessionExpiry, 60)}
						}
						a := first.Connect(o)
						start := time.Now()
						b := second.Connect(o)
						// The CONNACK of MQTT 3.1 cannot tell.
						if want := keep && version > 3; b.Present != want {
							t.Errorf("session present is %t after a takeover, want %t", b.Present, want)
						}
						kicked(t, a, version)
						t.Logf("taken over in %v", time.Since(start).Round(time.Millisecond))
						if err := b.Ping(); err != nil {
							t.Errorf("the connection that took over: %v", err)
						}
						b.Disconnect(0)
					})
				}
			}
		}
	})
}

// kicked fails unless the server closes the connection, in MQTT 5 after a
// DISCONNECT that names the takeover.
func kicked(t *testing.T, c *harness.Client, version byte) {
	t.Helper()
	got, err := c.AwaitClose(5 * time.Second)
	if err != nil {
		t.Fatalf("the first connection: %v", err)
	}
	reason := byte(0)
	for _, p := range got {
		if p.Type == rawmqtt.DISCONNECT {
			reason = p.Reason
		}
	}
	if version == 5 && reason != transcript.TakenOver {
		t.Errorf("the first connection got %v, not a DISCONNECT with 0x8E", got)
	}
}

// TestTakeoverPingPong takes a client id over again and again across the nodes; one
// connection is left, and it works.
func TestTakeoverPingPong(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		for _, keep := range []bool{false, true} {
			inprocess.Run(t, fmt.Sprintf("persistent %t", keep), func(t *testing.T) {
				c.In(t)
				o := harness.Clean("pingpong")
				if keep {
					o = harness.Persistent("pingpong-keep", 60)
				}
				count := harness.Scaled(50)
				var all []*harness.Client
				took := make([]time.Duration, count)
				for i := range count {
					start := time.Now()
					all = append(all, c.Nodes[i%len(c.Nodes)].Connect(o))
					took[i] = time.Since(start)
					all[i].Pub("alive", 1, false, "x")
				}
				for _, a := range all[:count-1] {
					kicked(t, a, 5)
				}
				left := all[count-1]
				left.Sub(rawmqtt.Sub("pingpong", 1))
				p := c.Nodes[0].Connect(harness.Clean("pingpong-pub"))
				p.Pub("pingpong", 1, false, "once")
				harness.ExactlyOnce(t, "the one that is left", []string{"once"}, collect(left, 1))
				p.Disconnect(0)
				if n := connected(c); n != 1 {
					t.Errorf("%d clients are connected, want 1", n)
				}
				left.Disconnect(0, rawmqtt.Int(rawmqtt.SessionExpiry, 0))
				slices.Sort(took)
				t.Logf("%d takeovers, from dialling to CONNACK: median %v, 99th percentile %v", count-1, took[count/2], took[count*99/100])
			})
		}
	})
}

// TestTakeoverStorm connects with one client id on all nodes at the same time: in
// the end there is one connection.
func TestTakeoverStorm(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		const clients = 30
		var mu sync.Mutex
		var up []*harness.Client
		var wg sync.WaitGroup
		for i := range clients {
			wg.Go(func() {
				// One that loses the race may get a DISCONNECT in place of a CONNACK.
				a, ack, err := c.Nodes[i%len(c.Nodes)].TryConnect(harness.Persistent("storm", 60))
				if err == nil && ack.Reason == 0 {
					mu.Lock()
					defer mu.Unlock()
					up = append(up, a)
				}
			})
		}
		wg.Wait()
		alive := 0
		for _, a := range up {
			if _, err := a.AwaitClose(time.Second); errors.Is(err, rawmqtt.ErrTimeout) {
				alive++
			}
		}
		t.Logf("%d of %d got a CONNACK, %d is left", len(up), clients, alive)
		if alive != 1 {
			t.Errorf("%d connections with one client id are left, want 1", alive)
		}
	})
}

// connected is how many clients the nodes say are connected, once they have
// noticed who left.
func connected(c *harness.Cluster) (n int) {
	c.T.Helper()
	deadline := time.Now().Add(2 * time.Second)
	for {
		n = 0
		s, err := c.Nodes[0].Status()
		for _, m := range s.Members {
			n += m.Clients
		}
		if err == nil && n == 1 || time.Now().After(deadline) {
			return n
		}
	}
}

// device is a client of the pattern that most fleets have: a retained will "offline",
// and a retained "online" after each CONNACK. Both bear the number of the connection.
type device struct {
	id    string
	qos   byte
	conn  *harness.Client // the newest that was accepted
	tries int             // connections, accepted or not
	due   []int           // the steps that everybody must hear of
}

// A step is "online" or "offline" of one connection: the steps of a device rise.
func online(try int) int  { return 2 * try }
func offline(try int) int { return 2*try + 1 }

func (d *device) topic() string { return "state/" + d.id }

// connect connects, whatever has become of the connection before, and says "online".
func (d *device) connect(n *harness.Node) error {
	d.tries++
	o := harness.Clean(d.id)
	o.Will = &rawmqtt.Will{Topic: d.topic(), Payload: fmt.Appendf(nil, "offline %d", offline(d.tries)), QoS: d.qos, Retain: true}
	c, ack, err := n.TryConnect(o)
	if err == nil && ack.Reason != 0 {
		err = fmt.Errorf("refused with 0x%02x", ack.Reason)
	}
	if err != nil {
		return fmt.Errorf("%s connects to %s: %w", d.id, n.ID, err)
	}
	_, err = c.PublishAcked(rawmqtt.Publish{Topic: d.topic(), QoS: d.qos, ID: 1, Retain: true, Payload: fmt.Appendf(nil, "online %d", online(d.tries))})
	if err == nil {
		err = c.Ping() // so that the node has read a message without an acknowledgement
	}
	if err != nil {
		return fmt.Errorf("%s says to %s that it is online: %w", d.id, n.ID, err)
	}
	d.conn, d.due = c, append(d.due, online(d.tries))
	return nil
}

// judgeDevices compares what a witness has heard and what the nodes retain with what
// the devices did: nothing of a connection comes after anything of the next one.
func judgeDevices(t *testing.T, c *harness.Cluster, witness *harness.Client, devices []*device) {
	t.Helper()
	heard := hear(witness, devices)
	missing, late, wrong := 0, 0, 0
	for _, d := range devices {
		steps := heard[d.topic()]
		for _, s := range d.due {
			if !slices.Contains(steps, s) {
				if missing++; missing == 1 {
					t.Logf("step %d of %s did not come: %v", s, d.id, steps)
				}
			}
		}
		for i := 1; i < len(steps); i++ {
			if steps[i] < steps[i-1] {
				if late++; late == 1 {
					t.Logf("step %d of %s came after %d: %v", steps[i], d.id, steps[i-1], steps)
				}
			}
		}
	}
	for _, n := range c.Running() {
		values := harness.RetainedOn(t, n, "state/#")
		for _, d := range devices {
			if want := fmt.Sprintf("online %d", online(d.tries)); values[d.topic()] != want {
				if wrong++; wrong == 1 {
					t.Logf("%s retains %q of %s, not %q", n.ID, values[d.topic()], d.id, want)
				}
			}
		}
	}
	if missing+late+wrong > 0 {
		t.Errorf("%d messages of devices came after one of their next connection, %d did not come, %d retained states are wrong", late, missing, wrong)
	}
}

// hear reads the steps of each device, by topic, until all that are due have come or
// nothing more does.
func hear(witness *harness.Client, devices []*device) map[string][]int {
	witness.T.Helper()
	heard, left := map[string][]int{}, map[string]bool{}
	for _, d := range devices {
		for _, s := range d.due {
			left[fmt.Sprint(d.topic(), s)] = true
		}
	}
	for len(left) > 0 {
		p, err := witness.Read(harness.Patience / 3) // a will whose node is gone may take a lease and more
		if errors.Is(err, rawmqtt.ErrTimeout) {
			break
		}
		setup.Must(witness.T, err)
		if p.Type != rawmqtt.PUBLISH {
			continue
		}
		var what string
		var step int
		if _, err := fmt.Sscan(string(p.Payload), &what, &step); err != nil {
			witness.T.Fatalf("%v: %v", p, err)
		}
		heard[p.Topic] = append(heard[p.Topic], step)
		delete(left, fmt.Sprint(p.Topic, step))
	}
	return heard
}

// TestDevicesStayOnline has devices come back, to the same node and to others, while
// their old connection is open or was just lost.
func TestDevicesStayOnline(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		// At QoS 0 everything comes in one order.
		witness := c.Nodes[0].Connect(harness.Clean("witness"))
		witness.Sub(rawmqtt.Sub("state/#", 0))
		const count = 10
		takeovers := harness.Scaled(100) / count
		var devices []*device
		var wg sync.WaitGroup
		start := time.Now()
		for i := range count {
			d := &device{id: fmt.Sprintf("device-%d", i), qos: byte(i % 2)}
			devices = append(devices, d)
			wg.Go(func() {
				for k := range takeovers + 1 {
					if k > 0 {
						d.due = append(d.due, offline(d.tries))
					}
					if k%4 == 3 {
						d.conn.Close()
					}
					if err := d.connect(c.Nodes[(i+k/2)%len(c.Nodes)]); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		wg.Wait()
		t.Logf("%d takeovers in %v", count*takeovers, time.Since(start).Round(time.Millisecond))
		judgeDevices(t, c, witness, devices)
		for _, d := range devices {
			d.conn.Disconnect(0)
		}
	})
}

// TestRetainedBeforeReconnect has clients replace a retained value with QoS 0, leave at
// once, and come back at once to the same node or another one.
func TestRetainedBeforeReconnect(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		const clients = 8
		values := harness.Scaled(200) / clients
		topic := func(i, k int) string { return fmt.Sprintf("value/%d/%d", i, k) }
		before := c.Nodes[0].Connect(harness.Clean("before"))
		for i := range clients {
			for k := range values {
				before.Pub(topic(i, k), 1, true, "old")
			}
		}
		before.Disconnect(0)
		var wg sync.WaitGroup
		for i := range clients {
			wg.Go(func() {
				for k := range values + 1 {
					conn, err := greet(c.Nodes[(i+k/2)%len(c.Nodes)], fmt.Sprintf("sensor-%d", i), byte(4+i/2%2), i%2 == 0)
					if err != nil {
						t.Errorf("sensor-%d: %v", i, err)
						return
					}
					var last []byte
					if k < values {
						last = rawmqtt.Publish{Topic: topic(i, k), Retain: true, Payload: []byte("new")}.Packet(conn.Version)
					}
					err = errors.Join(conn.Send(append(last, rawmqtt.DisconnectPacket(conn.Version, 0)...)), conn.Close())
					if err != nil {
						t.Errorf("sensor-%d leaves: %v", i, err)
					}
				}
			})
		}
		wg.Wait()
		for _, n := range c.Nodes {
			old := 0
			got := harness.RetainedOn(t, n, "value/#")
			for _, v := range got {
				if v != "new" {
					old++
				}
			}
			if old > 0 || len(got) != clients*values {
				t.Errorf("%s retains %d old values and %d in all, want 0 of %d", n.ID, old, len(got), clients*values)
			}
		}
	})
}

// greet connects at the TLS listener, or the plain one, which is quicker.
func greet(n *harness.Node, id string, version byte, plain bool) (*rawmqtt.Client, error) {
	address, config := n.TLS, n.Cluster.ClientTLS
	o := rawmqtt.Connect{ClientID: id, KeepAlive: 60, CleanStart: true}
	if plain {
		address, config = n.Plain, (*tls.Config)(nil)
	} else {
		name, secret := harness.User, harness.Password
		o.Username, o.Password = &name, &secret
	}
	conn, err := rawmqtt.Dial(inprocess.Context(n.T), address, config, version)
	if err != nil {
		return nil, err
	}
	ack, err := conn.Connect(o)
	if err == nil && ack.Reason != 0 {
		err = fmt.Errorf("refused with 0x%02x", ack.Reason)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}
