package broker

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

func lastPayloads(v *LastValues, topic string) (payloads []string) {
	for _, value := range v.Latest(topic) {
		payloads = append(payloads, fmt.Sprintf("%s %s logged=%v", value.Publisher, value.Payload, value.Pos != 0))
	}
	return payloads
}

func TestLastValuesOfBothPaths(t *testing.T) { onVirtualTime(t, testLastValuesOfBothPaths) }
func testLastValuesOfBothPaths(t *testing.T) {
	c := newCluster(t, 2, Config{})
	p, q := connect(t, c.nodes[0], 5, "p"), connect(t, c.nodes[0], 5, "q")
	p.publish("a", "unseen", 1, false)
	if c.nodes[0].broker.lastValues.Load() != nil {
		t.Fatal("values are kept although nobody asked")
	}
	here, there := c.nodes[0].broker.LastValues(1<<20, time.UnixMilli), c.nodes[1].broker.LastValues(1<<20, time.UnixMilli)
	p.publish("a", "one", 1, false)
	p.publish("a", "two", 2, false)
	q.publish("a", "three", 0, false)
	q.publish("cleared", "x", 1, true)
	q.publish("cleared", "", 1, true)
	c.settle()
	if diff := cmp.Diff([]string{"p two logged=true", "q three logged=false"}, lastPayloads(here, "a")); diff != "" {
		t.Errorf("on the publishers' node: %s", diff)
	}
	if diff := cmp.Diff([]string{"p one logged=true", "p two logged=true"}, lastPayloads(there, "a")); diff != "" {
		t.Errorf("on the other node: %s", diff)
	}
	if got := lastPayloads(there, "cleared"); got != nil || there.Cleared() != 1 {
		t.Errorf("after a retained message was cleared: %q, %d", got, there.Cleared())
	}
}

func TestLastValuesRates(t *testing.T) {
	v := newLastValues(1<<20, time.UnixMilli)
	for i := range 30 {
		v.add(&session.Message{Topic: "a"}, session.Pos(i%3), v.Began.Add(time.Duration(i)*time.Second/3))
	}
	for _, tt := range []struct {
		age            time.Duration
		logged, direct Traffic
	}{
		{10 * time.Second, Traffic{20, 2}, Traffic{10, 1}},
		{20 * time.Second, Traffic{20, 1}, Traffic{10, 0.5}},
		{time.Hour, Traffic{20, 0}, Traffic{10, 0}},
	} {
		var got []Traffic
		v.Each(v.Began.Add(tt.age), func(_ string, _ *TopicState, logged, direct Traffic) { got = append(got, logged, direct) })
		if diff := cmp.Diff([]Traffic{tt.logged, tt.direct}, got); diff != "" {
			t.Errorf("after %v: %s", tt.age, diff)
		}
	}
}

// A node that restarts, or that was cut off, applies many old messages in a moment.
func TestLastValuesRatesWhileCatchingUp(t *testing.T) {
	v := newLastValues(1<<20, time.UnixMilli)
	replay := func(from, to int) (got Traffic) { // one message per second
		now := v.Began.Add(time.Duration(max(to, 0)) * time.Second)
		for i := from; i < to; i++ {
			at := v.Began.Add(time.Duration(i)*time.Second + 500*time.Millisecond)
			v.add(&session.Message{Topic: "a", Stamp: at.UnixMilli()}, 1, now)
		}
		v.Each(now, func(_ string, _ *TopicState, logged, _ Traffic) { got = logged })
		return got
	}
	if got := replay(-600, -1); got != (Traffic{}) || !v.Latest("a")[1].Seen.Before(v.Began) {
		t.Errorf("messages from before the table: %+v, %+v", got, v.Latest("a"))
	}
	for _, step := range [][2]int{{0, 100}, {100, 110}} {
		if got, want := replay(step[0], step[1]), (Traffic{int64(step[1]), 1}); got != want {
			t.Errorf("after %d seconds: %+v, want %+v", step[1], got, want)
		}
	}
}

func TestLastValuesAreBounded(t *testing.T) {
	const capacity = 4 << 20
	v := newLastValues(capacity, time.UnixMilli)
	payload := []byte(strings.Repeat("x", 300<<10))
	for i := range 30_000 {
		v.add(&session.Message{Topic: fmt.Sprint("t/", i%20_000), Payload: payload[:i*7919%len(payload)], Publisher: fmt.Sprint(i)}, 0, v.Began.Add(time.Duration(i)))
	}
	held, counted, topics := 0, 0, 0
	v.Each(v.Began, func(topic string, s *TopicState, _, _ Traffic) {
		held, topics = held+valueOverhead+len(topic)+s.Last.memoryBytes()+s.Previous.memoryBytes(), topics+1
	})
	for i := range v.shards {
		counted += v.shards[i].bytes
	}
	if held != counted || held > capacity || topics < 2000 || !v.Evicted() {
		t.Errorf("%d topics hold %d bytes, of which %d are counted; evicted: %v", topics, held, counted, v.Evicted())
	}
	if got := v.Latest("t/9999"); len(got) == 0 || got[len(got)-1].Publisher != "29999" {
		t.Errorf("the newest message was evicted: %d are left", len(got))
	}
}

func TestRecipients(t *testing.T) { onVirtualTime(t, testRecipients) }
func testRecipients(t *testing.T) {
	c := newCluster(t, 1, Config{})
	n := c.nodes[0]
	connect(t, n, 5, "twice").subscribe(sub("cmd/#", 0), sub("cmd/+", 1))
	connect(t, n, 5, "other").subscribe(sub("else", 1))
	connect(t, n, 5, "member")
	recipients := func() map[string][]Recipient {
		got := map[string][]Recipient{}
		c.do(func() {
			shared := session.Subscription{Filter: "$share/g/cmd/a", QoS: 2}
			n.broker.Recipients(&fsm.Event{Message: &session.Message{Topic: "cmd/a", QoS: 2}, Aside: new(any), Picks: []fsm.Pick{
				{Client: "elsewhere", Node: "far", Subscription: shared},
				{Client: "member", Node: n.broker.deps.NodeID, Subscription: shared},
			}}, func(r Recipient) { got[r.Client] = append(got[r.Client], r) })
		})
		return got
	}
	want := map[string][]Recipient{"twice": {{Client: "twice", QoS: 1}}, "member": {{Client: "member", QoS: 2}}}
	if diff := cmp.Diff(want, recipients()); diff != "" {
		t.Error(diff)
	}
	n.deny(func(publish bool, _ string) bool { return !publish })
	want["twice"][0].Dropped, want["member"][0].Dropped = "denied", "denied"
	if diff := cmp.Diff(want, recipients()); diff != "" {
		t.Errorf("with an ACL rule against it: %s", diff)
	}
}
