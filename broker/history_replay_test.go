package broker

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// testHistory is a playback.Source that keeps the recorded messages of a node in memory.
type testHistory struct {
	reads   atomic.Int64
	missing atomic.Bool // the next segment is on another node

	mu      sync.Mutex
	records []playback.Record
	trimmed session.Pos
	removal session.Pos
}

func (h *testHistory) observe(evs []fsm.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range evs {
		if ev := &evs[i]; ev.Recorded != 0 {
			h.records = append(h.records, playback.Record{Offset: playback.Offset{Millis: ev.Time, Pos: ev.Pos}, Message: ev.Message})
		} else if ev.Kind == fsm.EventHistoryGap {
			h.removal = ev.Pos
		}
	}
}

// trim drops the oldest n messages.
func (h *testHistory) trim(n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.trimmed, h.records = h.records[n-1].Pos, h.records[n:]
}

func (h *testHistory) Check(filter string) error {
	if !topics.Overlaps(filter, "p/#") {
		return playback.ErrNotRecorded
	}
	return nil
}

func (h *testHistory) Locate(ctx context.Context, _ []string, from playback.From, _ session.Pos) (at playback.Cursor, _ error) {
	if from.Kind == playback.Last && h.missing.Load() {
		h.reads.Add(1)
		<-ctx.Done()
		return at, ctx.Err()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if from.Kind == playback.Latest && len(h.records) > 0 {
		at.After = h.records[len(h.records)-1].Pos
	}
	return at, nil
}

func (h *testHistory) Read(q playback.Query) (playback.Page, error) {
	h.reads.Add(1)
	h.mu.Lock()
	defer h.mu.Unlock()
	page := playback.Page{Next: q.From, Waiting: h.missing.Load()}
	if page.Waiting {
		return page, nil
	}
	if q.From.After != 0 && q.From.After < h.trimmed {
		page.Next = playback.Cursor{After: h.trimmed, Gap: true}
	}
	if q.From.After < h.removal {
		page.Next = playback.Cursor{After: h.removal, Gap: true}
	}
	for _, r := range h.records {
		if r.Pos <= page.Next.After {
			continue
		}
		if len(page.Records) == q.Limit || q.Bytes <= 0 {
			return page, nil
		}
		if page.Next.After = r.Pos; topics.Match(q.Filters[0], r.Message.Topic) {
			r.Gap, page.Next.Gap = page.Next.Gap || r.GapReason != "", false
			page.Records, q.Bytes = append(page.Records, r), q.Bytes-r.Message.Size()
		}
	}
	page.Done = true
	return page, nil
}

// recordingCluster has a history of p/#, and a publisher on its last node.
func recordingCluster(t *testing.T, size int) (*cluster, *peer) {
	t.Helper()
	c := newCluster(t, size, Config{})
	c.commit(&logpb.Item{Kind: &logpb.Item_HistoryPut{HistoryPut: &logpb.HistoryPut{Name: "p", Filters: []string{"p/#"}, MaxBytes: 1 << 30}}})
	return c, connect(t, c.nodes[size-1], 5, "publisher")
}

// publishNumbers publishes from..to-1, a hundred at a time.
func (c *peer) publishNumbers(topic string, from, to int) {
	c.t.Helper()
	for ; from < to; from += 100 {
		var frames []byte
		n := min(100, to-from)
		for i := range n {
			frames = append(frames, c.frame(topic, strconv.Itoa(from+i), codec.PublishOptions{QoS: 1, PacketID: uint16(i + 1)})...)
		}
		c.write(frames)
		for range n {
			c.skipTo(packets.Puback)
		}
	}
}

// describePlayed returns the payload of a recorded message, with "gap " before it if its offset says so.
func describePlayed(t testing.TB, p *packets.Packet) string {
	t.Helper()
	levels := strings.SplitN(p.TopicName, "/", 4)
	if len(levels) < 4 || levels[0] != "$history" || p.FixedHeader.Retain {
		t.Fatalf("got %q on %q (retain %v), want a recorded message", p.Payload, p.TopicName, p.FixedHeader.Retain)
	}
	_, err := playback.ParseOffset(levels[2])
	require.NoError(t, err)
	if strings.HasSuffix(levels[2], "-gap") {
		return "gap " + string(p.Payload)
	}
	return string(p.Payload)
}

func (c *peer) wantPlayed(want ...string) {
	c.t.Helper()
	for _, w := range want {
		if got := describePlayed(c.t, c.message()); got != w {
			c.t.Fatalf("got %q, want %q", got, w)
		}
	}
}

func (c *peer) wantNumbers(from, to int) {
	c.t.Helper()
	for i := from; i < to; i++ {
		c.wantPlayed(strconv.Itoa(i))
	}
}

// inPlayer calls f with the history replays of a connected client.
func inPlayer(n *node, id string, f func(*clientReplays)) {
	c := n.broker.findClient(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	f(c.out.replays)
}

func awaitLive(t *testing.T, n *node, id string) {
	t.Helper()
	until(t, func() (live bool) {
		inPlayer(n, id, func(pl *clientReplays) { live = pl.all[0].live && !pl.reading })
		return live
	}, id+" does not catch up")
}

const everything = "$history/earliest/+/p/#"

func TestPlaybackJoinsLiveMessages(t *testing.T) { onVirtualTime(t, testPlaybackJoinsLiveMessages) }
func testPlaybackJoinsLiveMessages(t *testing.T) {
	const total = 4000
	c, pub := recordingCluster(t, 2)
	var readers []*peer
	for i, o := range []struct {
		version, qos byte
		options      []option
	}{{4, 1, nil}, {5, 0, nil}, {3, 1, []option{persistent}}, {5, 1, []option{persistent, receiveMaximum(3)}}} {
		pub.publishNumbers("p/a", i*total/4, i*total/4+total/8)
		r := connect(t, c.nodes[i%2], o.version, fmt.Sprint("reader", i), o.options...)
		// The SUBACK is not awaited, so that the first read races with the next messages.
		r.send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Subscribe}, PacketID: 1, Filters: packets.Subscriptions{sub(everything, o.qos)}})
		readers = append(readers, r)
		pub.publishNumbers("p/a", i*total/4+total/8, (i+1)*total/4)
	}
	for _, r := range readers {
		r.expect(packets.Suback)
		r.wantNumbers(0, total)
		r.quiet()
	}
}

func TestPlaybackThatHasCaughtUpReadsNothing(t *testing.T) {
	onVirtualTime(t, testPlaybackThatHasCaughtUpReadsNothing)
}
func testPlaybackThatHasCaughtUpReadsNothing(t *testing.T) {
	c, pub := recordingCluster(t, 1)
	n := c.nodes[0]
	pub.publish("p/a", "old", 1, false)
	r := connect(t, n, 5, "reader").subscribe(sub("$history/latest/+/p/a", 1))
	awaitLive(t, n, "reader")
	before := n.history.reads.Load()
	pub.publishNumbers("p/other", 0, 100)
	pub.publishNumbers("p/a", 0, 100)
	r.wantNumbers(0, 100)
	if reads := n.history.reads.Load() - before; reads != 0 {
		t.Errorf("%d reads of the history", reads)
	}
	r.disconnect()
	subs := &n.broker.historySubs
	until(t, func() bool { return subs.count.Load() == 0 && subs.trie.Load().Len() == 0 }, "the playback is not removed")
}

func TestPlaybackMessage(t *testing.T) { onVirtualTime(t, testPlaybackMessage) }
func testPlaybackMessage(t *testing.T) {
	c, pub := recordingCluster(t, 1)
	n := c.nodes[0]
	pub.write(pub.frame("p/a", "expired", codec.PublishOptions{QoS: 1, Retain: true, PacketID: 1, HasExpiry: true, Expiry: 1}))
	pub.skipTo(packets.Puback)
	c.skew.Store(5000)
	pub.publish("p/a", "exactly once", 2, false)
	pub.publish("p/a", "at most once", 0, false)
	r := connect(t, n, 5, "reader", func(p *packets.Packet) { p.Properties.TopicAliasMaximum = 10 })
	own := sub(everything, 2)
	own.NoLocal, own.RetainAsPublished = true, true
	if ack := r.subscribeRaw(7, own); ack.ReasonCodes[0] != 1 {
		t.Fatalf("SUBACK 0x%02X, want QoS 1", ack.ReasonCodes[0])
	}
	for i, want := range []string{"expired", "exactly once", "at most once"} {
		p := r.message()
		n.history.mu.Lock()
		topic := "$history/earliest/" + n.history.records[i].String() + "/p/a"
		n.history.mu.Unlock()
		if describePlayed(t, p) != want || p.TopicName != topic || p.FixedHeader.Qos != 1 || p.Properties.MessageExpiryInterval != 0 ||
			p.Properties.TopicAlias != 0 || !slices.Equal(p.Properties.SubscriptionIdentifier, []int{7}) {
			t.Errorf("want %q on %s, got %+v", want, topic, p)
		}
	}
	r.publish("p/a", "own", 1, false)
	pub.publish("p/a", "another's", 1, false)
	r.wantPlayed("another's")
}

func TestPlaybackCursor(t *testing.T) { onVirtualTime(t, testPlaybackCursor) }
func testPlaybackCursor(t *testing.T) {
	c, pub := recordingCluster(t, 3)
	pub.publishNumbers("p/a", 0, 10)
	stored := func() uint64 { return c.nodes[2].store.Session("reader").Subscriptions[0].Playback.After }
	r := connect(t, c.nodes[0], 4, "reader", persistent).subscribe(sub(everything, 1))
	r.wantNumbers(0, 4)
	unacknowledged := r.skipTo(packets.Publish)
	r.wantNumbers(5, 10)
	c.settle() // SUBACK does not wait for the third node to apply the subscription
	offset, _ := playback.ParseOffset(strings.Split(unacknowledged.TopicName, "/")[2])
	until(t, func() bool { return stored() == uint64(offset.Pos-1) }, "the cursor is not stored")
	c.crash(c.nodes[0])

	r = connect(t, c.nodes[1], 4, "reader", persistent)
	if again := r.message(); again.TopicName != unacknowledged.TopicName {
		t.Fatalf("after the failover: %s, want %s", again.TopicName, unacknowledged.TopicName)
	}
	r.subscribe(sub(everything, 1))
	r.wantNumbers(5, 10)
	r.quiet()
	r.disconnect()

	pub.publishNumbers("p/a", 10, 12)
	r = connect(t, c.nodes[2], 4, "reader", persistent).subscribe(sub(everything, 1))
	r.wantNumbers(10, 12)
	r.unsubscribe(everything)
	pub.publishNumbers("p/a", 12, 13)
	r.quiet()
	r.subscribe(sub(everything, 1))
	r.wantNumbers(0, 13)
}

func TestPlaybackGap(t *testing.T) { onVirtualTime(t, testPlaybackGap) }
func testPlaybackGap(t *testing.T) {
	c, pub := recordingCluster(t, 1)
	n := c.nodes[0]
	pub.publish("p/a", "first", 1, false)
	r := connect(t, n, 5, "reader", persistent).subscribe(sub("$history/earliest/+/p/a", 1))
	r.wantPlayed("first")
	awaitLive(t, n, "reader")
	pub.publishNumbers("p/other", 0, 5)
	r.disconnect()

	// Only messages that the cursor has passed are trimmed.
	n.history.trim(6)
	pub.publish("p/a", "second", 1, false)
	r = connect(t, n, 5, "reader", persistent)
	r.wantPlayed("second")
	r.disconnect()

	// The gap is found while there is no next message, and outlasts two connections.
	pub.publish("p/a", "trimmed", 1, false)
	n.history.trim(2)
	r = connect(t, n, 5, "reader", persistent)
	awaitLive(t, n, "reader")
	r.disconnect()
	r = connect(t, n, 5, "reader", persistent)
	pub.publish("p/a", "third", 1, false)
	if got := describePlayed(t, r.skipTo(packets.Publish)); got != "gap third" {
		t.Fatalf("got %q", got)
	}
	r.disconnect()
	r = connect(t, n, 5, "reader", persistent)
	pub.publish("p/a", "fourth", 1, false)
	r.wantPlayed("gap third", "fourth")
}

func TestPlaybackOfMessagesThatDoNotFit(t *testing.T) {
	onVirtualTime(t, testPlaybackOfMessagesThatDoNotFit)
}
func testPlaybackOfMessagesThatDoNotFit(t *testing.T) {
	c, pub := recordingCluster(t, 1)
	pub.publish("p/a", strings.Repeat("x", 200), 1, false)
	pub.publish("p/a", "a", 1, false)
	pub.publish("p/"+strings.Repeat("t", topics.MaxLength-2), "long topic", 1, false)
	pub.publish("p/a", "b", 1, false)
	small := connect(t, c.nodes[0], 5, "small", func(p *packets.Packet) { p.Properties.MaximumPacketSize = 220 })
	small.subscribe(sub(everything, 1))
	small.wantPlayed("gap a", "gap b")
	large := connect(t, c.nodes[0], 4, "large").subscribe(sub(everything, 1))
	large.wantPlayed(strings.Repeat("x", 200), "a", "gap b")

	// The message after one that does not fit keeps the reason of its own gap.
	h := &c.nodes[0].history
	h.mu.Lock()
	h.records[3].GapReason = "lost"
	h.mu.Unlock()
	late := connect(t, c.nodes[0], 5, "late").subscribe(sub(everything, 1))
	late.wantPlayed(strings.Repeat("x", 200), "a")
	if got := late.message().Properties.User; len(got) != 1 || got[0].Val != "lost" {
		t.Errorf("the message after the gap has the user properties %v", got)
	}
}

func TestPlaybackPermissions(t *testing.T) { onVirtualTime(t, testPlaybackPermissions) }
func testPlaybackPermissions(t *testing.T) {
	c, pub := recordingCluster(t, 1)
	n := c.nodes[0]
	for i := range 6 {
		pub.publish("p/secret", "secret", 1, false)
		pub.publish("p/a", strconv.Itoa(i), 1, false)
		pub.publish("p/b", "b", 1, false)
	}
	deny := func(names ...string) { n.deny(func(_ bool, name string) bool { return slices.Contains(names, name) }) }
	deny("p/secret")
	r := connect(t, n, 5, "reader", receiveMaximum(1)).subscribe(sub(everything, 1))
	r.wantPlayed("0", "b")

	// All the others have been read by now, and wait for this one's acknowledgement.
	held := r.skipTo(packets.Publish)
	deny("p/secret", "p/b")
	r.ack(codec.TypePuback, held.PacketID, 0)
	r.wantPlayed("2")
	for i, filter := range []string{everything, "p/#"} {
		held = r.skipTo(packets.Publish)
		if got := describePlayed(t, held); got != strconv.Itoa(3+i) {
			t.Fatalf("got %q", got)
		}
		deny("p/secret", "p/b", filter)
		r.ack(codec.TypePuback, held.PacketID, 0)
		r.quiet()
		r.quiet()
		deny("p/secret", "p/b")
	}
	r.wantPlayed("5")
}

func TestPlaybackYieldsToTheQueue(t *testing.T) { onVirtualTime(t, testPlaybackYieldsToTheQueue) }
func testPlaybackYieldsToTheQueue(t *testing.T) {
	c, pub := recordingCluster(t, 1)
	n := c.nodes[0]
	pub.publishNumbers("p/a", 0, 2000)
	r := connect(t, n, 5, "reader", persistent, receiveMaximum(4)).subscribe(sub("command", 1), sub(everything, 1))
	for range 3 {
		r.skipTo(packets.Publish)
	}
	r.quiet()
	pub.publish("command", "now", 1, false)
	r.wantMessages("command", "now")
	inPlayer(n, "reader", func(pl *clientReplays) {
		if pl.count > 2*historyPageSize {
			t.Errorf("%d messages are in memory for a client that acknowledges none", pl.count)
		}
	})
	r.disconnect()

	pub.publishNumbers("command", 0, 300)
	r = connect(t, n, 5, "reader", persistent, receiveMaximum(4))
	for i := range 300 {
		r.wantMessages("command", strconv.Itoa(i))
	}
	r.wantNumbers(0, 2000)
}

func TestPlaybackOfASlowClientReturnsToReading(t *testing.T) {
	onVirtualTime(t, testPlaybackOfASlowClientReturnsToReading)
}
func testPlaybackOfASlowClientReturnsToReading(t *testing.T) {
	const total = 3 * maxLiveMessages
	c, pub := recordingCluster(t, 1)
	n := c.nodes[0]
	r := connect(t, n, 5, "reader", receiveMaximum(8)).subscribe(sub(everything, 1))
	awaitLive(t, n, "reader")
	pub.publishNumbers("p/a", 0, total)
	inPlayer(n, "reader", func(pl *clientReplays) {
		if pl.count > maxLiveMessages || pl.all[0].live {
			t.Errorf("%d messages are in memory; live: %v", pl.count, pl.all[0].live)
		}
	})
	r.wantNumbers(0, total)
	r.disconnect()
	until(t, func() bool { return n.broker.backlog.bytes.Load() == 0 }, "the backlog is not empty")
}

func TestPlaybackWaitsForASegment(t *testing.T) { onVirtualTime(t, testPlaybackWaitsForASegment) }
func testPlaybackWaitsForASegment(t *testing.T) {
	c, pub := recordingCluster(t, 1)
	n := c.nodes[0]
	pub.publish("p/a", "old", 1, false)
	n.history.missing.Store(true)
	r := connect(t, n, 5, "reader").subscribe(sub(everything, 1))
	until(t, func() bool { return n.history.reads.Load() >= 2 }, "it does not try again")
	pub.publish("p/a", "new", 1, false)
	r.quiet()
	n.history.missing.Store(false)
	r.wantPlayed("old", "new")
}

func TestPlaybackSearchEndsWithTheConnection(t *testing.T) {
	onVirtualTime(t, testPlaybackSearchEndsWithTheConnection)
}
func testPlaybackSearchEndsWithTheConnection(t *testing.T) {
	c, _ := recordingCluster(t, 1)
	n := c.nodes[0]
	n.history.missing.Store(true)
	r := connect(t, n, 5, "reader")
	r.send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Subscribe}, PacketID: 1, Filters: packets.Subscriptions{sub("$history/last1/+/p/a", 1)}})
	until(t, func() bool { return n.history.reads.Load() > 0 }, "it does not search")
	done := n.broker.findClient("reader").done
	n.broker.Kick("reader", codec.ReasonAdministrativeAction)
	<-done
	if timeouts := counterValue(t, n.broker.m.refusals[refusedUnreadable]); timeouts != 0 {
		t.Error("the search ran until its deadline")
	}
}

func TestPlaybackLeavesNoReceipt(t *testing.T) { onVirtualTime(t, testPlaybackLeavesNoReceipt) }
func testPlaybackLeavesNoReceipt(t *testing.T) {
	c, n, pub := receiptsCluster(t, 1, Config{})
	r := connect(t, n, 5, "reader", persistent).subscribe(sub("$history/latest/+/+/replayed", 1), sub("cmd/direct", 1))
	awaitLive(t, n, "reader")
	pub.publish("cmd/replayed", "open", 1, false)
	r.wantPlayed("open")
	pub.publish("cmd/direct", "close", 1, false)
	r.wantMessages("cmd/direct", "close")
	c.wantOutcomes("reader", "cmd/direct "+fsm.OutcomeAcknowledged.String())
}

func TestPlaybackRefusals(t *testing.T) { onVirtualTime(t, testPlaybackRefusals) }
func testPlaybackRefusals(t *testing.T) {
	c, _ := recordingCluster(t, 1)
	n := c.nodes[0]
	r := connect(t, n, 5, "reader")
	for _, tt := range []struct {
		filter, denied string
		code           byte
		reason         string
	}{
		{"$history/#", "", codec.ReasonTopicFilterInvalid, refusedHistoryFilter},
		{"$history/2h/p/#", "", codec.ReasonTopicFilterInvalid, refusedHistoryFilter},
		{"$history/yesterday/+/p/#", "", codec.ReasonTopicFilterInvalid, refusedHistoryFilter},
		{"$share/g/" + everything, "", codec.ReasonTopicFilterInvalid, refusedHistoryFilter},
		{"$history/2h/+/$share/g/p/#", "", codec.ReasonTopicFilterInvalid, refusedHistoryFilter},
		{"$history/2h/+/other/#", "", codec.ReasonUnspecifiedError, refusedNotRecorded},
		{everything, everything, codec.ReasonUnspecifiedError, refusedSubscribe},
		{everything, "p/#", codec.ReasonUnspecifiedError, refusedSubscribe},
	} {
		n.deny(func(_ bool, name string) bool { return name == tt.denied })
		before := counterValue(t, n.broker.m.refusals[tt.reason])
		if got := r.subscribeRaw(0, sub(tt.filter, 1)).ReasonCodes[0]; got != tt.code || counterValue(t, n.broker.m.refusals[tt.reason]) != before+1 {
			t.Errorf("%s: SUBACK 0x%02X, want 0x%02X counted as %s", tt.filter, got, tt.code, tt.reason)
		}
	}
	n.deny(func(bool, string) bool { return false })
	var many []packets.Subscription
	for i := range maxReplays + 1 {
		many = append(many, sub(fmt.Sprint("$history/latest/+/p/", i), 1))
	}
	if got := r.subscribeRaw(0, many...).ReasonCodes; got[maxReplays-1] != 1 || got[maxReplays] != codec.ReasonQuotaExceeded {
		t.Errorf("SUBACK %x", got)
	}
}

func TestPlaybackObeysRulesBelowHistory(t *testing.T) {
	onVirtualTime(t, testPlaybackObeysRulesBelowHistory)
}
func testPlaybackObeysRulesBelowHistory(t *testing.T) {
	c, pub := recordingCluster(t, 1)
	n := c.nodes[0]
	n.deny(func(_ bool, name string) bool { return topics.Covers("$history/+/+/p/secret/#", name) })
	r := connect(t, n, 5, "reader")
	for range 2 { // from the history, then live
		pub.publish("p/secret/x", "secret", 1, false)
		pub.publish("p/a", "a", 1, false)
		if _, count := n.broker.findClient("reader").currentReplays().has(""); count == 0 {
			r.subscribe(sub(everything, 1))
		}
		r.wantPlayed("a")
		awaitLive(t, n, "reader")
	}
	if n.broker.ReplayCursors("reader")[everything].After == 0 {
		t.Error("the cursor is not shown")
	}
}

func TestLivePlaybackLearnsOfARemoval(t *testing.T) {
	onVirtualTime(t, testLivePlaybackLearnsOfARemoval)
}
func testLivePlaybackLearnsOfARemoval(t *testing.T) {
	c, pub := recordingCluster(t, 1)
	n := c.nodes[0]
	r := connect(t, n, 5, "reader").subscribe(sub(everything, 1))
	awaitLive(t, n, "reader")
	c.do(func() {
		c.admin(n, &logpb.Item{Kind: &logpb.Item_HistoryRemove{HistoryRemove: &logpb.HistoryRemove{Name: "p"}}})
		c.admin(n, &logpb.Item{Kind: &logpb.Item_HistoryPut{HistoryPut: &logpb.HistoryPut{Name: "p", Filters: []string{"p/#"}, MaxBytes: 1 << 30}}})
	})
	pub.publishNumbers("p/a", 0, 2)
	r.wantPlayed("gap 0", "1")
}
