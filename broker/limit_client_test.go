package broker

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"
	dto "github.com/prometheus/client_model/go"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// limit sets what every user may use, as a change of the policy does.
func (n *node) limit(q auth.Quota) {
	n.quota.Store(&q)
	n.version.Add(1)
}

func (n *node) refusals(reason string) int {
	var m dto.Metric
	require.NoError(n.c.t, n.broker.m.refusals[reason].Write(&m))
	return int(m.GetCounter().GetValue())
}

func TestUserQuota(t *testing.T) { onVirtualTime(t, testUserQuota) }
func testUserQuota(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	n.limit(auth.Quota{Connections: 2, Subscriptions: 1, PacketSize: 200, Inflight: 3, TopicLevels: 3})
	one := connectRaw(t, n, 5, "one")
	ack := one.expect(packets.Connack)
	if ack.ReasonCode != 0 || ack.Properties.MaximumPacketSize != 200 || ack.Properties.ReceiveMaximum != 3 {
		t.Fatalf("CONNACK 0x%02X says %+v", ack.ReasonCode, ack.Properties)
	}
	two := connect(t, n, 5, "two")
	connectRaw(t, n, 5, "three").unanswered()
	ask := func(filters ...string) []byte {
		var subs []packets.Subscription
		for _, f := range filters {
			subs = append(subs, sub(f, 0))
		}
		return one.subscribeRaw(0, subs...).ReasonCodes
	}
	if r := ask("a/b/c/d", "a", "b"); r[0] != codec.ReasonTopicFilterInvalid || r[1] != 0 || r[2] != codec.ReasonQuotaExceeded {
		t.Errorf("SUBACK %x", r)
	}
	pub := func(p *peer, topic string, size int) {
		p.send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Publish, Qos: 1}, TopicName: topic, PacketID: 1, Payload: []byte(strings.Repeat("x", size))})
	}
	pub(one, "a/b/c/d", 1)
	if a := one.skipTo(packets.Puback); a.ReasonCode != codec.ReasonTopicNameInvalid {
		t.Errorf("a topic of four levels is answered 0x%02X", a.ReasonCode)
	}
	pub(one, "a/b/c", 1)
	if a := one.skipTo(packets.Puback); a.ReasonCode >= 0x80 {
		t.Errorf("a topic of three levels is answered 0x%02X", a.ReasonCode)
	}
	pub(two, "a", 300)
	two.closed(codec.ReasonPacketTooLarge)
	for reason, want := range map[string]int{refusedConnections: 1, refusedLevels: 2, refusedSubscribes: 1, refusedSize: 1} {
		if got := n.refusals(reason); got != want {
			t.Errorf("%d refusals are counted as %s, want %d", got, reason, want)
		}
	}
	// Its place is free again, and a limit that is lifted is.
	synctest.Wait()
	if conns := n.broker.accounts.byUser[""].conns.Load(); conns != 1 {
		t.Fatalf("the user has %d connections", conns)
	}
	n.limit(auth.Quota{})
	if r := ask("b", "a/b/c/d"); r[0] != 0 || r[1] != 0 {
		t.Errorf("SUBACK %x without limits", r)
	}
}

// TestQuotaOfOneConnection: a user who may have one connection comes back while the
// former is open still, as after a power cut: the client id is its own, and takes no
// second place. One that has left has none either, though its socket lingers.
func TestQuotaOfOneConnection(t *testing.T) { onVirtualTime(t, testQuotaOfOneConnection) }
func testQuotaOfOneConnection(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	n.limit(auth.Quota{Connections: 1})
	for _, version := range []byte{3, 4, 5} {
		for range 3 {
			connect(t, n, version, "dev", withUser("u", ""))
		}
		connectRaw(t, n, version, "other", withUser("u", "")).unanswered()
	}
	last := connect(t, n, 5, "dev", withUser("u", ""))
	last.write([]byte{0xe0, 0})
	last.unanswered()
	connect(t, n, 5, "other", withUser("u", ""))
}

// TestMessageRate: a client that sends too fast is read no faster, and loses
// nothing.
func TestMessageRate(t *testing.T) { onVirtualTime(t, testMessageRate) }
func testMessageRate(t *testing.T) {
	n := newCluster(t, 1, Config{MessageRate: 100}).nodes[0]
	s := connect(t, n, 5, "sub")
	s.subscribe(sub("#", 0))
	p := connect(t, n, 5, "pub")
	start := time.Now()
	for range 150 { // the burst, and half a second
		p.send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Publish}, TopicName: "a", Payload: []byte("x")})
	}
	for range 150 {
		s.expect(packets.Publish)
	}
	if took := time.Since(start); took < 400*time.Millisecond {
		t.Errorf("150 messages at 100 a second came within %v", took)
	}
	if n.refusals(refusedRate) == 0 {
		t.Error("nothing is counted")
	}
	// The rate of a user is that of all its clients.
	n.limit(auth.Quota{MessageRate: 20})
	q := connect(t, n, 5, "pub2")
	start = time.Now()
	for i := range 30 {
		to := p
		if i%2 == 1 {
			to = q
		}
		to.send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Publish}, TopicName: "a", Payload: []byte("x")})
	}
	for range 30 {
		s.expect(packets.Publish)
	}
	if took := time.Since(start); took < 400*time.Millisecond {
		t.Errorf("30 messages of two clients of a user with 20 a second came within %v", took)
	}
}

// A topic or filter of more levels than the trie takes is answered like one beyond the
// configured limit: a client that were disconnected for it would send it again for ever.
func TestMostLevels(t *testing.T) { onVirtualTime(t, testMostLevels) }
func testMostLevels(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	most := strings.Repeat("l/", topics.MaxLevels-1) + "l"
	for _, v := range []struct{ version, filter, topic byte }{{4, 0x80, 0}, {5, codec.ReasonTopicFilterInvalid, codec.ReasonTopicNameInvalid}} {
		p := connect(t, n, v.version, fmt.Sprint("deep", v.version))
		got := p.subscribeRaw(0, sub(most, 0), sub(most+"/l", 0), sub("$share/g/"+most+"/+", 0)).ReasonCodes
		if want := []byte{0, v.filter, v.filter}; !bytes.Equal(got, want) {
			t.Errorf("version %d: SUBACK %x, want %x", v.version, got, want)
		}
		for qos := range byte(3) {
			p.write(p.frame(most+"/l", "lost", codec.PublishOptions{QoS: qos, PacketID: 7}))
			if qos == 0 {
				continue
			}
			typ := []byte{packets.Puback, packets.Pubrec}[qos-1]
			if a := p.expect(typ); a.PacketID != 7 || a.ReasonCode != v.topic {
				t.Errorf("version %d: %s 0x%02X", v.version, packets.PacketNames[typ], a.ReasonCode)
			}
		}
		p.publish(most, "here", 1, false)
		p.wantMessages(most, "here")
		p.quiet()
		p.disconnect()
	}
	if got := n.refusals(refusedLevels); got != 10 {
		t.Errorf("%d refusals are counted", got)
	}
}
