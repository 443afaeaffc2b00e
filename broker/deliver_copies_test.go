package broker

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

func (c *cluster) putSetting(key, value string) {
	put := &logpb.SettingPut{Key: key, Value: value}
	c.commit(&logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: put}})
}

func newOverlapCluster(t *testing.T, size int, overlap string) *cluster {
	t.Helper()
	c := newCluster(t, size, Config{ProgressInterval: time.Millisecond})
	c.putSetting(fsm.SettingOverlap, overlap)
	return c
}

// identified is a subscription with its identifier, which may be 0.
type identified struct {
	filter string
	qos    byte
	id     int
}

// subscribeEach sends one SUBSCRIBE for each subscription, because a packet has only one identifier.
func (c *peer) subscribeEach(subs ...identified) {
	c.t.Helper()
	for _, s := range subs {
		if code := c.subscribeRaw(s.id, sub(s.filter, s.qos)).ReasonCodes[0]; code != s.qos {
			c.t.Fatalf("SUBACK of %q: 0x%02X", s.filter, code)
		}
	}
}

// describeCopy returns the QoS and the sorted subscription identifiers of a PUBLISH, such as "1[2 3]".
func describeCopy(p *packets.Packet) string {
	return fmt.Sprintf("%d%v", p.FixedHeader.Qos, slices.Sorted(slices.Values(p.Properties.SubscriptionIdentifier)))
}

// wantCopies expects exactly these copies, in any order, before a message that pub then sends to the topic "end".
func (c *peer) wantCopies(pub *peer, want ...string) {
	c.t.Helper()
	pub.publish("end", "", 1, false)
	var got []string
	for p := c.message(); p.TopicName != "end"; p = c.message() {
		got = append(got, describeCopy(p))
	}
	slices.Sort(got)
	if d := cmp.Diff(want, got); d != "" {
		c.t.Fatalf("copies (-want +got):\n%s", d)
	}
}

func TestCopiesOfOverlappingSubscriptions(t *testing.T) {
	three := []identified{{"a/#", 1, 1}, {"a/+", 2, 2}, {"a/b", 0, 0}}
	for _, tt := range []struct {
		name, overlap string
		subs          []identified
		qos           byte
		want          []string
	}{
		{"QoS 0", "separate", three, 0, []string{"0[1]", "0[2]", "0[]"}},
		{"QoS 1", "separate", three, 1, []string{"0[]", "1[1]", "1[2]"}},
		{"QoS 2", "separate", three, 2, []string{"0[]", "1[1]", "2[2]"}},
		{"single", "single", three, 2, []string{"2[1 2]"}},
		{"same identifier", "separate", []identified{{"a/#", 1, 5}, {"a/+", 2, 5}}, 2, []string{"2[5]"}},
		{"no identifiers", "separate", []identified{{"a/#", 1, 0}, {"a/+", 2, 0}}, 2, []string{"2[]"}},
		{"shared and QoS 0", "single", []identified{{"a/#", 0, 1}, {"$share/g/a/#", 2, 2}}, 2, []string{"0[1]", "2[2]"}},
		{"shared at QoS 0", "single", []identified{{"a/#", 2, 1}, {"$share/g/a/#", 0, 2}}, 2, []string{"0[2]", "2[1]"}},
	} {
		for _, session := range []string{"clean", "persistent"} {
			runOnVirtualTime(t, tt.name+"/"+session, func(t *testing.T) {
				c := newOverlapCluster(t, 2, tt.overlap)
				s := connect(t, c.nodes[0], 5, "s", sessionOptions[session]...)
				s.subscribeEach(append(slices.Clip(tt.subs), identified{"end", 1, 0})...)
				for i, n := range c.nodes {
					p := connect(t, n, 5, fmt.Sprint("p", i))
					p.publish("a/b", "x", tt.qos, false)
					s.wantCopies(p, tt.want...)
				}
			})
		}
	}
}

// Messages that are published while a client is sent retained ones follow those, in the order in which they were
// published, whether they are stored for a shared subscription or not (P6).
func TestCopiesThatWaitForRetainedMessages(t *testing.T) {
	onVirtualTime(t, testCopiesThatWaitForRetainedMessages)
}
func testCopiesThatWaitForRetainedMessages(t *testing.T) {
	const retained = 5
	c := newCluster(t, 1, Config{RetainedRate: 10})
	s, p := connect(t, c.nodes[0], 5, "s"), connect(t, c.nodes[0], 5, "p")
	for i := range retained {
		p.publish(fmt.Sprint("old/", i), "x", 1, true)
	}
	s.subscribeEach(identified{"a", 0, 1}, identified{"$share/g/a", 2, 2}, identified{"b", 1, 3})
	s.subscribe(sub("old/#", 1))
	for _, payload := range []string{"first", "second"} {
		p.publish("a", payload, 2, false)
		p.publish("b", payload, 1, false)
	}
	for i := range retained {
		s.wantMessages(fmt.Sprint("old/", i), "x")
	}
	for _, payload := range []string{"first", "second"} {
		var got []string
		for range 3 {
			m := s.message()
			got = append(got, string(m.Payload)+" "+describeCopy(m))
		}
		if slices.Sort(got[:2]); !slices.Equal(got, []string{payload + " 0[1]", payload + " 2[2]", payload + " 1[3]"}) {
			t.Fatalf("got %q, want both copies of the %s message to a, and then that to b", got, payload)
		}
	}
}

var sessionOptions = map[string][]option{"clean": nil, "persistent": {persistent}}

func TestEachSharedSubscriptionGetsItsCopy(t *testing.T) {
	for name, first := range map[string]string{"groups": "$share/store/a", "plain": "a"} {
		for _, when := range []string{"connected", "offline", "failover"} {
			for qos := range byte(3) {
				if qos == 0 && when != "connected" {
					continue
				}
				runOnVirtualTime(t, fmt.Sprint(name, "/", when, "/", qos), func(t *testing.T) {
					c := newOverlapCluster(t, 2, "single")
					s, p := connect(t, c.nodes[1], 5, "s", persistent), connect(t, c.nodes[0], 5, "p")
					s.subscribeEach(identified{first, 2, 1}, identified{"$share/notify/a", 2, 2}, identified{"end", 1, 0})
					if when == "offline" {
						s.disconnect()
					}
					p.publish("a", "x", qos, false)
					if when == "failover" {
						s.expect(packets.Publish)
						c.crash(c.nodes[1])
					}
					if when != "connected" {
						s = connect(t, c.nodes[0], 5, "s", persistent)
					}
					s.wantCopies(p, fmt.Sprint(qos, "[1]"), fmt.Sprint(qos, "[2]"))
				})
			}
		}
	}
}

func TestStoredSharedCopyHasOnlyItsIdentifier(t *testing.T) {
	onVirtualTime(t, testStoredSharedCopyHasOnlyItsIdentifier)
}
func testStoredSharedCopyHasOnlyItsIdentifier(t *testing.T) {
	c := newOverlapCluster(t, 1, "separate")
	s, p := connect(t, c.nodes[0], 5, "s", persistent), connect(t, c.nodes[0], 5, "p")
	s.subscribeEach(identified{"a", 0, 1}, identified{"$share/g/a", 1, 2}, identified{"end", 1, 0})
	s.disconnect()
	p.publish("a", "x", 1, false)
	connect(t, c.nodes[0], 5, "s", persistent).wantCopies(p, "1[2]")
}

func TestCopiesForAnOfflineSession(t *testing.T) { onVirtualTime(t, testCopiesForAnOfflineSession) }
func testCopiesForAnOfflineSession(t *testing.T) {
	for _, tt := range []struct {
		qos0    string
		version byte
		want    []string
	}{{"off", 5, []string{"1[1]", "2[2]"}}, {"on", 5, []string{"0[3]", "1[1]", "2[2]"}}, {"on", 4, []string{"2[]"}}} {
		c := newOverlapCluster(t, 1, "separate")
		c.putSetting("queue.qos0", tt.qos0)
		s, p := connect(t, c.nodes[0], 5, "s", persistent), connect(t, c.nodes[0], 5, "p")
		s.subscribeEach(identified{"a/#", 1, 1}, identified{"a/+", 2, 2}, identified{"a/b", 0, 3}, identified{"end", 1, 0})
		s.disconnect()
		c.settle()
		p.publish("a/b", "x", 2, false)
		connect(t, c.nodes[0], tt.version, "s", persistent).wantCopies(p, tt.want...)
	}
}

// A message whose delivery has begun is finished in the form in which it began.
func TestSettingChangesWhileCopiesAreInFlight(t *testing.T) {
	onVirtualTime(t, testSettingChangesWhileCopiesAreInFlight)
}
func testSettingChangesWhileCopiesAreInFlight(t *testing.T) {
	for _, tt := range []struct {
		from, to string
		want     []string
	}{{"separate", "single", []string{"2[1]", "2[2]"}}, {"single", "separate", []string{"2[1 2]"}}} {
		c := newOverlapCluster(t, 1, tt.from)
		s, p := connect(t, c.nodes[0], 5, "s", persistent, receiveMaximum(1)), connect(t, c.nodes[0], 5, "p")
		s.subscribeEach(identified{"a/#", 2, 1}, identified{"a/+", 2, 2}, identified{"end", 1, 0})
		p.publish("a/b", "x", 2, false)
		s.expect(packets.Publish)
		s.disconnect()
		c.putSetting(fsm.SettingOverlap, tt.to)
		connect(t, c.nodes[0], 5, "s", persistent).wantCopies(p, tt.want...)
	}
}

func TestTrimKeepsEachCopyInFlight(t *testing.T) { onVirtualTime(t, testTrimKeepsEachCopyInFlight) }
func testTrimKeepsEachCopyInFlight(t *testing.T) {
	c := newOverlapCluster(t, 1, "separate")
	n := c.nodes[0]
	s, p := connect(t, n, 5, "s", persistent, receiveMaximum(2)), connect(t, n, 5, "p")
	s.subscribeEach(identified{"a/#", 2, 1}, identified{"a/+", 2, 2}, identified{"a/b", 2, 3}, identified{"end", 1, 0})
	p.publish("a/b", "x", 2, false)
	first, second := s.expect(packets.Publish), s.expect(packets.Publish)
	s.ack(codec.TypePubrec, first.PacketID, 0)
	s.expect(packets.Pubrel)
	s.disconnect()
	c.commit(&logpb.Item{Kind: &logpb.Item_Trim{Trim: &logpb.Trim{All: 1 << 62}}})

	s = connect(t, n, 5, "s", persistent)
	if rel := s.expect(packets.Pubrel); rel.PacketID != first.PacketID {
		t.Fatalf("PUBREL %d, want %d", rel.PacketID, first.PacketID)
	}
	s.ack(codec.TypePubcomp, first.PacketID, 0)
	if again := s.message(); again.PacketID != second.PacketID || describeCopy(again) != "2[2]" || string(again.Payload) != "x" {
		t.Fatalf("got %s with packet ID %d, want 2[2] with %d", describeCopy(again), again.PacketID, second.PacketID)
	}
	s.wantCopies(p)
	until(t, func() bool { sending, _ := n.store.UnderWay("s"); return sending == 0 }, "QoS 2 states are left")
}

func TestTooManyIdentifiersGetASingleCopy(t *testing.T) {
	onVirtualTime(t, testTooManyIdentifiersGetASingleCopy)
}
func testTooManyIdentifiersGetASingleCopy(t *testing.T) {
	c := newOverlapCluster(t, 1, "separate")
	s := connect(t, c.nodes[0], 5, "s")
	for id := 1; id <= maxCopies+1; id++ {
		filter := strings.NewReplacer("0", "a/", "1", "+/").Replace(fmt.Sprintf("%07b", id)) + "a"
		s.subscribeEach(identified{filter, 1, id})
	}
	connect(t, c.nodes[0], 5, "p").publish("a/a/a/a/a/a/a/a", "x", 1, false)
	if ids := s.message().Properties.SubscriptionIdentifier; len(ids) != maxCopies+1 {
		t.Errorf("got the identifiers %v", ids)
	}
}

func TestReceiptsCountEachCopy(t *testing.T) { onVirtualTime(t, testReceiptsCountEachCopy) }
func testReceiptsCountEachCopy(t *testing.T) {
	c, n, p := receiptsCluster(t, 1, Config{})
	c.putSetting(fsm.SettingOverlap, "separate")
	s := connect(t, n, 5, "s", persistent)
	s.subscribeEach(identified{"cmd/#", 1, 1}, identified{"cmd/+", 1, 2})
	var want []string
	for _, topic := range []string{"cmd/live", "cmd/stored"} {
		if p.publish(topic, "x", 1, false); topic == "cmd/stored" {
			s = connect(t, n, 5, "s", persistent)
		}
		s.ack(codec.TypePuback, s.expect(packets.Publish).PacketID, 0x80)
		s.message()
		s.disconnect()
		want = append(want, topic+" extra_copy", topic+" refused", topic+" acknowledged")
		c.wantOutcomes("s", want...)
	}
}

func TestSingleCopyWithSeveralIdentifiersIsAProblem(t *testing.T) {
	onVirtualTime(t, testSingleCopyWithSeveralIdentifiersIsAProblem)
}
func testSingleCopyWithSeveralIdentifiersIsAProblem(t *testing.T) {
	c := newOverlapCluster(t, 1, "single")
	n := c.nodes[0]
	one, two := connect(t, n, 5, "one"), connect(t, n, 5, "two")
	one.subscribeEach(identified{"a/#", 1, 1}, identified{"a/+", 1, 0})
	two.subscribeEach(identified{"a/#", 1, 1}, identified{"a/+", 1, 2})
	connect(t, n, 5, "p").publish("a/b", "x", 1, false)
	one.message()
	two.message()
	var items []problems.Problem
	poll.Until(waitTimeout(), time.Millisecond, func() bool {
		items = n.broker.deps.Problems.List("", problems.Query{Limit: 9}).Items
		return len(items) > 0
	})
	if len(items) != 1 || items[0].Client != "two" || !strings.Contains(fmt.Sprint(items[0]), fsm.SettingOverlap) {
		t.Errorf("got %+v, want advice about the client two", items)
	}
}

// copyReceiver is a client that keeps its QoS 2 state across connections, and answers in a random order.
type copyReceiver struct {
	*peer
	rand    *rand.Rand
	window  int
	got     map[int][]int     // message numbers, by subscription identifier
	open    map[uint16]string // the QoS 2 copies that await PUBREL, by packet ID
	unacked map[uint16]string // the QoS 1 copies without a PUBACK, by packet ID
	answers []*packets.Packet // the packets of this connection that are not answered yet
}

func (r *copyReceiver) receive(p *packets.Packet) {
	if r.answers = append(r.answers, p); p.FixedHeader.Type == packets.Pubrel {
		delete(r.open, p.PacketID)
		return
	}
	name := string(p.Payload) + " " + describeCopy(p)
	if len(r.answers) > r.window && !slices.ContainsFunc(r.answers, func(p *packets.Packet) bool { return p.FixedHeader.Type == packets.Pubrel }) {
		r.t.Fatalf("%s exceeds the Receive Maximum of %d", name, r.window)
	}
	states := map[byte]map[uint16]string{1: r.unacked, 2: r.open}[p.FixedHeader.Qos]
	if was, resent := states[p.PacketID]; resent {
		if was != name || !p.FixedHeader.Dup {
			r.t.Fatalf("packet ID %d was %s, and is now %s with DUP %v", p.PacketID, was, name, p.FixedHeader.Dup)
		}
		return
	}
	states[p.PacketID] = name
	ids := append(p.Properties.SubscriptionIdentifier, 0)
	number, err := strconv.Atoi(string(p.Payload))
	if len(ids) > 2 || err != nil {
		r.t.Fatalf("got %s", name)
	}
	r.got[ids[0]] = append(r.got[ids[0]], number)
}

// step receives a packet, or answers one of those received.
func (r *copyReceiver) step() {
	if len(r.answers) == 0 || len(r.in) > 0 && r.rand.IntN(2) == 0 {
		r.receive(r.next())
		return
	}
	i := r.rand.IntN(len(r.answers))
	p := r.answers[i]
	r.answers = slices.Delete(r.answers, i, i+1)
	switch {
	case p.FixedHeader.Type == packets.Pubrel:
		r.ack(codec.TypePubcomp, p.PacketID, 0)
	case p.FixedHeader.Qos == 2:
		r.ack(codec.TypePubrec, p.PacketID, 0)
	default:
		r.ack(codec.TypePuback, p.PacketID, 0)
		delete(r.unacked, p.PacketID)
	}
}

func (r *copyReceiver) hasAll(subs []identified, messages int) bool {
	return !slices.ContainsFunc(subs, func(s identified) bool { return !slices.Contains(r.got[s.id], messages-1) })
}

// Each identifier gets each message in order and exactly once, through reconnects and node failures. Only a failure
// may repeat a copy, and only at QoS 1.
func TestCopiesSurviveReconnectsAndFailures(t *testing.T) {
	for seed := range uint64(40) {
		runOnVirtualTime(t, fmt.Sprint("seed ", seed), func(t *testing.T) { runCopies(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

func runCopies(t *testing.T, rnd *rand.Rand) {
	c := newOverlapCluster(t, 3, "separate")
	alive, p := c.nodes, connect(t, c.nodes[0], 5, "p")
	r := &copyReceiver{rand: rnd, got: map[int][]int{}, open: map[uint16]string{}, unacked: map[uint16]string{}}
	reconnect := func() {
		r.window, r.answers = 1+rnd.IntN(6), nil
		r.peer = connect(t, alive[len(alive)-1], 5, "s", persistent, receiveMaximum(uint16(r.window)))
	}
	reconnect()
	var subs []identified
	for i, filter := range []string{"a/#", "a/+", "+/b", "a/b"}[:2+rnd.IntN(3)] {
		subs = append(subs, identified{filter, byte(1 + rnd.IntN(2)), []int{7, 2, 0, 300}[i]})
	}
	r.subscribeEach(subs...)
	messages := 0
	publish := func() {
		p.publish("a/b", strconv.Itoa(messages), 2, false)
		messages++
	}
	publish()
	for range 80 {
		switch action := rnd.IntN(30); {
		case action < 4:
			publish()
		case action < 7:
			r.disconnect()
			if rnd.IntN(2) == 0 {
				publish()
			}
			reconnect()
		case action == 7 && len(alive) > 1:
			c.crash(alive[len(alive)-1])
			alive = alive[:len(alive)-1]
			clear(r.unacked) // Their packet IDs were known only to that node.
			reconnect()
		case len(r.answers) > 0 || !r.hasAll(subs, messages):
			r.step()
		}
	}
	for publish(); !r.hasAll(subs, messages) || len(r.answers)+len(r.open) > 0; {
		r.step()
	}
	want := make([]int, messages)
	for i := range want {
		want[i] = i
	}
	for _, s := range subs {
		got := r.got[s.id]
		if s.qos == 1 && len(alive) < len(c.nodes) {
			got = slices.Compact(slices.Sorted(slices.Values(got)))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%+v got %v, want %v", s, got, want)
		}
	}
	until(t, func() bool {
		v := c.nodes[0].store.View()
		defer v.Close()
		queued, err := v.Queue(nil, "s", 0, 1)
		sending, _ := c.nodes[0].store.UnderWay("s")
		return err == nil && len(queued)+sending == 0
	}, "the session's queue or its QoS 2 states are not empty")
}
