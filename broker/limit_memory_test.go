package broker

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// The filters of a session are bounded in bytes too, and one goes where another was.
func TestFilterBytes(t *testing.T) { onVirtualTime(t, testFilterBytes) }
func testFilterBytes(t *testing.T) {
	n := newCluster(t, 1, Config{MaxSubscriptions: 100}).nodes[0]
	s := connect(t, n, 5, "s", persistent)
	long := func(i byte) string { return strings.Repeat(string('a'+i), 60_000) }
	ask := func(filter string, want byte) {
		t.Helper()
		if got := s.subscribeRaw(0, sub(filter, 1)).ReasonCodes; !bytes.Equal(got, []byte{want}) {
			t.Errorf("%.3s…: SUBACK %x, want %x", filter, got, want)
		}
	}
	ask(long(0), 1)
	ask(long(1), codec.ReasonQuotaExceeded) // of 100 KiB
	ask("short", 1)
	ask(long(0), 1)
	s.unsubscribe(long(0))
	ask(long(1), 1)
	s.disconnect()
	s = connect(t, n, 5, "s", persistent)
	ask(long(0), codec.ReasonQuotaExceeded)
}

// Who has much of a short memory has no more than a little wait for him; others have what there is.
func TestHeavyUserHoldsLittle(t *testing.T) { onVirtualTime(t, testHeavyUserHoldsLittle) }
func testHeavyUserHoldsLittle(t *testing.T) {
	n := newCluster(t, 1, Config{MaxBacklog: 8 << 20, MaxQueuedBytes: 1 << 20}).nodes[0]
	user := "greedy"
	connect(t, n, 5, "greedy", withUser(user, ""))
	connect(t, n, 5, "calm", withUser("calm", ""))
	n.heavyUser.Store(&user)
	for _, c := range n.broker.connectedClients() {
		want := 1 << 20
		if c.user == user {
			want = backlogAllowance
		}
		c.mu.Lock()
		if !c.canQueue(want) || c.canQueue(want+1) {
			t.Errorf("%s: the most that may wait is not %d bytes", c.user, want)
		}
		c.mu.Unlock()
	}
}

// A user who has much of the memory while it is short gets no more; others do.
func TestHeavyUser(t *testing.T) { onVirtualTime(t, testHeavyUser) }
func testHeavyUser(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	there := connect(t, n, 5, "there", withUser("greedy", "")).subscribe(sub("a", 1))
	user := "greedy"
	n.heavyUser.Store(&user)
	if got := there.subscribeRaw(0, sub("a", 1), sub("b", 1)).ReasonCodes; !bytes.Equal(got, []byte{1, codec.ReasonQuotaExceeded}) {
		t.Errorf("SUBACK %x", got)
	}
	connectRaw(t, n, 5, "new", withUser("greedy", "")).unanswered()
	other := connect(t, n, 5, "other", withUser("calm", "")).subscribe(sub("b", 1))
	other.publish("a", "served", 1, false)
	there.wantMessages("a", "served")
	n.heavyUser.Store(nil)
	connect(t, n, 5, "new", withUser("greedy", ""))
}

// Who holds much is ended, and nobody else.
func TestRelieve(t *testing.T) { onVirtualTime(t, testRelieve) }
func testRelieve(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	greedy, calm := withUser("greedy", ""), withUser("calm", "")
	small := connect(t, n, 5, "small", greedy)
	other := connect(t, n, 5, "other", calm)
	large := connect(t, n, 5, "large", greedy)
	whole := large.frame("t", strings.Repeat("x", 900_000), codec.PublishOptions{})
	large.write(whole[:len(whole)-1])
	until(t, func() bool { return n.broker.MemoryByUser()["greedy"] > 800_000 }, "what came of a packet counts for nobody")
	if held := n.broker.MemoryByUser()["calm"]; held != 0 {
		t.Errorf("%d bytes count for who sent nothing", held)
	}
	if ended := n.broker.EvictForMemory("calm", 1); ended != 0 {
		t.Errorf("%d connections ended that hold nothing", ended)
	}
	if ended := n.broker.EvictForMemory("greedy", 1<<30); ended != 1 {
		t.Errorf("%d connections ended, want 1", ended)
	}
	large.closed(codec.ReasonQuotaExceeded)
	small.publish("t", "served", 1, false)
	other.publish("t", "served", 1, false)
	until(t, func() bool { return n.broker.MemoryByUser()["greedy"] == 0 }, "what was given back counts")
}

// Large packets that do not come to their end make room for those that do, of the user who
// has most; nobody is ended who could go on.
func TestLargePackets(t *testing.T) { onVirtualTime(t, testLargePackets) }
func testLargePackets(t *testing.T) {
	n := newCluster(t, 1, Config{MaxLargePackets: 8 << 20}).nodes[0]
	greedy, calm := withUser("greedy", ""), withUser("calm", "")
	payload := strings.Repeat("x", 900_000)
	slow := connect(t, n, 5, "slow", calm)
	whole := slow.frame("t", payload, codec.PublishOptions{QoS: 1, PacketID: 1})
	slow.write(whole[:len(whole)-1])
	for i := range 16 {
		p := connect(t, n, 5, fmt.Sprint("greedy", i), greedy)
		go p.write(whole[:len(whole)-1])
	}
	until(t, func() bool { return n.broker.MemoryByUser()["greedy"] > 5<<20 }, "nothing came")
	s := connect(t, n, 5, "s", calm).subscribe(sub("t", 1))
	p := connect(t, n, 5, "p", calm)
	for range 5 {
		p.publish("t", payload, 1, false)
		s.wantMessages("t", payload)
	}
	slow.write(whole[len(whole)-1:])
	if a := slow.expect(packets.Puback); a.ReasonCode >= 0x80 {
		t.Errorf("PUBACK 0x%02X", a.ReasonCode)
	}
	room := n.broker.largePackets
	room.mu.Lock()
	defer room.mu.Unlock()
	if room.used > room.maxBytes+int64(len(whole)+smallBufSize) { // the oldest packet may exceed it
		t.Errorf("%d bytes are held", room.used)
	}
}

// trickle writes a packet in parts of a size, a part every 50 ms, until the connection ends.
func (c *peer) trickle(frame []byte, size int) {
	for part := range slices.Chunk(frame, size) {
		if _, err := c.conn.Write(part); err != nil {
			return
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-c.t.Context().Done():
		}
	}
}

// Uploads that are slow and together larger than the room all arrive, whether the devices
// share a user or not.
func TestSlowUploadsWaitForEachOther(t *testing.T) {
	for name, users := range map[string]int{"one user": 1, "a user each": 4} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			n := newCluster(t, 1, Config{MaxLargePackets: 1 << 20}).nodes[0]
			var cameras []*peer
			for i := range 4 {
				p := connect(t, n, 5, fmt.Sprint("camera", i), withUser(fmt.Sprint("u", i%users), ""))
				go p.trickle(p.frame("t", strings.Repeat("x", 900_000), codec.PublishOptions{QoS: 1, PacketID: 1}), 15_000)
				cameras = append(cameras, p)
			}
			for _, p := range cameras {
				p.expect(packets.Puback)
			}
		})
	}
}

// A user cannot keep the room from others by sending a byte now and then.
func TestTricklingUserMakesRoom(t *testing.T) { onVirtualTime(t, testTricklingUserMakesRoom) }
func testTricklingUserMakesRoom(t *testing.T) {
	n := newCluster(t, 1, Config{MaxLargePackets: 2 << 20}).nodes[0]
	payload := strings.Repeat("x", 900_000)
	for i := range 8 {
		p := connect(t, n, 5, fmt.Sprint("greedy", i), withUser("greedy", ""))
		whole := p.frame("t", payload, codec.PublishOptions{})
		go func() {
			if _, err := p.conn.Write(whole[:600_000]); err == nil {
				p.trickle(whole[600_000:], 1)
			}
		}()
	}
	until(t, func() bool { return n.broker.MemoryByUser()["greedy"] > 3<<19 }, "the room fills")
	connect(t, n, 5, "calm", withUser("calm", "")).publish("t", payload, 1, false)
}

// What waits for clients that do not read is bounded for all of them together, and each
// still has a little.
func TestBacklog(t *testing.T) { onVirtualTime(t, testBacklog) }
func testBacklog(t *testing.T) {
	n := newCluster(t, 1, Config{MaxBacklog: 2 << 20, MaxQueuedBytes: 1 << 20}).nodes[0]
	const readers = 10
	n.pauseWrites(func() {
		for i := range readers {
			connect(t, n, 5, fmt.Sprint("s", i)).subscribe(sub(fmt.Sprint("t/", i), 0))
		}
	})
	p := connect(t, n, 5, "p")
	payload := strings.Repeat("x", 20_000)
	for range 400 {
		for i := range readers {
			p.write(p.frame(fmt.Sprint("t/", i), payload, codec.PublishOptions{}))
		}
	}
	p.publish("end", "", 1, false)
	held := n.broker.MemoryByUser()[""]
	if held < 1<<20 || held > 2<<20+readers*2*backlogAllowance {
		t.Errorf("%d bytes wait", held)
	}
	if sum := n.broker.backlog.bytes.Load(); sum > held || sum < held-readers*backlogAllowance {
		t.Errorf("%d bytes are counted, and %d wait", sum, held)
	}
}

// Who asks and does not read the answers is not read.
func TestUnreadAnswers(t *testing.T) { onVirtualTime(t, testUnreadAnswers) }
func testUnreadAnswers(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	var p *peer
	n.pauseWrites(func() { p = connect(t, n, 5, "p") })
	pings := bytes.Repeat([]byte{0xC0, 0}, 512<<10)
	go func() { _, _ = p.conn.Write(pings) }()
	server := n.broker.findClient("p")
	until(t, server.controlFull.Load, "it is read on")
	until(t, server.readerBlocked.Load, "its reader does not wait")
	server.mu.Lock()
	defer server.mu.Unlock()
	if n := len(server.out.control); n > maxControlBytes+bufSize {
		t.Errorf("%d bytes of answers wait", n)
	}
}

// Topics with an alias are bounded in bytes, all together.
func TestAliasBytes(t *testing.T) { onVirtualTime(t, testAliasBytes) }
func testAliasBytes(t *testing.T) {
	n := newCluster(t, 1, Config{TopicAliasMaximum: 64}).nodes[0]
	p := connect(t, n, 5, "p")
	set := func(alias uint16, size int) {
		p.write(p.frame(strings.Repeat("x", size), "", codec.PublishOptions{Alias: alias}))
	}
	for i := range uint16(100) {
		set(1+i%2, 30_000)
	}
	p.publish("t", "", 1, false)
	set(3, 60_000)
	p.closed(codec.ReasonQuotaExceeded)
}
