package broker

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// denyReading denies the topics and filters that end in suffix on every node.
func (c *cluster) denyReading(suffix string) {
	for _, n := range c.nodes {
		n.deny(func(publish bool, topic string) bool { return !publish && strings.HasSuffix(topic, suffix) })
	}
}

// cut breaks the connection of a client, and waits until the cluster knows that.
func (c *peer) cut(n *node, id string) {
	c.conn.Close()
	until(c.t, func() bool { return n.Holder(id).Node == "" }, "the client is offline")
}

// answerAll answers as a correct client until the server is silent, and returns the payloads that the application gets.
// held has the QoS 2 messages that await PUBREL. A PUBLISH with one of their packet IDs is taken for a retransmission.
func (c *peer) answerAll(held map[uint16]string) (got []string) {
	c.t.Helper()
	for {
		time.Sleep(time.Second) // Progress is reported, in virtual time.
		arrived := c.arrived()
		if len(arrived) == 0 {
			return got
		}
		for _, p := range arrived {
			payload, isHeld := held[p.PacketID]
			switch {
			case p.FixedHeader.Type == packets.Pubrel && isHeld:
				got = append(got, payload)
				delete(held, p.PacketID)
				c.ack(codec.TypePubcomp, p.PacketID, 0)
			case p.FixedHeader.Type == packets.Pubrel:
				c.ack(codec.TypePubcomp, p.PacketID, codec.ReasonPacketIDNotFound)
			case p.FixedHeader.Qos < 2:
				got = append(got, string(p.Payload))
				c.acknowledge(p)
			default:
				if !isHeld {
					held[p.PacketID] = string(p.Payload)
				}
				c.ack(codec.TypePubrec, p.PacketID, 0)
			}
		}
	}
}

// wantOnly expects the application to get exactly these payloads. The client holds no message of an earlier connection.
func (c *peer) wantOnly(want ...string) {
	c.t.Helper()
	if got := c.answerAll(map[uint16]string{}); !slices.Equal(got, want) {
		c.t.Fatalf("got %q, want %q", got, want)
	}
}

func (n *node) wantWithheld(want int) {
	n.c.t.Helper()
	if got := int(counterValue(n.c.t, n.broker.m.dropsBy[dropDenied])); got != want {
		n.c.t.Errorf("%d messages were counted as denied, want %d", got, want)
	}
}

// wantNothingLeft checks that a session gets none of its earlier messages once it may read everything again.
func (n *node) wantNothingLeft(s *peer, id string) {
	n.c.t.Helper()
	s.cut(n, id)
	n.denyJoining()
	connect(n.c.t, n, 5, id, persistent).quiet()
	v := n.store.View()
	defer v.Close()
	queued, err := v.Queue(nil, id, n.store.Cursor(id), 10)
	if require.NoError(n.c.t, err); len(queued) > 0 {
		n.c.t.Errorf("the cursor has not passed %d messages", len(queued))
	}
}

func TestDeniedMessageIsNotSentAgain(t *testing.T) {
	for _, kind := range []string{"queued", "retained", "skipped", "node failure", "tenant"} {
		for qos := byte(1); qos <= 2; qos++ {
			runOnVirtualTime(t, fmt.Sprint(kind, qos), func(t *testing.T) {
				c, id := newCluster(t, 2, Config{}), "s"
				if kind == "tenant" {
					c, id = newTenantNode(t, nil).c, "acme"
				}
				first, next := c.nodes[len(c.nodes)-1], c.nodes[0]
				p, s := connect(t, next, 5, id+"-publisher"), connect(t, first, 5, id, persistent)
				if kind != "retained" {
					s.subscribe(sub("#", qos))
				}
				for i := range 3 {
					p.publish(fmt.Sprint(i, "/secret"), "secret", qos, kind == "retained")
				}
				if kind == "retained" {
					s.subscribe(sub("#", qos))
				}
				for range 3 {
					s.skipTo(packets.Publish)
				}
				if kind == "skipped" {
					p.publish("open", "acknowledged", qos, false)
					s.wantMessages("open", "acknowledged")
					time.Sleep(3 * skipTimeout) // The unacknowledged messages count as skipped, in virtual time.
				}
				if p.publish("open", "in flight", qos, false); kind == "node failure" {
					c.crash(first)
				}
				s.cut(next, id)
				c.denyReading("secret")
				p.publish("open", "queued", qos, false)
				s = connect(t, next, 5, id, persistent, receiveMaximum(1))
				s.wantOnly("in flight", "queued")
				next.wantWithheld(3)
				next.wantNothingLeft(s, id)
			})
		}
	}
}

// A client that has received a QoS 2 message keeps its packet ID until PUBREL, and would ignore another message with that ID.
func TestWithheldQoS2MessageIsReleased(t *testing.T) {
	for filter, denied := range map[string]string{"a/#": "secret", "$share/g/a/+": "secret", "$share/g/a/#": "a/#"} {
		runOnVirtualTime(t, filter, func(t *testing.T) {
			c, n, p := receiptsCluster(t, 1, Config{})
			s := connect(t, n, 5, "s", persistent).subscribe(sub(filter, 2))
			p.publish("a/secret", "received", 2, false)
			held := map[uint16]string{s.expect(packets.Publish).PacketID: "received"}
			s.cut(n, "s")
			c.denyReading(denied)
			n.hold(isQoS2State)
			s = connect(t, n, 5, "s", persistent)
			n.awaitHeld(1)
			s.quiet() // Before the commit, another node could still repeat the PUBLISH.
			n.releaseHeld()
			if got := s.answerAll(held); !slices.Equal(got, []string{"received"}) {
				t.Errorf("the application got %q", got)
			}
			n.wantNothingLeft(s, "s")
		})
	}
}

func TestWithheldMessageHasAReceipt(t *testing.T) {
	onVirtualTime(t, func(t *testing.T) {
		c, n, p := receiptsCluster(t, 1, Config{})
		s := connect(t, n, 5, "s", persistent).subscribe(sub("cmd/#", 2))
		p.publish("cmd/secret", "secret", 2, false)
		s.expect(packets.Publish)
		s.cut(n, "s")
		c.denyReading("secret")
		s = connect(t, n, 5, "s", persistent)
		s.wantOnly()
		n.wantNothingLeft(s, "s")
		c.wantOutcomes("s", "cmd/secret "+fsm.OutcomeSent.String(), "cmd/secret "+fsm.OutcomeDenied.String())
	})
}

// The messages wait in the send queues, behind one that fills the window.
func TestWaitingMessageIsCheckedAgain(t *testing.T) {
	for _, id := range []string{"clean", "persistent", "retained", "acme"} {
		for qos := range byte(3) {
			runOnVirtualTime(t, fmt.Sprint(id, qos), func(t *testing.T) {
				n, opts := newTenantNode(t, nil), []option{receiveMaximum(1), persistent}
				if id == "clean" {
					opts = opts[:1]
				}
				p, s := connect(t, n, 5, id+"-publisher"), connect(t, n, 5, id, opts...).subscribe(sub("first", 1))
				p.publish("first", "sent", 1, false)
				p.publish("first", "waits", 1, false)
				sent := s.expect(packets.Publish)
				if id != "retained" {
					s.subscribe(sub("a/#", qos))
				}
				for _, topic := range []string{"a/1", "a/2/secret", "a/3", "a/4/secret"} {
					p.publish(topic, topic, qos, id == "retained")
				}
				if n.c.settle(); id == "retained" {
					s.subscribe(sub("a/#", qos))
				}
				n.c.settle()
				n.c.denyReading("secret")
				s.acknowledge(sent)
				s.wantOnly("waits", "a/1", "a/3")
				n.wantWithheld(2)
				n.wantNothingLeft(s, id)
			})
		}
	}
}

// The messages have their packet IDs, and wait for the commit of a QoS 2 state.
func TestPendingMessageIsCheckedAgain(t *testing.T) {
	onVirtualTime(t, func(t *testing.T) {
		c, p := recordingCluster(t, 1)
		n := c.nodes[0]
		s := connect(t, n, 5, "s", persistent).subscribe(sub("a/#", 2), sub(everything, 1))
		n.hold(isQoS2State)
		p.publish("a/secret", "two", 2, false)
		p.publish("a/secret", "one", 1, false)
		p.publish("p/secret", "recorded", 1, false)
		p.publish("p/open", "open", 1, false)
		s.quiet()
		n.deny(func(_ bool, topic string) bool { return topic == "a/secret" || topic == "p/secret" })
		n.releaseHeld()
		s.wantOnly("open")
		n.wantWithheld(3)
		n.wantNothingLeft(s, "s")
	})
}

// The job is with a worker that loses its permission, but not yet sent.
func TestWithheldJobGoesToAnotherWorker(t *testing.T) {
	for _, denied := range []string{"secret", "jobs/#"} {
		runOnVirtualTime(t, denied, func(t *testing.T) {
			c := newCluster(t, 2, Config{})
			n, p := c.nodes[0], connect(t, c.nodes[1], 5, "p")
			w := connect(t, n, 5, "w", persistent).subscribe(sub("$share/g/jobs/#", 2))
			n.hold(isQoS2State)
			p.publish("jobs/secret", "job", 2, false)
			n.awaitHeld(1)
			other := connect(t, c.nodes[1], 5, "other").subscribe(sub("$share/g/jobs/#", 2))
			n.deny(func(_ bool, topic string) bool { return topic == "jobs/secret" || topic == denied })
			n.releaseHeld()
			w.closedWithout(packets.Publish)
			other.wantOnly("job")
			n.wantWithheld(0)
		})
	}
}

// Rules in the style of Mosquitto accept every subscription, and restrict only what is received.
func TestWorkerThatMayReceiveNothingTakesNoJobs(t *testing.T) {
	onVirtualTime(t, func(t *testing.T) {
		n := newCluster(t, 1, Config{}).nodes[0]
		p, w := connect(t, n, 5, "p"), connect(t, n, 5, "w", persistent).subscribe(sub("$share/g/jobs", 1))
		p.publish("jobs", "in flight", 1, false)
		w.expect(packets.Publish)
		w.cut(n, "w")
		n.deny(func(_ bool, name string) bool { return name == "receive jobs" })
		w = connect(t, n, 5, "w", persistent)
		if got := w.subscribeRaw(0, sub("$share/g/jobs", 1), sub("jobs", 0)).ReasonCodes; got[0] < 0x80 || got[1] != 0 {
			t.Errorf("SUBACK %x, want only the shared subscription refused", got)
		}
		p.publish("jobs", "new", 1, false)
		w.wantOnly()
		w.cut(n, "w")
		n.denyJoining()
		connect(t, n, 5, "other").subscribe(sub("$share/g/jobs", 1)).wantOnly("in flight", "new")
	})
}

// Apply does not know why the first worker is denied, as for a connection that is older than the feature level.
func TestMisdirectedJobGoesToAnotherWorker(t *testing.T) {
	for qos := byte(1); qos <= 2; qos++ {
		runOnVirtualTime(t, fmt.Sprint(qos), func(t *testing.T) {
			c := newCluster(t, 2, Config{})
			n, p := c.nodes[0], connect(t, c.nodes[1], 5, "p")
			n.deny(func(_ bool, topic string) bool { return topic == "jobs/secret" })
			w := connect(t, n, 5, "w", persistent).subscribe(sub("$share/g/jobs/#", qos))
			p.publish("jobs/secret", "job", qos, false)
			w.closedWithout(packets.Publish)
			connect(t, c.nodes[1], 5, "other").subscribe(sub("$share/g/jobs/#", qos)).wantOnly("job")
			n.wantWithheld(0)
		})
	}
}

func TestLargeJobGoesToAWorkerThatCanReceiveIt(t *testing.T) {
	onVirtualTime(t, func(t *testing.T) {
		n, large := newCluster(t, 1, Config{}).nodes[0], strings.Repeat("x", 200)
		p, w := connect(t, n, 5, "p"), connect(t, n, 5, "w", persistent).subscribe(sub("$share/g/jobs", 1))
		w.cut(n, "w")
		p.publish("jobs", large, 1, false)
		other := connect(t, n, 5, "other", persistent).subscribe(sub("$share/g/jobs", 1))
		other.expect(packets.Publish)
		other.cut(n, "other")
		// It returns with a limit, while it still holds the job.
		other = connect(t, n, 5, "other", persistent, func(c *packets.Packet) { c.Properties.MaximumPacketSize = 100 })
		p.publish("jobs", large, 1, false)
		p.publish("jobs", "small", 1, false)
		other.wantOnly("small")
		connect(t, n, 5, "w", persistent).wantOnly(large, large)
	})
}

func TestJobThatAWorkerRefusesIsReported(t *testing.T) {
	for qos, ack := range map[byte]byte{1: codec.TypePuback, 2: codec.TypePubrec} {
		runOnVirtualTime(t, fmt.Sprint(qos), func(t *testing.T) {
			n := newCluster(t, 1, Config{}).nodes[0]
			w := connect(t, n, 5, "w").subscribe(sub("$share/g/jobs", qos))
			connect(t, n, 5, "p").publish("jobs", "job", qos, false)
			w.ack(ack, w.expect(packets.Publish).PacketID, codec.ReasonUnspecifiedError)
			until(t, func() bool { return strings.Contains(n.problemLog.String(), "may go to no other member") }, "the problem is reported")
		})
	}
}
