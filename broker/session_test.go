package broker

import (
	"fmt"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// persistent sessions across nodes: P2 and P3.

func TestSessionResumesOnAnotherNode(t *testing.T) { onVirtualTime(t, testSessionResumesOnAnotherNode) }
func testSessionResumesOnAnotherNode(t *testing.T) {
	c := newCluster(t, 3, Config{})
	for _, version := range []byte{4, 5} {
		id := fmt.Sprintf("s%d", version)
		s := connect(t, c.nodes[0], version, id, persistent)
		if s.connack.SessionPresent {
			t.Fatal("a new session is present")
		}
		s.subscribe(sub("q/#", 1))
		s.disconnect()
		p := connect(t, c.nodes[1], version, "pub"+id)
		const n = 700 // several chunks
		for i := range n {
			p.publish("q/a", fmt.Sprint(i), 1, false)
		}
		s = connect(t, c.nodes[2], version, id, persistent)
		if !s.connack.SessionPresent {
			t.Fatal("the session is not present")
		}
		for i := range n {
			if m := s.message(); string(m.Payload) != fmt.Sprint(i) || m.FixedHeader.Dup {
				t.Fatalf("version %d: got %q dup %v, want %d", version, m.Payload, m.FixedHeader.Dup, i)
			}
		}
		p.publish("q/b", "live", 1, false)
		s.wantMessages("q/b", "live")
		s.quiet()
		s.disconnect()
		// What was acknowledged does not come again.
		s = connect(t, c.nodes[0], version, id, persistent)
		s.quiet()
		// A clean start ends the session.
		s.disconnect()
		s = connect(t, c.nodes[1], version, id)
		if s.connack.SessionPresent {
			t.Fatal("the session is present after a clean start")
		}
		p.publish("q/b", "nobody", 1, false)
		s.quiet()
	}
}

func TestTakeover(t *testing.T) { onVirtualTime(t, testTakeover) }
func testTakeover(t *testing.T) {
	c := newCluster(t, 2, Config{})
	for _, at := range []int{0, 1} {
		for _, opts := range [][]option{nil, {persistent}} {
			old := connect(t, c.nodes[0], 5, "same", opts...)
			old3 := connect(t, c.nodes[0], 4, "same3", opts...)
			old.subscribe(sub("t", 1))
			connect(t, c.nodes[at], 5, "same", opts...).disconnect()
			old.closed(codec.ReasonSessionTakenOver) // [MQTT-3.1.4-3]
			connect(t, c.nodes[at], 4, "same3", opts...).disconnect()
			old3.closed(0)
		}
	}
	if got := c.nodes[0].broker.n.subscriptions.Load(); got != 0 {
		t.Errorf("%d subscriptions are left", got)
	}
}

func TestInflightOfQoS1IsResentFirst(t *testing.T) { onVirtualTime(t, testInflightOfQoS1IsResentFirst) }
func testInflightOfQoS1IsResentFirst(t *testing.T) {
	c := newCluster(t, 2, Config{})
	s := connect(t, c.nodes[0], 5, "s", persistent).subscribe(sub("a", 1))
	p := connect(t, c.nodes[0], 5, "p")
	for i := range 5 {
		p.publish("a", fmt.Sprint(i), 1, false)
	}
	var ids []uint16
	for range 5 {
		ids = append(ids, s.expect(packets.Publish).PacketID)
	}
	s.ack(codec.TypePuback, ids[0], 0)
	s.ack(codec.TypePuback, ids[1], 0)
	s.quiet()
	s.disconnect()
	p.publish("a", "5", 1, false)
	s = connect(t, c.nodes[1], 5, "s", persistent)
	for i := 2; i < 5; i++ {
		m := s.expect(packets.Publish)
		if string(m.Payload) != fmt.Sprint(i) || m.PacketID != ids[i] || !m.FixedHeader.Dup {
			t.Fatalf("got %q id %d dup %v, want %d id %d dup", m.Payload, m.PacketID, m.FixedHeader.Dup, i, ids[i])
		}
		s.ack(codec.TypePuback, m.PacketID, 0)
	}
	if m := s.message(); string(m.Payload) != "5" || m.FixedHeader.Dup {
		t.Fatalf("got %q dup %v", m.Payload, m.FixedHeader.Dup)
	}
	s.quiet()
}

func TestNothingIsLostWhenANodeCrashes(t *testing.T) {
	onVirtualTime(t, testNothingIsLostWhenANodeCrashes)
}
func testNothingIsLostWhenANodeCrashes(t *testing.T) {
	c := newCluster(t, 2, Config{})
	s := connect(t, c.nodes[0], 5, "s", persistent).subscribe(sub("a", 2))
	p := connect(t, c.nodes[1], 5, "p")
	for i := range 20 {
		p.publish("a", fmt.Sprint(i), 1, false)
	}
	for range 10 {
		s.message()
	}
	c.crash(c.nodes[0])
	s = connect(t, c.nodes[1], 5, "s", persistent)
	if !s.connack.SessionPresent {
		t.Fatal("the session is gone")
	}
	got := map[string]bool{}
	last := -1
	for !got["19"] {
		m := s.message()
		var i int
		fmt.Sscan(string(m.Payload), &i)
		if i <= last {
			t.Fatalf("%d came after %d", i, last)
		}
		last = i
		got[string(m.Payload)] = true
	}
	for i := 10; i < 20; i++ {
		if !got[fmt.Sprint(i)] {
			t.Errorf("%d was lost", i)
		}
	}
}

// Exactly once, outgoing: the state goes with the session, wherever it stopped.
func TestQoS2OutgoingAcrossACrash(t *testing.T) {
	for _, stop := range []string{"publish", "pubrec", "pubrel", "pubcomp"} {
		runOnVirtualTime(t, stop, func(t *testing.T) {
			c := newCluster(t, 2, Config{})
			s := connect(t, c.nodes[0], 5, "s", persistent).subscribe(sub("a", 2))
			p := connect(t, c.nodes[1], 5, "p")
			p.publish("a", "once", 2, false)
			m := s.expect(packets.Publish)
			if stop != "publish" {
				s.ack(codec.TypePubrec, m.PacketID, 0)
				s.expect(packets.Pubrel) // it is in the log by now
			}
			if stop == "pubcomp" {
				s.ack(codec.TypePubcomp, m.PacketID, 0)
				c.nodes[0].awaitProgress("s")
			}
			c.crash(c.nodes[0])
			s = connect(t, c.nodes[1], 5, "s", persistent)
			switch stop {
			case "publish":
				again := s.expect(packets.Publish)
				if again.PacketID != m.PacketID || !again.FixedHeader.Dup || again.FixedHeader.Qos != 2 {
					t.Fatalf("resent as %+v id %d, was id %d", again.FixedHeader, again.PacketID, m.PacketID)
				}
				s.ack(codec.TypePubrec, m.PacketID, 0)
				s.expect(packets.Pubrel)
				s.ack(codec.TypePubcomp, m.PacketID, 0)
			case "pubrec", "pubrel":
				if rel := s.expect(packets.Pubrel); rel.PacketID != m.PacketID {
					t.Fatalf("PUBREL of %d, want %d", rel.PacketID, m.PacketID)
				}
				s.ack(codec.TypePubcomp, m.PacketID, 0)
			}
			s.quiet()
			p.publish("a", "next", 2, false)
			s.wantMessages("a", "next")
			s.quiet()
		})
	}
}

// Exactly once, incoming: the packet id is in the log with the message.
func TestQoS2IncomingAcrossACrash(t *testing.T) { onVirtualTime(t, testQoS2IncomingAcrossACrash) }
func testQoS2IncomingAcrossACrash(t *testing.T) {
	c := newCluster(t, 2, Config{})
	s := connect(t, c.nodes[1], 5, "s").subscribe(sub("a", 2))
	p := connect(t, c.nodes[0], 5, "p", persistent)
	p.write(p.frame("a", "once", codec.PublishOptions{QoS: 2, PacketID: 5}))
	p.expect(packets.Pubrec)
	c.crash(c.nodes[0])
	p = connect(t, c.nodes[1], 5, "p", persistent)
	p.write(p.frame("a", "once", codec.PublishOptions{QoS: 2, PacketID: 5, Dup: true}))
	p.expect(packets.Pubrec)
	p.ack(codec.TypePubrel, 5, 0)
	if got := p.expect(packets.Pubcomp); got.ReasonCode != 0 {
		t.Fatalf("PUBCOMP 0x%02X", got.ReasonCode)
	}
	p.ack(codec.TypePubrel, 5, 0)
	if got := p.expect(packets.Pubcomp); got.ReasonCode != codec.ReasonPacketIDNotFound {
		t.Fatalf("PUBCOMP of an unknown id: 0x%02X", got.ReasonCode)
	}
	s.wantMessages("a", "once")
	s.quiet()
}

func TestWills(t *testing.T) { onVirtualTime(t, testWills) }
func testWills(t *testing.T) {
	c := newCluster(t, 2, Config{})
	w := connect(t, c.nodes[1], 5, "watch").subscribe(sub("will/#", 1))

	connect(t, c.nodes[0], 4, "a", withWill("will/lost connection", "gone", 1, false)).conn.Close()
	w.wantMessages("will/lost connection", "gone")

	connect(t, c.nodes[0], 5, "b", withWill("will/DISCONNECT 0x00", "gone", 1, false)).disconnect()
	w.quiet()

	p := connect(t, c.nodes[0], 5, "c", withWill("will/DISCONNECT 0x04", "gone", 1, false))
	p.send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Disconnect}, ReasonCode: 4})
	w.wantMessages("will/DISCONNECT 0x04", "gone")

	p = connect(t, c.nodes[0], 5, "d", withWill("will/protocol error", "gone", 2, false))
	p.write([]byte{0xF0, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF})
	w.wantMessages("will/protocol error", "gone")

	connect(t, c.nodes[0], 5, "e", withWill("will/crash", "gone", 1, false))
	c.crash(c.nodes[0])
	w.wantMessages("will/crash", "gone")
	w.quiet()
}

func TestWillRights(t *testing.T) { onVirtualTime(t, testWillRights) }
func testWillRights(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	n.deny(func(publish bool, topic string) bool { return publish && topic == "no" })
	for _, topic := range []string{"no", "$SYS/x"} {
		connectRaw(t, n, 5, "a", withWill(topic, "x", 0, false)).wantConnack(codec.ReasonNotAuthorized)
		connectRaw(t, n, 4, "a", withWill(topic, "x", 0, false)).wantConnack(5)
	}
}

func TestDrainKeepsWillsBack(t *testing.T) { onVirtualTime(t, testDrainKeepsWillsBack) }
func testDrainKeepsWillsBack(t *testing.T) {
	c := newCluster(t, 2, Config{ServerReference: "other.example:8883"})
	w := connect(t, c.nodes[1], 5, "watch").subscribe(sub("will", 1))
	p := connect(t, c.nodes[0], 5, "p", persistent, withWill("will", "gone", 1, false))
	p3 := connect(t, c.nodes[0], 4, "p3", persistent, withWill("will", "gone", 1, false))
	require.NoError(t, c.nodes[0].broker.Drain(t.Context(), 0))
	if d := p.expect(packets.Disconnect); d.ReasonCode != codec.ReasonUseAnotherServer || d.Properties.ServerReference != "other.example:8883" {
		t.Fatalf("DISCONNECT 0x%02X %q", d.ReasonCode, d.Properties.ServerReference)
	}
	p3.closed(0)
	connectRaw(t, c.nodes[0], 5, "p").unanswered()
	for _, id := range []string{"p", "p3"} {
		if a := connect(t, c.nodes[1], 5, id, persistent); !a.connack.SessionPresent {
			t.Fatalf("the session of %s is gone", id)
		}
	}
	w.quiet()
	c.nodes[0].broker.Undrain()
	connect(t, c.nodes[0], 5, "again")
}

func TestShed(t *testing.T) { onVirtualTime(t, testShed) }
func testShed(t *testing.T) {
	c := newCluster(t, 2, Config{})
	w := connect(t, c.nodes[1], 5, "watch").subscribe(sub("will", 1))
	var all []*peer
	for i := range 4 {
		all = append(all, connect(t, c.nodes[0], 5, fmt.Sprintf("p%d", i), persistent, withWill("will", "gone", 1, false)))
	}
	if n := c.nodes[0].broker.ShedClients(t.Context(), 9); n != len(all) {
		t.Fatalf("%d clients were sent away, want %d", n, len(all))
	}
	for i, p := range all {
		if d := p.expect(packets.Disconnect); d.ReasonCode != codec.ReasonUseAnotherServer {
			t.Fatalf("DISCONNECT 0x%02X", d.ReasonCode)
		}
		// The node goes on: the balancer may send a client back to it.
		if a := connect(t, c.nodes[i%2], 5, fmt.Sprintf("p%d", i), persistent); !a.connack.SessionPresent {
			t.Fatalf("the session of p%d is gone", i)
		}
	}
	w.quiet()
	if n := c.nodes[0].broker.ShedClients(t.Context(), 1); n != 1 {
		t.Errorf("%d clients were sent away, want 1", n)
	}
}

func TestSharedSubscriptions(t *testing.T) { onVirtualTime(t, testSharedSubscriptions) }
func testSharedSubscriptions(t *testing.T) {
	c := newCluster(t, 3, Config{})
	var members []*peer
	for i, n := range c.nodes {
		m := connect(t, n, 5, fmt.Sprintf("m%d", i)).subscribe(sub("$share/g/a/+", 1))
		members = append(members, m)
	}
	plain := connect(t, c.nodes[2], 4, "plain").subscribe(sub("a/b", 1))
	p := connect(t, c.nodes[0], 5, "p")
	const each = 60
	for i := range each {
		p.publish("a/b", fmt.Sprintf("one %d", i), 1, false)
		p.publish("a/b", fmt.Sprintf("zero %d", i), 0, false)
	}
	p.quiet()
	for range 2 * each {
		plain.message()
	}
	plain.quiet()
	seen := map[string]int{}
	for i, m := range members {
		n := 0
		for {
			m.write([]byte{0xC0, 0})
			got := m.next()
			if got.FixedHeader.Type == packets.Pingresp {
				break
			}
			m.pending = append([]*packets.Packet{got}, m.pending...)
			seen[string(m.message().Payload)]++
			m.skipTo(packets.Pingresp)
			n++
		}
		if n == 0 {
			t.Errorf("member %d got nothing", i)
		}
	}
	if len(seen) != 2*each {
		t.Errorf("%d messages came, want %d", len(seen), 2*each)
	}
	for k, n := range seen {
		if n != 1 {
			t.Errorf("%s came %d times", k, n)
		}
	}
}

// What a member did not acknowledge goes to another one when it goes away
// [MQTT-4.8.2-4].
func TestSharedIsHandedOn(t *testing.T) { onVirtualTime(t, testSharedIsHandedOn) }
func testSharedIsHandedOn(t *testing.T) {
	c := newCluster(t, 2, Config{})
	m0 := connect(t, c.nodes[0], 5, "m0")
	m1 := connect(t, c.nodes[1], 5, "m1")
	m0.subscribe(sub("$share/g/a", 1))
	m1.subscribe(sub("$share/g/a", 1))
	p := connect(t, c.nodes[0], 5, "p")
	const n = 40
	for i := range n {
		p.publish("a", fmt.Sprint(i), 1, false)
	}
	m0.conn.Close() // nothing acknowledged
	seen := map[string]bool{}
	for len(seen) < n {
		seen[string(m1.message().Payload)] = true
	}
	m1.quiet()
}

// What a member acknowledged before it left its group comes to nobody else, however
// rarely the log hears of acknowledgements.
func TestSharedIsLeft(t *testing.T) { onVirtualTime(t, testSharedIsLeft) }
func testSharedIsLeft(t *testing.T) {
	for _, qos := range []byte{1, 2} {
		c := newCluster(t, 2, Config{ProgressInterval: time.Hour})
		m0 := connect(t, c.nodes[0], 5, "m0").subscribe(sub("$share/g/a", qos))
		p := connect(t, c.nodes[1], 5, "p")
		for i := range 3 {
			p.publish("a", fmt.Sprint(i), qos, false)
			m0.message()
		}
		m1 := connect(t, c.nodes[1], 5, "m1").subscribe(sub("$share/g/a", qos))
		m0.unsubscribe("$share/g/a")
		p.publish("a", "next", qos, false)
		if m := m1.message(); string(m.Payload) != "next" {
			t.Errorf("QoS %d: %s came again", qos, m.Payload)
		}
	}
}

func TestForeignSession(t *testing.T) { onVirtualTime(t, testForeignSession) }
func testForeignSession(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	connect(t, n, 5, "x", persistent, withUser("a", "ok"))
	for _, v := range []struct{ version, want byte }{{4, 2}, {5, codec.ReasonClientIDNotValid}} {
		connectRaw(t, n, v.version, "x", withUser("b", "ok")).wantConnack(v.want)
	}
}

func TestOperatorEndsASession(t *testing.T) { onVirtualTime(t, testOperatorEndsASession) }
func testOperatorEndsASession(t *testing.T) {
	c := newCluster(t, 1, Config{})
	p := connect(t, c.nodes[0], 5, "x", persistent)
	c.nodes[0].Submit(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "x"}}}, ignore)
	p.closed(codec.ReasonAdministrativeAction)
	p = connect(t, c.nodes[0], 5, "y")
	if !c.nodes[0].broker.Kick("y", codec.ReasonNotAuthorized) {
		t.Fatal("not found")
	}
	p.closed(codec.ReasonNotAuthorized)
}

// A device that lost its state begins its packet ids anew. What it publishes then is a
// new message, while one that is sent again, with DUP or without, counts once.
func TestQoS2PacketIDUsedAnew(t *testing.T) { onVirtualTime(t, testQoS2PacketIDUsedAnew) }
func testQoS2PacketIDUsedAnew(t *testing.T) {
	c := newCluster(t, 2, Config{})
	for _, version := range []byte{3, 4, 5} {
		id := fmt.Sprint("device", version)
		s := connect(t, c.nodes[1], version, "watch").subscribe(sub("q", 0))
		d := connect(t, c.nodes[0], version, id, persistent)
		publish := func(payload string, dup bool) {
			t.Helper()
			d.write(d.frame("q", payload, codec.PublishOptions{QoS: 2, PacketID: 5, Dup: dup}))
			if ack := d.expect(packets.Pubrec); ack.PacketID != 5 || ack.ReasonCode >= 0x80 {
				t.Fatalf("PUBREC %d 0x%02X", ack.PacketID, ack.ReasonCode)
			}
		}
		publish("A", false)
		d.conn.Close()
		d = connect(t, c.nodes[1], version, id, persistent)
		publish("A", true)
		publish("A", false)
		publish("C", false)
		d.conn.Close()
		d = connect(t, c.nodes[0], version, id, persistent)
		publish("C", true)
		d.ack(codec.TypePubrel, 5, 0)
		d.expect(packets.Pubcomp)
		publish("C", false)
		s.wantMessages("q", "A", "C", "C")
		s.quiet()
		d.disconnect()
		s.disconnect()
	}
}
