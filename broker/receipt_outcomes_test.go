package broker

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/mochi-mqtt/server/v2/packets"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// keepReceipts defines a history of cmd/# with receipts.
func (c *cluster) keepReceipts() {
	put := &logpb.HistoryPut{Name: "commands", Filters: []string{"cmd/#"}, MaxBytes: 1 << 30, Receipts: true}
	c.commit(&logpb.Item{Kind: &logpb.Item_HistoryPut{HistoryPut: put}})
}

func receiptsCluster(t *testing.T, size int, cfg Config) (*cluster, *node, *peer) {
	t.Helper()
	cfg.ProgressInterval = time.Millisecond
	c := newCluster(t, size, cfg)
	c.keepReceipts()
	return c, c.nodes[0], connect(t, c.nodes[0], 5, "sender")
}

// eachRecord reads a stream of the history from the first node.
func (c *cluster) eachRecord(stream func(*fsm.History) fsm.StreamID, topic string, each func(fsm.Record)) {
	v := c.nodes[0].store.HistoryView()
	defer v.Close()
	s := v.Stream(stream(v.History("commands")))
	for i := range s.Len() {
		require.NoError(c.t, v.Scan(s.At(i), fsm.Scan{Topic: topic}, func(r fsm.Record) bool { each(r); return true }))
	}
}

func (c *cluster) batches(client string) (all []*logpb.ReceiptBatch) {
	c.eachRecord(func(h *fsm.History) fsm.StreamID { return h.Receipts }, client, func(r fsm.Record) {
		b := new(logpb.ReceiptBatch)
		require.NoError(c.t, proto.Unmarshal(r.Body, b))
		all = append(all, b)
	})
	return all
}

// outcomes returns "TOPIC OUTCOME" for what was recorded about a client, without repeats.
func (c *cluster) outcomes(client string) (all []string) {
	batches, topicAt, seen := c.batches(client), map[uint64]string{}, map[[2]uint64]bool{}
	c.eachRecord(func(h *fsm.History) fsm.StreamID { return h.Messages }, "", func(r fsm.Record) { topicAt[uint64(r.Offset.Pos)] = r.Topic })
	for _, b := range batches {
		for _, o := range b.Outcomes {
			if k := [2]uint64{b.Epoch, o.Number}; !seen[k] {
				seen[k], all = true, append(all, topicAt[o.Pos]+" "+fsm.Outcome(o.Kind).String())
			}
		}
	}
	return all
}

func (c *cluster) wantOutcomes(client string, want ...string) {
	c.t.Helper()
	poll.Until(waitTimeout(), time.Millisecond, func() bool { return len(c.outcomes(client)) >= len(want) })
	if d := cmp.Diff(want, c.outcomes(client)); d != "" {
		c.t.Fatalf("outcomes of %s (-want +got):\n%s", client, d)
	}
}

func (n *node) receiptState(client string) *logpb.ReceiptEvent {
	s := n.store.ReceiptState(client)
	_ = s.View.Close()
	return s.Now
}

func (n *node) notedFilters(client string) (all []string) {
	for _, s := range n.receiptState(client).Subscriptions {
		all = append(all, s.Filter)
	}
	slices.Sort(all)
	return all
}

func TestReceiptOutcomes(t *testing.T) {
	for name, kind := range map[string]option{"clean": func(*packets.Packet) {}, "persistent": persistent} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			c, n, sender := receiptsCluster(t, 1, Config{})
			n.deny(func(publish bool, topic string) bool { return !publish && topic == "cmd/secret" })
			p := connect(t, n, 5, "valve", kind, func(p *packets.Packet) { p.Properties.MaximumPacketSize = 200 })
			p.subscribe(sub("cmd/#", 2), sub("other", 1))
			answer := func(topic string, qos, typ, reason byte) {
				sender.publish(topic, "x", qos, false)
				p.ack(typ, p.skipTo(packets.Publish).PacketID, reason)
				p.ping()
			}
			answer("cmd/1", 1, codec.TypePuback, 0)
			answer("other", 1, codec.TypePuback, 0)
			answer("cmd/nobody", 1, codec.TypePuback, 0x10)
			answer("cmd/refused1", 1, codec.TypePuback, 0x80)
			for _, reason := range []byte{0, codec.ReasonPacketIDNotFound} {
				sender.publish("cmd/2", "x", 2, false)
				p.ack(codec.TypePubrec, p.skipTo(packets.Publish).PacketID, 0)
				p.ack(codec.TypePubcomp, p.skipTo(packets.Pubrel).PacketID, reason)
			}
			answer("cmd/refused2", 2, codec.TypePubrec, 0x99)
			answer("cmd/pubcomp", 2, codec.TypePubcomp, 0)
			answer("cmd/puback2", 2, codec.TypePuback, 0)
			sender.publish("cmd/secret", "x", 1, false)
			sender.publish("cmd/large", string(make([]byte, 300)), 1, false)
			sender.publish("cmd/0", "x", 0, false)
			p.skipTo(packets.Publish)
			want := []string{
				"cmd/1 acknowledged", "cmd/nobody acknowledged", "cmd/refused1 refused", "cmd/2 acknowledged", "cmd/2 incomplete", "cmd/refused2 refused",
				"cmd/pubcomp sent", "cmd/secret denied", "cmd/large too_large", "cmd/0 sent_qos0",
			}
			c.wantOutcomes("valve", want...)
			p.disconnect()
			c.wantOutcomes("valve", append(want, "cmd/puback2 sent")...)
			until(t, func() bool { return n.broker.n.outcomes.Load() == 0 }, "outcomes are still counted")
		})
	}
}

// A QoS 2 message has its packet ID before it is written, and so has a message that waits behind it.
func TestReceiptsIgnoreAcknowledgementsOfUnwrittenMessages(t *testing.T) {
	onVirtualTime(t, testReceiptsIgnoreAcknowledgementsOfUnwrittenMessages)
}
func testReceiptsIgnoreAcknowledgementsOfUnwrittenMessages(t *testing.T) {
	c, n, sender := receiptsCluster(t, 1, Config{})
	p := connect(t, n, 5, "valve", persistent).subscribe(sub("cmd/#", 2))
	n.hold(isQoS2State)
	sender.publish("cmd/2", "x", 2, false)
	sender.publish("cmd/1", "x", 1, false)
	synctest.Wait()
	var ids []uint16
	for id := range n.broker.findClient("valve").out.inflight.all() {
		ids = append(ids, id)
	}
	if len(ids) != 2 {
		t.Fatalf("the packet IDs are %v", ids)
	}
	for _, id := range ids {
		p.ack(codec.TypePuback, id, 0)
		p.ack(codec.TypePubrec, id, 0x80)
		p.ack(codec.TypePubcomp, id, 0)
	}
	p.quiet()
	n.releaseHeld()
	p.skipTo(packets.Publish)
	p.ack(codec.TypePuback, p.skipTo(packets.Publish).PacketID, 0)
	p.disconnect()
	c.wantOutcomes("valve", "cmd/1 acknowledged", "cmd/2 sent")
}

func TestReceiptsIgnoreAcknowledgementsFromAnEarlierConnection(t *testing.T) {
	onVirtualTime(t, testReceiptsIgnoreAcknowledgementsFromAnEarlierConnection)
}
func testReceiptsIgnoreAcknowledgementsFromAnEarlierConnection(t *testing.T) {
	c, n, sender := receiptsCluster(t, 1, Config{})
	var earlier uint16
	for i := range 2 {
		p := connect(t, n, 4, "valve").subscribe(sub("cmd/#", 1))
		sender.publish(fmt.Sprint("cmd/", i), "x", 1, false)
		id := p.skipTo(packets.Publish).PacketID
		if earlier != 0 {
			p.ack(codec.TypePuback, earlier, 0)
		}
		earlier = id
		p.disconnect()
	}
	c.wantOutcomes("valve", "cmd/0 sent", "cmd/1 sent")
}

// The release must carry the outcomes of a report that it overtakes.
func TestReleaseRepeatsUnconfirmedOutcomes(t *testing.T) {
	onVirtualTime(t, testReleaseRepeatsUnconfirmedOutcomes)
}
func testReleaseRepeatsUnconfirmedOutcomes(t *testing.T) {
	c, n, sender := receiptsCluster(t, 1, Config{})
	p := connect(t, n, 5, "valve", persistent).subscribe(sub("cmd/#", 1))
	n.hold(func(it *logpb.Item) bool { return it.GetProgress() != nil })
	defer n.releaseHeld()
	for _, topic := range []string{"cmd/a", "cmd/b"} {
		sender.publish(topic, "x", 1, false)
		p.message()
	}
	p.disconnect()
	c.wantOutcomes("valve", "cmd/a acknowledged", "cmd/b acknowledged")
}

func TestOutcomesAreReportedAgainAfterAFailure(t *testing.T) {
	onVirtualTime(t, testOutcomesAreReportedAgainAfterAFailure)
}
func testOutcomesAreReportedAgainAfterAFailure(t *testing.T) {
	c, _, sender := receiptsCluster(t, 2, Config{})
	n := c.nodes[1]
	p := connect(t, n, 5, "valve").subscribe(sub("cmd/#", 1))
	sender.publish("cmd/a", "x", 1, false)
	n.unleased.Store(true)
	p.message()
	p.quiet()
	n.broker.flushProgress()
	n.unleased.Store(false)
	c.wantOutcomes("valve", "cmd/a acknowledged")
}

func TestConnectionThatLostItsSessionReportsLate(t *testing.T) {
	onVirtualTime(t, testConnectionThatLostItsSessionReportsLate)
}
func testConnectionThatLostItsSessionReportsLate(t *testing.T) {
	c, n, sender := receiptsCluster(t, 1, Config{})
	p := connect(t, n, 5, "valve", persistent).subscribe(sub("cmd/#", 1))
	sender.publish("cmd/a", "x", 1, false)
	p.skipTo(packets.Publish)
	n.Submit(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "valve"}}}, ignore)
	c.wantOutcomes("valve", "cmd/a sent")
	if all := c.batches("valve"); !all[len(all)-1].Late {
		t.Errorf("the last record is %v", all[len(all)-1])
	}
}

func TestUnconfirmedOutcomesAreBounded(t *testing.T) {
	onVirtualTime(t, testUnconfirmedOutcomesAreBounded)
}
func testUnconfirmedOutcomesAreBounded(t *testing.T) {
	c, n, _ := receiptsCluster(t, 1, Config{})
	p := connect(t, n, 5, "valve")
	cl, stream := n.broker.findClient("valve"), n.store.ReceiptFilters()[0].Stream
	cl.mu.Lock()
	for i := range maxOutcomes + 10 {
		cl.out.receipts.addOutcome(receiptOutcome{receiptKey{session.Pos(1 + i), stream}, time.Now().UnixMilli(), fsm.OutcomeSent, 0})
	}
	held := len(cl.out.receipts.pending.outcomes)
	cl.mu.Unlock()
	if held != maxOutcomes {
		t.Errorf("%d outcomes are in memory", held)
	}
	p.disconnect()
	c.settle()
	if b := c.batches("valve")[0]; b.MissingFrom != maxOutcomes+1 || b.MissingTo != maxOutcomes+10 {
		t.Errorf("outcomes are missing from %d to %d", b.MissingFrom, b.MissingTo)
	}
}

func TestReceiptsOfRetainedAndSharedCopies(t *testing.T) {
	onVirtualTime(t, testReceiptsOfRetainedAndSharedCopies)
}
func testReceiptsOfRetainedAndSharedCopies(t *testing.T) {
	c, n, sender := receiptsCluster(t, 1, Config{})
	sender.publish("cmd/kept", "x", 1, true)
	p := connect(t, n, 5, "late").subscribe(sub("cmd/kept", 1))
	p.message()
	c.wantOutcomes("late", "cmd/kept retained_copy", "cmd/kept acknowledged")
	until(t, func() bool { return n.receiptState("late").Feeding == 0 }, "the end of the retained messages was not reported")

	first, second := connect(t, n, 5, "first", persistent), connect(t, n, 5, "second", persistent)
	first.subscribe(sub("$share/g/cmd/job", 1))
	sender.publish("cmd/job", "x", 1, false)
	first.skipTo(packets.Publish)
	second.subscribe(sub("$share/g/cmd/job", 1))
	first.disconnect()
	second.message()
	c.wantOutcomes("first", "cmd/job sent")
	c.wantOutcomes("second", "cmd/job acknowledged")
}

func TestCleanSessionsAreNoted(t *testing.T) { onVirtualTime(t, testCleanSessionsAreNoted) }
func testCleanSessionsAreNoted(t *testing.T) {
	c := newCluster(t, 1, Config{ProgressInterval: time.Millisecond})
	n := c.nodes[0]
	p := connect(t, n, 5, "valve")
	before := c.applied.Load()
	p.subscribe(sub("cmd/old", 1), sub("other", 1))
	if after := c.applied.Load(); after > before+1 { // the claim may have been counted late
		t.Errorf("a subscription without receipts took %d entries", after-before)
	}
	want := func(filters ...string) {
		t.Helper()
		if d := cmp.Diff(filters, n.notedFilters("valve")); d != "" {
			t.Fatalf("noted filters (-want +got):\n%s", d)
		}
	}
	c.keepReceipts()
	poll.Until(waitTimeout(), time.Millisecond, func() bool { return len(n.notedFilters("valve")) > 0 })
	want("cmd/old")
	p.subscribe(sub("+/new", 0), sub("other/2", 1))
	want("+/new", "cmd/old")
	p.unsubscribe("cmd/old", "other")
	want("+/new")

	var many []packets.Subscription
	for i := range maxListedSubs {
		many = append(many, sub(fmt.Sprint("cmd/", i), 1))
	}
	p.subscribe(many...)
	if want(); !n.receiptState("valve").Incomplete {
		t.Error("the state does not say that subscriptions are missing")
	}
}

func TestReceiptsOfMessagesThatDoNotFitOrExpire(t *testing.T) {
	onVirtualTime(t, testReceiptsOfMessagesThatDoNotFitOrExpire)
}
func testReceiptsOfMessagesThatDoNotFitOrExpire(t *testing.T) {
	c, n, sender := receiptsCluster(t, 1, Config{MaxQueuedMessages: 1})
	p := connect(t, n, 5, "valve", receiveMaximum(1)).subscribe(sub("cmd/#", 1))
	sender.publish("cmd/first", "x", 1, false)
	id := p.skipTo(packets.Publish).PacketID
	sender.write(sender.frame("cmd/brief", "x", codec.PublishOptions{QoS: 1, PacketID: 8, HasExpiry: true, Expiry: 600}))
	sender.skipTo(packets.Puback)
	c.skew.Store(time.Hour.Milliseconds())
	sender.publish("other", "x", 1, false) // The cluster time advances with it.
	p.ack(codec.TypePuback, id, 0)
	c.wantOutcomes("valve", "cmd/first acknowledged", "cmd/brief expired")
	sender.publish("cmd/sent", "x", 1, false)
	p.skipTo(packets.Publish)
	sender.publish("cmd/queued", "x", 1, false)
	sender.publish("cmd/excess", "x", 1, false)
	p.closed(codec.ReasonQuotaExceeded)
	c.wantOutcomes("valve", "cmd/first acknowledged", "cmd/brief expired", "cmd/excess queue_full", "cmd/queued queue_full", "cmd/sent sent")
}

func TestPubcompOnALaterConnectionConfirmsNothing(t *testing.T) {
	onVirtualTime(t, testPubcompOnALaterConnectionConfirmsNothing)
}
func testPubcompOnALaterConnectionConfirmsNothing(t *testing.T) {
	c, n, sender := receiptsCluster(t, 1, Config{})
	p := connect(t, n, 4, "valve", persistent).subscribe(sub("cmd/#", 2))
	sender.publish("cmd/lost", "x", 2, false)
	id := p.skipTo(packets.Publish).PacketID
	written := time.Now().UnixMilli()
	p.ack(codec.TypePubrec, id, 0)
	p.skipTo(packets.Pubrel)
	time.Sleep(time.Millisecond)
	p.disconnect()
	c.wantOutcomes("valve", "cmd/lost incomplete")
	if at := c.batches("valve")[0].Outcomes[0].Time; at == 0 || at > written {
		t.Errorf("the outcome has the time %d, but the message was written by %d", at, written)
	}
	p = connect(t, n, 4, "valve", persistent)
	p.ack(codec.TypePubcomp, p.skipTo(packets.Pubrel).PacketID, 0)
	sender.publish("cmd/next", "x", 1, false)
	p.message()
	c.wantOutcomes("valve", "cmd/lost incomplete", "cmd/next acknowledged")
}

func TestAcknowledgementsCountAfterAFailedWrite(t *testing.T) {
	onVirtualTime(t, testAcknowledgementsCountAfterAFailedWrite)
}
func testAcknowledgementsCountAfterAFailedWrite(t *testing.T) {
	c, n, sender := receiptsCluster(t, 1, Config{})
	p := connect(t, n, 4, "valve", persistent).subscribe(sub("cmd/#", 2))
	sender.publish("cmd/2", "x", 2, false)
	p.ack(codec.TypePubrec, p.skipTo(packets.Publish).PacketID, 0)
	released := p.skipTo(packets.Pubrel).PacketID
	sender.publish("cmd/1", "x", 1, false)
	id := p.skipTo(packets.Publish).PacketID

	cl := n.broker.findClient("valve")
	require.NoError(t, cl.sock.conn.SetWriteDeadline(time.Unix(1, 0)))
	p.write([]byte{0xC0, 0})
	if synctest.Wait(); !cl.out.writeFailed {
		t.Fatal("the write did not fail")
	}
	cl.sock.interruptRead()
	p.ack(codec.TypePubcomp, released, 0)
	p.ack(codec.TypePuback, id, 0)
	p.disconnect()
	c.wantOutcomes("valve", "cmd/2 acknowledged", "cmd/1 acknowledged")
}

func TestOnlyAConnectionWithoutMessagesIsIdle(t *testing.T) {
	onVirtualTime(t, testOnlyAConnectionWithoutMessagesIsIdle)
}
func testOnlyAConnectionWithoutMessagesIsIdle(t *testing.T) {
	c, n, p := receiptsCluster(t, 1, Config{})
	for _, client := range []string{"idle", "served"} {
		s := connect(t, n, 5, client).subscribe(sub("cmd/"+client, 1))
		if p.publish("cmd/served", "x", 1, false); client == "served" {
			s.message()
		}
		s.disconnect()
		until(t, func() bool { return n.store.Session(client) == nil }, "the session has not ended")
		events := 0
		c.eachRecord(func(h *fsm.History) fsm.StreamID { return h.Receipts }, fsm.ReceiptEventsTopic(client), func(fsm.Record) { events++ })
		if (events == 0) != (client == "idle") {
			t.Errorf("client %s has %d events", client, events)
		}
	}
}
