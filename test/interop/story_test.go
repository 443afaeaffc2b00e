//go:build linux

package interop

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestClients has every guest live through the same at each broker: it connects, is told
// what is retained, hears what it publishes at each QoS, loses its node, is back, has what
// came meanwhile, and leaves its will when it is cut off. What they hear is the same.
func TestClients(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	visits := map[string][]*visit{}
	t.Run("at", func(t *testing.T) {
		atEach(t, func(t *testing.T, b *broker) {
			told := tell(t, b)
			mu.Lock()
			defer mu.Unlock()
			visits[b.name] = told
		})
	})
	if t.Failed() {
		return
	}
	for i, g := range guests {
		t.Run(g.name, func(t *testing.T) {
			var wrong []error
			for _, name := range names {
				wrong = append(wrong, visits[name][i].wrong)
			}
			judge(t, wrong)
		})
	}
}

// tell tells the story at one broker.
func tell(t *testing.T, b *broker) []*visit {
	first, next := b.nodes[0], b.nodes[len(b.nodes)-1]
	visits := invite(t, first)
	each(visits, func(v *visit) error { return v.arrive(t) })
	each(visits, (*visit).publishAll)
	cutOff(visits)
	lose(first, next)
	author := login(t, next, "author")
	for _, v := range visits {
		say(t, author, rawmqtt.Publish{Topic: v.root + "/away", QoS: 2, Payload: []byte("meanwhile")})
		v.lead(next.door(v.web))
	}
	each(visits, (*visit).comeBack)
	watch := login(t, next, "watch")
	_, err := watch.Subscribe(1, rawmqtt.Sub("wills/#", 1))
	setup.Must(t, err)
	cutOff(visits)
	gone := wills(watch, len(visits))
	each(visits, func(v *visit) error {
		if gone[v.will] != 1 {
			return fmt.Errorf("its will came %d times", gone[v.will])
		}
		return nil
	})
	return visits
}

// TestLostMajority has every guest at a node that is left alone: it is sent away, finds
// nobody who takes it, and is back when the others are.
func TestLostMajority(t *testing.T) {
	t.Parallel()
	b := startNodes(t, "three", 3, "--drain.isolated-after", "1s")
	last := b.nodes[2]
	visits := invite(t, last)
	each(visits, func(v *visit) error { return v.arrive(t) })
	for _, n := range b.nodes[:2] {
		n.ours.Kill()
	}
	each(visits, func(v *visit) error {
		if !within(patience, func() bool { return v.count() > 1 }) {
			return errors.New("it does not try again")
		}
		return nil
	})
	for _, n := range b.nodes[:2] {
		setup.Must(t, n.ours.Start())
	}
	author := login(t, last, "author")
	for _, v := range visits {
		say(t, author, rawmqtt.Publish{Topic: v.root + "/again", QoS: 1, Payload: []byte("whole")})
	}
	each(visits, func(v *visit) error { return v.has("again 1 0 whole") })
	for _, v := range visits {
		t.Run(v.name, func(t *testing.T) {
			if v.wrong != nil {
				t.Error(v.wrong)
			}
		})
	}
}

// invite prepares a visit of every guest, and what it will find.
func invite(t *testing.T, at *node) (visits []*visit) {
	author := login(t, at, "author")
	for i, g := range guests {
		id := fmt.Sprintf("guest%d", i)
		g.web = g.web && at.ws != ""
		v := &visit{guest: g, id: id, root: "story/" + id, will: "wills/" + id, door: newDoor(t, at.door(g.web))}
		say(t, author, rawmqtt.Publish{Topic: v.root + "/hello", QoS: 1, Retain: true, Payload: []byte("welcome")})
		visits = append(visits, v)
	}
	return visits
}

// each has all guests do their part of the story at once, but for those who failed before.
func each(visits []*visit, part func(v *visit) error) {
	var wg sync.WaitGroup
	for _, v := range visits {
		if v.wrong == nil {
			wg.Go(func() { v.wrong = part(v) })
		}
	}
	wg.Wait()
}

func cutOff(visits []*visit) {
	for _, v := range visits {
		v.lead("")
	}
}

// door is where a client of the node connects.
func (n *node) door(web bool) string {
	if web {
		return n.ws
	}
	return n.tcp
}

func (v *visit) arrive(t *testing.T) error {
	if err := v.start(t, v); err != nil {
		return err
	}
	return v.has("hello 1 1 welcome")
}

func (v *visit) publishAll() error {
	for qos := range byte(3) {
		if err := v.publish(fmt.Sprintf("%s/%d", v.root, qos), qos, false, "hear"); err != nil {
			return err
		}
	}
	if err := v.publish(v.root+"/kept", 1, true, "hear"); err != nil {
		return err
	}
	return v.has("0 0 0 hear", "1 1 0 hear", "2 2 0 hear", "kept 1 0 hear")
}

// comeBack waits for what was published meanwhile, and for what is retained, if the guest
// subscribes once more.
func (v *visit) comeBack() error {
	want, count := []string{"away 2 0 meanwhile"}, 7
	if !v.once {
		want, count = append(want, "kept 1 1 hear"), 8
	}
	if err := v.has(want...); err != nil {
		return err
	}
	if err := v.publish(v.root+"/back", 1, false, "hear"); err != nil {
		return err
	}
	if err := v.has("back 1 0 hear"); err != nil {
		return err
	}
	if n := len(v.messages()); n != count {
		return fmt.Errorf("it heard %d messages, not %d: %q", n, count, v.messages())
	}
	for _, once := range []string{"2 2 0 hear", "away 2 0 meanwhile"} {
		if n := v.times(once); n != 1 {
			return fmt.Errorf("%q came %d times", once, n)
		}
	}
	return nil
}

// lose ends a node as a failure would. A broker of one node is started again; mosquitto is
// stopped in an orderly way, because it keeps its sessions on disk only then.
func lose(n, next *node) {
	n.t.Helper()
	if n.ours == nil {
		setup.Must(n.t, process.Stop(patience, n.mosquitto))
	} else {
		n.ours.Kill()
	}
	if n == next {
		n.start()
	}
}

// login connects a client of ours; it waits until the cluster takes it.
func login(t *testing.T, n *node, id string) *rawmqtt.Client {
	t.Helper()
	var c *rawmqtt.Client
	await(t, func() bool {
		var err error
		if c, err = rawmqtt.Dial(t.Context(), n.tcp, nil, 4); err != nil {
			return false
		}
		c.AutoAck = true
		ack, err := c.Connect(rawmqtt.Connect{ClientID: id, CleanStart: true})
		if err == nil && ack.Reason == 0 {
			return true
		}
		c.Close()
		return false
	}, func() string { return "nobody takes " + id })
	t.Cleanup(func() { c.Close() })
	return c
}

func say(t *testing.T, c *rawmqtt.Client, p rawmqtt.Publish) {
	t.Helper()
	p.ID = 1
	if _, err := c.PublishAcked(p); err != nil {
		t.Fatalf("%s: %v", p.Topic, err)
	}
}

// wills counts the wills that come, until there are count of them and a little longer.
func wills(watch *rawmqtt.Client, count int) map[string]int {
	got := map[string]int{}
	for range count {
		p, err := watch.Read(answerIn)
		if err != nil {
			break
		}
		got[p.Topic]++
	}
	for {
		p, err := watch.Read(500 * time.Millisecond)
		if err != nil {
			return got
		}
		got[p.Topic]++
	}
}
