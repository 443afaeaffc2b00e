//go:build linux

package messaging

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// once fails unless each witness sees the will of id, no sooner than after from
// and no later than after to, and then nothing more.
func once(t *testing.T, id string, seen []*harness.Client, since time.Time, from, to time.Duration) {
	t.Helper()
	for _, w := range seen {
		p := w.Messages(1, time.Until(since.Add(to)))[0]
		if after := time.Since(since); after < from {
			t.Errorf("the will of %s came after %v, not before %v was allowed", id, after, from)
		}
		if p.Topic != "will/"+id {
			t.Errorf("got %v, not the will of %s", p, id)
		}
	}
	t.Logf("the will of %s came after %v", id, time.Since(since).Round(time.Millisecond))
	for _, w := range seen {
		w.Quiet(harness.QuietTime)
	}
}

// TestWill has connections end in every way there is.
func TestWill(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		seen := harness.WillSubscribers(c.Nodes...)
		n1, n2 := c.Nodes[0], c.Nodes[1]
		const soon = 3 * time.Second

		inprocess.Run(t, "connection lost", func(t *testing.T) {
			c.In(t)
			n1.Connect(harness.WithWill("lost", 0, 0)).Close()
			once(t, "lost", seen, time.Now(), 0, soon)
		})
		inprocess.Run(t, "connection lost, session stays", func(t *testing.T) {
			c.In(t)
			n1.Connect(harness.WithWill("stays", 0, 60)).Close()
			once(t, "stays", seen, time.Now(), 0, soon)
		})
		inprocess.Run(t, "DISCONNECT", func(t *testing.T) {
			c.In(t)
			n1.Connect(harness.WithWill("leaves", 0, 0)).Disconnect(0)
			seen[1].Quiet(time.Second)
		})
		inprocess.Run(t, "DISCONNECT with will", func(t *testing.T) {
			c.In(t)
			n1.Connect(harness.WithWill("with", 0, 0)).Disconnect(4)
			once(t, "with", seen, time.Now(), 0, soon)
		})
		inprocess.Run(t, "delayed", func(t *testing.T) {
			c.In(t)
			n1.Connect(harness.WithWill("delayed", 2, 60)).Close()
			once(t, "delayed", seen, time.Now(), 1900*time.Millisecond, 2*time.Second+soon)
		})
		inprocess.Run(t, "session ends before the delay", func(t *testing.T) {
			c.In(t)
			n1.Connect(harness.WithWill("ends", 60, 1)).Close()
			once(t, "ends", seen, time.Now(), 900*time.Millisecond, time.Second+soon)
		})
		inprocess.Run(t, "cancelled by a reconnect elsewhere", func(t *testing.T) {
			c.In(t)
			n1.Connect(harness.WithWill("back", 2, 60)).Close()
			back := n2.Connect(harness.WithWill("back", 2, 60))
			for _, w := range seen {
				w.Quiet(1200 * time.Millisecond)
			}
			back.Disconnect(0) // else the end of the test would fire it
		})
		inprocess.Run(t, "takeover elsewhere", func(t *testing.T) {
			c.In(t)
			// [MQTT-3.1.4-3]: the will of the connection that is taken over counts, for a
			// session that resumes only if it has no delay.
			n1.Connect(harness.WithWill("over", 0, 60))
			start := time.Now()
			second := n2.Connect(harness.WithWill("over", 0, 60))
			once(t, "over", seen, start, 0, soon)
			second.Disconnect(0)
		})
		inprocess.Run(t, "clean takeover elsewhere ends the session", func(t *testing.T) {
			c.In(t)
			n1.Connect(harness.WithWill("clean", 60, 60))
			start := time.Now()
			n2.Connect(harness.Clean("clean"))
			once(t, "clean", seen, start, 0, soon)
		})
	})
}

// TestWillOfKilledNode kills the node of clients with wills: each fires once, on
// every node that is left, but for those that reconnect in time.
func TestWillOfKilledNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		for _, tt := range []struct {
			name   string
			victim func() *harness.Node
		}{
			{"follower", func() *harness.Node { return c.Followers()[0] }},
			{"leader", func() *harness.Node { return c.Leader() }},
		} {
			inprocess.Run(t, tt.name, func(t *testing.T) {
				c.In(t)
				victim := tt.victim()
				var left []*harness.Node
				for _, n := range c.Running() {
					if n != victim {
						left = append(left, n)
					}
				}
				seen := harness.WillSubscribers(left...)
				id := "killed-" + tt.name
				victim.Connect(harness.WithWill(id, 0, 60))
				victim.Connect(harness.WithWill(id+"-back", 20, 60))
				start := time.Now()
				victim.Kill()
				back := left[0].Connect(harness.WithWill(id+"-back", 20, 60))
				if !back.Present {
					t.Error("the session that came back is gone")
				}
				once(t, id, seen, start, 0, 20*time.Second)
				for _, w := range seen {
					w.Disconnect(0)
				}
				victim.Restart()
				c.WaitWhole()
				seen = harness.WillSubscribers(c.Nodes...)
				seen[0].Quiet(2 * time.Second)
				for _, w := range append(seen, back) {
					w.Disconnect(0)
				}
			})
		}
	})
}

// TestWillAfterDrain stops a node in good order: the wills of its clients wait for
// them to come back elsewhere, and fire only for those that do not.
func TestWillAfterDrain(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: []string{"--drain.grace", "4s"}})
		victim := c.Followers()[0]
		var left []*harness.Node
		for _, n := range c.Nodes {
			if n != victim {
				left = append(left, n)
			}
		}
		seen := harness.WillSubscribers(left...)
		back, away := victim.Connect(harness.WithWill("drain-back", 0, 60)), victim.Connect(harness.WithWill("drain-away", 0, 60))
		start := time.Now()
		victim.Stop()
		for _, d := range []*harness.Client{back, away} {
			got, err := d.AwaitClose(harness.Patience)
			if err != nil || len(got) == 0 || got[len(got)-1].Type != rawmqtt.DISCONNECT {
				t.Errorf("a client of a node that stops was sent away with %v, %v; want a DISCONNECT", got, err)
			}
		}
		if again := left[0].Connect(harness.WithWill("drain-back", 0, 60)); !again.Present {
			t.Error("the session of a drained client is gone")
		}
		once(t, "drain-away", seen, start, 3*time.Second, 15*time.Second)
		if _, err := seen[0].Read(harness.QuietTime); !errors.Is(err, rawmqtt.ErrTimeout) {
			t.Errorf("want nothing more, got %v", err)
		}
	})
}

// TestWillOfDrainedThatComesAtOnce has clients, whose wills wait for nothing and
// whose sessions end with their connections, come to another node the moment they
// are sent away.
func TestWillOfDrainedThatComesAtOnce(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		victim := c.Followers()[0]
		var left []*harness.Node
		for _, n := range c.Nodes {
			if n != victim {
				left = append(left, n)
			}
		}
		seen := harness.WillSubscribers(left...)
		const clients = 40
		var sent []*harness.Client
		for i := range clients {
			sent = append(sent, victim.Connect(harness.WithWill(fmt.Sprintf("at-once-%d", i), 0, 0)))
		}
		back := make([]*harness.Client, clients)
		var wg sync.WaitGroup
		for i, d := range sent {
			wg.Go(func() {
				p, err := d.Read(harness.Patience)
				if err != nil || p.Type != rawmqtt.DISCONNECT {
					t.Errorf("a client of a node that stops got %v, %v; want a DISCONNECT", p, err)
					return
				}
				again, ack, err := left[i%len(left)].TryConnect(harness.WithWill(fmt.Sprintf("at-once-%d", i), 0, 0))
				if err != nil || ack.Reason != 0 {
					t.Errorf("a client that was sent away comes back: %v, %v", ack, err)
					return
				}
				back[i] = again
			})
		}
		victim.Stop()
		wg.Wait()
		for _, w := range seen {
			if p, err := w.Read(harness.QuietTime); !errors.Is(err, rawmqtt.ErrTimeout) {
				t.Errorf("a client that came back at once was missed: %v, %v", p, err)
			}
		}
		for _, b := range back {
			if b != nil {
				b.Disconnect(0)
			}
		}
	})
}

// TestDrainOff drains a node and has it serve again: it accepts clients by the time
// it says that it is ready.
func TestDrainOff(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		n := c.Followers()[0]
		n.CLI("drain")
		n.WaitReadyz(http.StatusServiceUnavailable, harness.Patience)
		if _, ack, err := n.TryConnect(harness.Clean("early")); err == nil && ack.Reason == 0 {
			t.Error("a node that drains accepted a client")
		}
		n.CLI("drain", "--off")
		n.WaitReady(harness.Patience)
		n.Connect(harness.Clean("late"))
	})
}

// TestNodeDiesDevicesStayOnline kills the node of devices, the leader's and others',
// which come to the other nodes at once.
func TestNodeDiesDevicesStayOnline(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		var devices []*device
		for i := range 50 {
			devices = append(devices, &device{id: fmt.Sprintf("device-%d", i), qos: byte(i % 2)})
		}
		for round := range harness.Scaled(2) {
			victim := c.Leader()
			if round%2 == 1 {
				victim = c.Followers()[round/2%2]
			}
			var left []*harness.Node
			for _, n := range c.Nodes {
				if n != victim {
					left = append(left, n)
				}
			}
			all(t, devices, func(_ int, d *device) error {
				if d.conn != nil {
					d.conn.Disconnect(0)
				}
				d.due = nil
				return d.connect(victim)
			})
			witness := left[0].Connect(harness.Clean("witness"))
			witness.Sub(rawmqtt.Sub("state/#", 0))
			start := time.Now()
			var back sync.WaitGroup
			back.Go(func() {
				all(t, devices, func(i int, d *device) error {
					if _, err := d.conn.AwaitClose(harness.Patience); err != nil {
						return err
					}
					d.due = []int{offline(d.tries)}
					return d.comeBack(left, i)
				})
			})
			victim.Kill()
			back.Wait()
			t.Logf("%d devices of %s are back after %v", len(devices), victim.ID, time.Since(start).Round(time.Millisecond))
			// The node that is back has no part in what it was: all its connections are over.
			victim.Restart()
			c.WaitWhole()
			judgeDevices(t, c, witness, devices)
			witness.Disconnect(0)
		}
	})
}

// all has every device do something at the same time.
func all(t *testing.T, devices []*device, do func(i int, d *device) error) {
	t.Helper()
	var wg sync.WaitGroup
	for i, d := range devices {
		wg.Go(func() {
			if err := do(i, d); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}

// comeBack tries the nodes in turn until one accepts the device.
func (d *device) comeBack(nodes []*harness.Node, first int) (err error) {
	for start := time.Now(); time.Since(start) < harness.Patience; first++ {
		if err = d.connect(nodes[first%len(nodes)]); err == nil {
			return nil
		}
		time.Sleep(10 * time.Millisecond) // as clients do
	}
	return err
}
