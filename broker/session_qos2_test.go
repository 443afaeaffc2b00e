package broker

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// newSteppedCluster has no reporter that submits items at times of its own.
func newSteppedCluster(t *testing.T) *cluster {
	t.Helper()
	return newCluster(t, 2, Config{ProgressInterval: time.Hour})
}

func isQoS2Step(it *logpb.Item) bool {
	return it.GetPublish() != nil || it.GetRel() != nil || it.GetOutbound() != nil
}

// holding counts the items that are held.
func (n *node) holding() int {
	n.held.mu.Lock()
	defer n.held.mu.Unlock()
	return len(n.held.kept)
}

func (n *node) takeHeld() []submitted {
	n.held.mu.Lock()
	defer n.held.mu.Unlock()
	kept := n.held.kept
	n.held.kept = nil
	return kept
}

func (n *node) awaitHeld(items int) {
	n.c.t.Helper()
	if !poll.Until(waitTimeout(), time.Millisecond, func() bool { return n.holding() >= items }) {
		n.c.t.Fatalf("%d items were submitted, want %d", n.holding(), items)
	}
}

// commitHeld applies the held items. Later ones are held again.
func (n *node) commitHeld() {
	for _, s := range n.takeHeld() {
		n.c.submit(s)
	}
	n.c.settle()
}

// dieHolding crashes n before it learns whether the held items were committed.
func (n *node) dieHolding(committed bool) {
	n.dead.Store(true)
	for _, s := range n.takeHeld() {
		if committed {
			n.c.submit(submitted{n, s.item, ignore})
		}
		s.done(fsm.Result{Err: fsm.ErrUnknown})
	}
	n.c.crash(n)
}

// after expects a packet that waits for exactly so many commits of n, which holds its items.
func (c *peer) after(commits int, n *node, typ byte) *packets.Packet {
	c.t.Helper()
	for range commits {
		n.awaitHeld(1)
		c.quiet()
		n.commitHeld()
	}
	return c.expect(typ)
}

// arrived returns the packets that the server sends before it answers a PINGREQ.
func (c *peer) arrived() (all []*packets.Packet) {
	c.t.Helper()
	synctest.Wait()
	c.write([]byte{0xC0, 0})
	for {
		p := c.next()
		if p == nil {
			c.t.Fatal("the connection was closed")
		}
		if p.FixedHeader.Type == packets.Pingresp {
			return all
		}
		all = append(all, p)
	}
}

func (c *peer) sendQoS2(id uint16, payload string) {
	c.t.Helper()
	c.write(c.frame("a", payload, codec.PublishOptions{QoS: 2, PacketID: id}))
}

func TestQoS2CommitsOfAPublisher(t *testing.T) {
	for _, tt := range []struct {
		name    string
		opts    []option
		pubcomp int
	}{
		{"persistent", []option{persistent}, 1},
		{"clean", nil, 0},
	} {
		for _, version := range []byte{4, 5} {
			runOnVirtualTime(t, fmt.Sprint(tt.name, version), func(t *testing.T) {
				c := newSteppedCluster(t)
				n := c.nodes[0]
				s := connect(t, c.nodes[1], 5, "s").subscribe(sub("a", 1))
				p := connect(t, n, version, "p", tt.opts...)
				n.hold(isQoS2Step)
				defer n.releaseHeld()
				// Only the release of the packet ID tells these messages from retransmissions.
				for i := range 3 {
					p.sendQoS2(5, "same")
					if i > 0 && tt.pubcomp == 0 {
						n.awaitHeld(2) // the release shares the commit of the message
					}
					p.after(1, n, packets.Pubrec)
					p.ack(codec.TypePubrel, 5, 0)
					if got := p.after(tt.pubcomp, n, packets.Pubcomp); got.ReasonCode != 0 || n.holding() != 0 {
						t.Fatalf("PUBCOMP 0x%02X, with %d items in flight", got.ReasonCode, n.holding())
					}
				}
				s.wantMessages("a", "same", "same", "same")
				s.quiet()
			})
		}
	}
}

func TestQoS2CommitsOfASubscriber(t *testing.T) {
	for _, tt := range []struct {
		name, filter    string
		opts            []option
		retained        bool
		publish, pubrel int
	}{
		{"persistent", "a", []option{persistent}, false, 1, 1},
		{"persistent, shared", "$share/g/a", []option{persistent}, false, 1, 1},
		{"persistent, retained", "a", []option{persistent}, true, 1, 1},
		{"clean", "a", nil, false, 0, 0},
		{"clean, shared", "$share/g/a", nil, false, 1, 0},
		{"clean, retained", "a", nil, true, 0, 0},
	} {
		runOnVirtualTime(t, tt.name, func(t *testing.T) {
			c := newSteppedCluster(t)
			n := c.nodes[0]
			p := connect(t, c.nodes[1], 5, "p")
			s := connect(t, n, 5, "s", append(tt.opts, receiveMaximum(1))...)
			n.hold(func(it *logpb.Item) bool { return isQoS2Step(it) || it.GetProgress() != nil })
			defer n.releaseHeld()
			if tt.retained {
				p.publish("a", "1", 2, true)
			}
			s.subscribe(sub(tt.filter, 2))
			if !tt.retained {
				p.publish("a", "1", 2, false)
			}
			p.publish("a", "2", 2, false)
			// The second message needs the window of the first. That costs a commit only in a share group,
			// which must learn that its member has room.
			for i := range 2 {
				commits := tt.publish
				if i > 0 && isSharedFilter(tt.filter) {
					n.awaitHeld(2) // the state "done" and the progress report share that commit
					commits++
				}
				id := s.after(commits, n, packets.Publish).PacketID
				s.ack(codec.TypePubrec, id, 0)
				s.after(tt.pubrel, n, packets.Pubrel)
				s.ack(codec.TypePubcomp, id, 0)
			}
			s.quiet()
		})
	}
}

// receiver is the state of a subscriber, which outlives its connections. Some libraries pass a
// message to the application at PUBLISH, others at PUBREL.
type receiver struct {
	open                map[uint16]string
	atPublish, atPubrel []string
}

// answer handles all that the server sends without another commit.
func (r *receiver) answer(c *peer) {
	for all := c.arrived(); len(all) > 0; all = c.arrived() {
		for _, p := range all {
			payload, known := r.open[p.PacketID]
			if p.FixedHeader.Type == packets.Publish {
				if !known {
					r.open[p.PacketID] = string(p.Payload)
					r.atPublish = append(r.atPublish, string(p.Payload))
				}
				c.ack(codec.TypePubrec, p.PacketID, 0)
				continue
			}
			if known {
				delete(r.open, p.PacketID)
				r.atPubrel = append(r.atPubrel, payload)
			}
			c.ack(codec.TypePubcomp, p.PacketID, 0)
		}
	}
}

func (r *receiver) answerUntil(c *peer, done func() bool) {
	c.t.Helper()
	if !poll.Until(waitTimeout(), time.Millisecond, func() bool { r.answer(c); return done() }) {
		c.t.Fatalf("the exchange is stuck: %+v", r)
	}
	r.answer(c)
}

// atEachCommit runs f for a node that dies during each commit, which succeeds or not.
func atEachCommit(t *testing.T, commits []string, f func(t *testing.T, earlier int, committed bool)) {
	t.Helper()
	for i, name := range commits {
		for _, committed := range []bool{false, true} {
			runOnVirtualTime(t, fmt.Sprintf("%s, committed %v", name, committed), func(t *testing.T) { f(t, i, committed) })
		}
	}
}

// deliverUntilDeath publishes a message for s, and crashes the first node after so many commits.
func deliverUntilDeath(c *cluster, s, p *peer, earlier int, committed bool) *receiver {
	n, r := c.nodes[0], &receiver{open: map[uint16]string{}}
	cl := n.broker.findClient("s")
	cl.mu.Lock()
	cl.out.lastID = 100 // the next connection must not pick the same ID by chance
	cl.mu.Unlock()
	n.hold(isQoS2Step)
	p.publish("a", "once", 2, false)
	for i := range earlier + 1 {
		if i > 0 {
			n.commitHeld()
		}
		r.answerUntil(s, func() bool { cl.submitQoS2States(); return n.holding() > 0 })
	}
	n.dieHolding(committed)
	return r
}

func TestQoS2SubscribersNodeDies(t *testing.T) {
	atEachCommit(t, []string{"sent", "received", "done"}, func(t *testing.T, earlier int, committed bool) {
		t.Helper()
		c := newSteppedCluster(t)
		s := connect(t, c.nodes[0], 5, "s", persistent).subscribe(sub("a", 2))
		p := connect(t, c.nodes[1], 5, "p")
		r := deliverUntilDeath(c, s, p, earlier, committed)
		s = connect(t, c.nodes[1], 5, "s", persistent)
		p.publish("a", "next", 2, false)
		r.answerUntil(s, func() bool { return slices.Contains(r.atPubrel, "next") })
		if want := []string{"once", "next"}; !slices.Equal(r.atPublish, want) || !slices.Equal(r.atPubrel, want) || len(r.open) > 0 {
			t.Errorf("got %+v, want %v", r, want)
		}
	})
}

// The session of a clean member ends with its node. Another member gets the message only if its
// delivery had not begun [MQTT-4.8.2-5].
func TestQoS2CleanMembersNodeDies(t *testing.T) {
	atEachCommit(t, []string{"sent", "done"}, func(t *testing.T, earlier int, committed bool) {
		t.Helper()
		c := newSteppedCluster(t)
		other := connect(t, c.nodes[1], 5, "other", persistent).subscribe(sub("$share/g/a", 2))
		other.disconnect()
		s := connect(t, c.nodes[0], 5, "s").subscribe(sub("$share/g/a", 2))
		p := connect(t, c.nodes[1], 5, "p")
		r := deliverUntilDeath(c, s, p, earlier, committed)
		if len(r.atPublish) != earlier || len(r.atPubrel) != earlier {
			t.Errorf("after %d commits the first member has %+v", earlier, r)
		}
		other = connect(t, c.nodes[1], 5, "other", persistent)
		p.publish("a", "next", 2, false)
		if earlier == 0 && !committed {
			other.wantMessages("a", "once")
		}
		other.wantMessages("a", "next")
		other.quiet()
	})
}

// The publisher resends whatever was not answered, and then sends an equal message with the same ID.
func TestQoS2PublishersNodeDies(t *testing.T) {
	atEachCommit(t, []string{"message", "release"}, func(t *testing.T, earlier int, committed bool) {
		t.Helper()
		c := newSteppedCluster(t)
		n := c.nodes[0]
		s := connect(t, c.nodes[1], 5, "s").subscribe(sub("a", 1))
		p := connect(t, n, 5, "p", persistent)
		n.hold(isQoS2Step)
		p.sendQoS2(7, "same")
		if earlier > 0 {
			p.after(1, n, packets.Pubrec)
			p.ack(codec.TypePubrel, 7, 0)
		}
		answered := len(p.arrived()) > 0
		n.dieHolding(committed)
		p = connect(t, c.nodes[1], 5, "p", persistent)
		if earlier == 0 && !answered {
			p.sendQoS2(7, "same")
			p.expect(packets.Pubrec)
		}
		if earlier == 0 || !answered {
			p.ack(codec.TypePubrel, 7, 0)
			p.expect(packets.Pubcomp)
		}
		p.publish("a", "same", 2, false)
		p.publish("a", "last", 2, false)
		s.wantMessages("a", "same", "same", "last")
	})
}

// A packet ID that the log has not freed ends with the session, however the connection ends and
// whatever the next CONNECT asks for.
func TestQoS2CleanPublisherMoves(t *testing.T) {
	for name, leave := range map[string]func(*testing.T, *node, *peer){
		"crash":    func(_ *testing.T, n *node, _ *peer) { n.c.crash(n) },
		"takeover": func(_ *testing.T, n *node, _ *peer) { n.dead.Store(true) },
		"handover": func(*testing.T, *node, *peer) {},
		"drain": func(t *testing.T, n *node, p *peer) {
			t.Helper()
			go n.broker.Drain(t.Context(), 0)
			p.closed(codec.ReasonServerShuttingDown)
		},
	} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			c := newSteppedCluster(t)
			s := connect(t, c.nodes[1], 5, "s").subscribe(sub("a", 1))
			p := connect(t, c.nodes[0], 5, "p")
			p.publish("a", "same", 2, false)
			leave(t, c.nodes[0], p)
			if p = connect(t, c.nodes[1], 5, "p", persistent); p.connack.SessionPresent {
				t.Error("a session that ends with its connection was resumed")
			}
			p.publish("a", "same", 2, false)
			s.wantMessages("a", "same", "same")
			s.quiet()
		})
	}
}

// If the release is lost after PUBCOMP, the log would take the next message for a retransmission.
func TestQoS2LostReleaseEndsTheConnection(t *testing.T) {
	onVirtualTime(t, testQoS2LostReleaseEndsTheConnection)
}
func testQoS2LostReleaseEndsTheConnection(t *testing.T) {
	c := newSteppedCluster(t)
	n := c.nodes[0]
	p := connect(t, n, 4, "p")
	p.publish("a", "same", 2, false)
	cl := n.broker.findClient("p")
	n.hold(isQoS2Step)
	n.broker.flushProgress()
	n.awaitHeld(1)
	n.takeHeld()[0].done(fsm.Result{Err: fsm.ErrNotProposed})
	n.releaseHeld()
	if !cl.proposalLost.Load() {
		t.Error("later messages may still enter the log")
	}
	p.sendQoS2(7, "same")
	p.unanswered()
}

func TestQoS2EarlyPubcomp(t *testing.T) { onVirtualTime(t, testQoS2EarlyPubcomp) }
func testQoS2EarlyPubcomp(t *testing.T) {
	c := newSteppedCluster(t)
	n := c.nodes[0]
	p := connect(t, n, 5, "p")
	p.sendQoS2(1, "one")
	p.expect(packets.Pubrec)
	n.hold(isQoS2Step)
	defer n.releaseHeld()

	// It does not wait for the commit of another message.
	p.sendQoS2(2, "two")
	p.ack(codec.TypePubrel, 1, 0)
	p.after(0, n, packets.Pubcomp)
	p.after(1, n, packets.Pubrec)

	// An ID is completed only once.
	p.ack(codec.TypePubrel, 1, 0)
	if got := p.after(1, n, packets.Pubcomp); got.ReasonCode != codec.ReasonPacketIDNotFound {
		t.Errorf("the second PUBCOMP has reason 0x%02X", got.ReasonCode)
	}

	// It does not overtake the PUBREC of a retransmission.
	p.sendQoS2(2, "two")
	p.ack(codec.TypePubrel, 2, 0)
	p.after(1, n, packets.Pubrec)
	p.expect(packets.Pubcomp)

	// A node without a lease acknowledges nothing.
	p.sendQoS2(3, "three")
	p.after(1, n, packets.Pubrec)
	n.unleased.Store(true)
	defer n.unleased.Store(false)
	p.ack(codec.TypePubrel, 3, 0)
	p.expect(packets.Disconnect)
}

// A PUBREL makes the client forget the packet ID, so none may be sent while the PUBLISH can still
// be repeated. Mosquitto repeats its PUBRECs when it resumes a session.
func TestQoS2RepeatedPubrec(t *testing.T) { onVirtualTime(t, testQoS2RepeatedPubrec) }
func testQoS2RepeatedPubrec(t *testing.T) {
	c := newSteppedCluster(t)
	s := connect(t, c.nodes[0], 5, "s", persistent).subscribe(sub("a", 2))
	p := connect(t, c.nodes[1], 5, "p")
	p.publish("a", "1", 2, false)
	p.publish("a", "2", 2, false)
	first, second := s.expect(packets.Publish).PacketID, s.expect(packets.Publish).PacketID
	c.crash(c.nodes[0])
	n := c.nodes[1]
	s = connect(t, n, 5, "s", persistent, receiveMaximum(1))
	s.expect(packets.Publish)
	n.hold(isQoS2Step)
	s.ack(codec.TypePubrec, second, 0) // before its PUBLISH is repeated
	s.ack(codec.TypePubrec, first, 0)
	s.ack(codec.TypePubrec, first, 0) // before the log has the one before
	s.after(1, n, packets.Pubrel)
	s.ack(codec.TypePubrec, first, 0)
	s.after(0, n, packets.Pubrel)
	n.releaseHeld()
	s.ack(codec.TypePubcomp, first, 0)
	if m := s.message(); m.PacketID != second || !m.FixedHeader.Dup {
		t.Errorf("got ID %d, DUP %v; want %d again", m.PacketID, m.FixedHeader.Dup, second)
	}
	s.quiet()
}

func TestResumedSessionsDoNotRestartTheirPacketIDs(t *testing.T) {
	onVirtualTime(t, testResumedSessionsDoNotRestartTheirPacketIDs)
}
func testResumedSessionsDoNotRestartTheirPacketIDs(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	p := connect(t, n, 5, "p")
	ids := map[uint16]bool{}
	const connections = 6
	for i := range connections {
		s := connect(t, n, 4, "s", persistent)
		if i == 0 {
			s.subscribe(sub("a", 2))
		}
		p.publish("a", "x", 2, false)
		m := s.skipTo(packets.Publish)
		ids[m.PacketID] = true
		s.acknowledge(m)
		s.quiet()
		s.disconnect()
	}
	if len(ids) < connections-1 { // two of them can coincide
		t.Errorf("%d connections began with the packet IDs %v", connections, ids)
	}
}
