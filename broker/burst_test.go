package broker

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// appendRequest appends a SUBSCRIBE or UNSUBSCRIBE of one filter.
func (c *peer) appendRequest(dst []byte, typ byte, id int, filter string, qos byte) []byte {
	c.t.Helper()
	dst, err := codec.AppendPacket(dst, &packets.Packet{
		FixedHeader: packets.FixedHeader{Type: typ, Qos: 1}, ProtocolVersion: c.version, PacketID: uint16(id), Filters: packets.Subscriptions{sub(filter, qos)},
	})
	require.NoError(c.t, err)
	return dst
}

// Answers keep their order although the other nodes learn of the first filter last.
func TestAnswersKeepTheirOrder(t *testing.T) { onVirtualTime(t, testAnswersKeepTheirOrder) }
func testAnswersKeepTheirOrder(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	s := connect(t, n, 5, "s")
	synced := make(chan struct{})
	n.synced.Store(&synced)
	s.write(s.appendRequest(nil, packets.Subscribe, 1, "a", 0))
	s.quiet()
	n.synced.Store(nil)
	var rest []byte
	const last = 4 * maxPendingSubAcks
	for id := 2; id < last; id += 2 {
		rest = s.appendRequest(s.appendRequest(rest, packets.Unsubscribe, id, "a", 0), packets.Subscribe, id+1, "a", 0)
	}
	s.write(rest)
	until(t, n.broker.findClient("s").readerBlocked.Load, "the reader waits for the answers")
	close(synced)
	for id := 1; id < last; id++ {
		if got := s.expect([]byte{packets.Unsuback, packets.Suback}[id%2]); int(got.PacketID) != id || got.ReasonCodes[0] != 0 {
			t.Fatalf("answer %d has packet id %d and reasons %x", id, got.PacketID, got.ReasonCodes)
		}
	}
}

// The cost of a burst is measured in allocated bytes, which do not depend on the machine's load.
func TestSubscribeBurstIsLinear(t *testing.T) {
	for name, opts := range map[string][]option{"clean": nil, "persistent": {persistent}} {
		synctest.Test(t, func(t *testing.T) { // not in parallel, because it counts the allocations of the process
			const few, many = 1000, 8000
			n := newCluster(t, 1, Config{RetainedRate: 1 << 30}).nodes[0]
			keepTopics(t, n, 0, many)
			cost := func(count int) uint64 {
				s := connect(t, n, 5, fmt.Sprint("s", count), opts...)
				var burst []byte
				for i := range count {
					burst = s.appendRequest(burst, packets.Subscribe, i+1, fmt.Sprintf("r/%04d", i), 1)
				}
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				go s.write(burst)
				for acks, messages := 0, 0; messages < count; {
					switch p := s.next(); {
					case p.FixedHeader.Type == packets.Suback && int(p.PacketID) == acks+1 && p.ReasonCodes[0] == 1:
						acks++
					case p.TopicName == fmt.Sprintf("r/%04d", messages) && messages < acks:
						messages++
					default:
						t.Fatalf("after %d SUBACKs and %d messages came %+v", acks, messages, p)
					}
				}
				runtime.ReadMemStats(&after)
				return (after.TotalAlloc - before.TotalAlloc) / uint64(count)
			}
			if small, large := cost(few), cost(many); large > 2*small {
				t.Errorf("%s: a SUBSCRIBE allocates %d bytes in a burst of %d, and %d in one of %d", name, small, few, large, many)
			}
		})
	}
}

// A client that takes none of its retained messages still gets its SUBACKs. It has one retainedLoop,
// and what it subscribes to again and again does not pile up.
func TestResubscribingBehindAStuckFeed(t *testing.T) {
	onVirtualTime(t, testResubscribingBehindAStuckFeed)
}
func testResubscribingBehindAStuckFeed(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	keepTopics(t, n, 1, 3*maxRetainedChunk).publish("state", "on", 1, true)
	s := connect(t, n, 5, "s", receiveMaximum(1)).subscribe(sub("r/#", 1))
	first := s.expect(packets.Publish)
	for range 3 * maxBurstFilters {
		s.subscribe(sub("state", 1))
	}
	c := n.broker.findClient("s")
	c.mu.Lock()
	feeds := len(c.out.retained.deliveries)
	c.mu.Unlock()
	if feeders := n.broker.retainedReaders.Load(); feeds > maxBurstFilters+10 || feeders != 1 {
		t.Errorf("%d feeds wait, with %d feeders", feeds, feeders)
	}
	s.acknowledge(first)
	for i := 1; i < 3*maxRetainedChunk; i++ {
		s.wantMessages(fmt.Sprintf("r/%04d", i), fmt.Sprint(i))
	}
	s.wantMessages("state", "on")
	s.quiet()
}

func TestBurstKeepsIdentifiersAndEndsAtABrokenPacket(t *testing.T) {
	onVirtualTime(t, testBurstKeepsIdentifiersAndEndsAtABrokenPacket)
}
func testBurstKeepsIdentifiersAndEndsAtABrokenPacket(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	s := connect(t, n, 5, "s")
	// Two SUBSCRIBEs: to a with identifier 7, and to b with none.
	s.write([]byte("\x82\x09\x00\x01\x02\x0b\x07\x00\x01a\x00" + "\x82\x07\x00\x02\x00\x00\x01b\x00"))
	s.expect(packets.Suback)
	s.expect(packets.Suback)
	for topic, want := range map[string]string{"a": "[7]", "b": "[]"} {
		s.publish(topic, "x", 0, false)
		if got := fmt.Sprint(s.message().Properties.SubscriptionIdentifier); got != want {
			t.Errorf("%s has the identifiers %s, want %s", topic, got, want)
		}
	}
	s.write(append(s.appendRequest(nil, packets.Subscribe, 3, "c", 0), "\x82\x07\x00\x04\x00\x00\x01d\xff"...))
	if got := s.expect(packets.Suback); got.PacketID != 3 {
		t.Errorf("SUBACK %d", got.PacketID)
	}
	s.closed(codec.ReasonMalformed)
}
