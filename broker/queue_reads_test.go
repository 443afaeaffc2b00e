package broker

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// fleetBudget is the size of the read budget in these tests.
const fleetBudget = 1 << 20

// thinLink passes control packets, and blocks longer writes until it is resumed or closed.
type thinLink struct{ pausedConn }

func (c thinLink) Write(p []byte) (int, error) {
	if len(p) > 200 {
		<-c.resumed.Done()
	}
	return c.Conn.Write(p)
}

// onThinLinks calls connectClients, whose clients get no message until resume is called.
func (n *node) onThinLinks(connectClients func()) (resume func()) {
	all, resume := context.WithCancel(n.c.t.Context())
	n.wrap.Store(new(func(c net.Conn) net.Conn {
		resumed, resumeOne := context.WithCancel(all)
		return thinLink{pausedConn{c, nil, resumed, resumeOne}}
	}))
	connectClients()
	n.wrap.Store(nil)
	synctest.Wait()
	return resume
}

func longKeepAlive(p *packets.Packet) { p.Connect.Keepalive = 1200 }

// leaveQueue makes an offline session whose topic is its ID, and queues messages for it.
func leaveQueue(t *testing.T, n *node, id string, count, size int, opts ...option) []string {
	t.Helper()
	connect(t, n, 5, id, append(opts, persistent)...).subscribe(sub(id, 1)).disconnect()
	p := connect(t, n, 5, "publisher")
	defer p.disconnect()
	return p.publishNumbered(id, count, size)
}

// wakeStalledFleet connects devices of one user that exhaust the budget with distinct images, and do not read.
func wakeStalledFleet(t *testing.T, n *node) (all []*peer) {
	t.Helper()
	const devices = 12
	for i := range devices {
		leaveQueue(t, n, fmt.Sprint("d", i), 1, 120_000, withUser("fleet", ""))
	}
	n.onThinLinks(func() {
		for i := range devices {
			all = append(all, connect(t, n, 5, fmt.Sprint("d", i), persistent, longKeepAlive, withUser("fleet", "")))
			synctest.Wait()
		}
	})
	if n.broker.reads.waiting.Load() == 0 {
		t.Fatal("nobody waits for memory")
	}
	return all
}

func TestFleetWakesWithinTheBudget(t *testing.T) {
	const devices = 16
	for _, source := range []string{"queue", "queue at QoS 2", "share group", "retained", "retained at QoS 0", "history"} {
		for _, tt := range []struct {
			count, size int
			isShared    bool
		}{{3, 100_000, true}, {3, 100_000, false}, {8, 20_000, true}, {60, 2000, false}} {
			runOnVirtualTime(t, fmt.Sprint(source, tt), func(t *testing.T) {
				n := sharing(t, Config{MaxBacklog: fleetBudget})
				if source == "history" {
					n.c.commit(&logpb.Item{Kind: &logpb.Item_HistoryPut{HistoryPut: &logpb.HistoryPut{Name: "p", Filters: []string{"p/#"}, MaxBytes: 1 << 30}}})
				}
				prefix := func(device int) string {
					if tt.isShared {
						device = 0
					}
					return fmt.Sprintf("p/%d/", device)
				}
				payload := func(device, i int) string { return fmt.Sprint(prefix(device), i, strings.Repeat("x", tt.size)) }
				qos, isRetained := byte(1), strings.HasPrefix(source, "retained")
				if source == "queue at QoS 2" {
					qos = 2
				}
				p := connect(t, n, 5, "publisher")
				for d := range devices {
					if filter := prefix(d) + "#"; !isRetained && source != "history" {
						if source == "share group" {
							filter = fmt.Sprintf("$share/g%d/%s", d, filter)
						}
						connect(t, n, 5, fmt.Sprint("d", d), persistent).subscribe(sub(filter, qos)).disconnect()
					}
				}
				synctest.Wait()
				for d := 0; d < devices && (d == 0 || !tt.isShared); d++ {
					for i := range tt.count {
						p.publish(fmt.Sprintf("%s%02d", prefix(d), i), payload(d, i), qos, isRetained)
					}
				}
				var all []*peer
				resume := n.onThinLinks(func() {
					for d := range devices {
						all = append(all, connect(t, n, 5, fmt.Sprint("d", d), persistent, longKeepAlive))
						filter, wanted := map[string]packets.Subscription{
							"retained": sub(prefix(d)+"#", 1), "retained at QoS 0": sub(prefix(d)+"#", 0),
							"history": sub("$history/earliest/+/"+prefix(d)+"#", 1),
						}[source]
						if wanted {
							all[d].send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Subscribe}, PacketID: 1, Filters: packets.Subscriptions{filter}})
						}
					}
				})
				time.Sleep(3 * time.Second)
				synctest.Wait()
				reserved, backlog := n.broker.reads.reservedBytes(), n.broker.backlog.bytes.Load()
				if reserved == 0 || reserved > fleetBudget || backlog > 0 {
					t.Errorf("%d bytes are reserved, and the backlog has %d", reserved, backlog)
				}
				// Each share group gives its job to a member at a position of its own.
				if tt.isShared && source != "share group" && tt.size > bufSize && reserved > tt.count*(tt.size+1000) {
					t.Errorf("%d bytes are reserved: the payloads are not shared", reserved)
				}
				if _, queued := n.broker.totalQueued(); !tt.isShared && queued > fleetBudget+devices*smallRead {
					t.Errorf("%d bytes are queued", queued)
				}
				resume()
				for d, device := range all {
					for i := range tt.count {
						if got := device.message(); string(got.Payload) != payload(d, i) {
							t.Fatalf("device %d got %.20q, want %.20q", d, got.Payload, payload(d, i))
						}
					}
				}
				wantEmptyBacklog(t, n)
			})
		}
	}
}

func TestStalledFleetHoldsUpNobodyElse(t *testing.T) {
	for name, tt := range map[string]struct {
		user string
		size int
	}{
		"a command":                        {"fleet", 100},
		"a configuration":                  {"fleet", 30_000},
		"another user's image":             {"other", 300_000},
		"an image of more than the budget": {"other", 2 * fleetBudget},
	} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			n := sharing(t, Config{MaxBacklog: fleetBudget, MaxPacketSize: 4 * fleetBudget})
			sent := leaveQueue(t, n, "healthy", 2, tt.size, withUser(tt.user, ""))
			fleet := wakeStalledFleet(t, n)
			began := time.Now()
			connect(t, n, 5, "healthy", persistent, withUser(tt.user, "")).wantMessages("healthy", sent...)
			fleet[len(fleet)-1].ping() // A device that waits is still answered.
			if took := time.Since(began); took > time.Second {
				t.Errorf("it took %v", took)
			}
		})
	}
}

func TestStalledHoldersMakeRoom(t *testing.T) { onVirtualTime(t, testStalledHoldersMakeRoom) }
func testStalledHoldersMakeRoom(t *testing.T) {
	n := sharing(t, Config{MaxBacklog: fleetBudget})
	sent := leaveQueue(t, n, "healthy", 1, 120_000, withUser("fleet", ""))
	wakeStalledFleet(t, n)
	healthy := connect(t, n, 5, "healthy", persistent, withUser("fleet", ""))
	time.Sleep(4 * n.broker.Config().StallTimeout)
	healthy.wantMessages("healthy", sent...)
	if !strings.Contains(n.problemLog.String(), "stalled") || n.broker.Stats().Dropped > 0 {
		t.Errorf("want a report and no loss, got %d drops and %s", n.broker.Stats().Dropped, n.problemLog.String())
	}
}

// A device that sleeps in the middle of a message is harmless while nobody waits.
func TestStalledHolderStaysIfNobodyWaits(t *testing.T) {
	onVirtualTime(t, testStalledHolderStaysIfNobodyWaits)
}
func testStalledHolderStaysIfNobodyWaits(t *testing.T) {
	n := sharing(t, Config{MaxBacklog: fleetBudget})
	sent := leaveQueue(t, n, "d", 1, 600_000)
	var device *peer
	resume := n.onThinLinks(func() { device = connect(t, n, 5, "d", persistent, longKeepAlive) })
	time.Sleep(4 * n.broker.Config().StallTimeout)
	resume()
	device.wantMessages("d", sent...)
}

func TestUnacknowledgingFleetHoldsUpNobody(t *testing.T) {
	onVirtualTime(t, testUnacknowledgingFleetHoldsUpNobody)
}
func testUnacknowledgingFleetHoldsUpNobody(t *testing.T) {
	n := sharing(t, Config{MaxBacklog: fleetBudget})
	for i := range 12 {
		leaveQueue(t, n, fmt.Sprint("d", i), 3, 100_000)
		connect(t, n, 5, fmt.Sprint("d", i), persistent, receiveMaximum(1)).skipTo(packets.Publish)
	}
	sent := leaveQueue(t, n, "healthy", 3, 400_000)
	connect(t, n, 5, "healthy", persistent).wantMessages("healthy", sent...)
	if synctest.Wait(); n.broker.reads.large.bytes > 0 || n.broker.reads.waiting.Load() > 0 {
		t.Error("a device whose window is full holds or wants memory for which others could wait")
	}
}

// A replay pauses two windows after a message that is not acknowledged, although the client's window is open.
func TestPausedReplayHoldsUpNobody(t *testing.T) { onVirtualTime(t, testPausedReplayHoldsUpNobody) }
func testPausedReplayHoldsUpNobody(t *testing.T) {
	const window = 4
	n := sharing(t, Config{MaxBacklog: fleetBudget})
	n.c.commit(&logpb.Item{Kind: &logpb.Item_HistoryPut{HistoryPut: &logpb.HistoryPut{Name: "p", Filters: []string{"p/#"}, MaxBytes: 1 << 30}}})
	sent := connect(t, n, 5, "publisher").publishNumbered("p/image", 2*window+1, 400_000)
	device := connect(t, n, 5, "d", receiveMaximum(window)).subscribe(sub("$history/earliest/+/p/#", 1))
	first := device.expect(packets.Publish)
	for range 2*window - 1 {
		device.message()
	}
	time.Sleep(2 * grantTimeout)
	if synctest.Wait(); n.broker.reads.reservedBytes() > 0 {
		t.Error("a paused replay holds memory for which others could wait")
	}
	device.send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Puback}, PacketID: first.PacketID})
	if got := device.message(); string(got.Payload) != sent[2*window] {
		t.Errorf("the replay goes on with %.20q", got.Payload)
	}
}

func TestFleetSharesTheMessagesInFlight(t *testing.T) {
	onVirtualTime(t, testFleetSharesTheMessagesInFlight)
}
func testFleetSharesTheMessagesInFlight(t *testing.T) {
	const devices, count = 30, 300
	n := sharing(t, Config{MaxBacklog: fleetBudget / 4})
	for i := range devices {
		connect(t, n, 5, fmt.Sprint("d", i), persistent).subscribe(sub("t", 1)).disconnect()
	}
	sent := connect(t, n, 5, "publisher").publishNumbered("t", count, 10)
	var all []*peer
	for i := range devices {
		all = append(all, connect(t, n, 5, fmt.Sprint("d", i), persistent))
		synctest.Wait()
	}
	if got := len(all[devices-1].in); got == 0 || got > 2*minInflightShare {
		t.Errorf("%d messages are in flight to the last device", got)
	}
	for _, device := range all {
		device.wantMessages("t", sent...)
	}
	wantEmptyBacklog(t, n)
	if synctest.Wait(); n.broker.reads.readers.Load() != 0 {
		t.Error("devices that have caught up still count")
	}
}

func TestEndedConnectionsLeaveTheBudget(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *node, int, *peer){
		"closed": func(_ *testing.T, _ *node, _ int, device *peer) { device.conn.Close() },
		"kicked": func(_ *testing.T, n *node, i int, _ *peer) {
			n.broker.Kick(fmt.Sprint("d", i), codec.ReasonAdministrativeAction)
		},
		"taken over": func(t *testing.T, n *node, i int, _ *peer) {
			connect(t, n, 5, fmt.Sprint("d", i), withUser("fleet", ""))
		},
	} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			n := sharing(t, Config{MaxBacklog: fleetBudget})
			for i, device := range wakeStalledFleet(t, n) {
				end(t, n, i, device)
			}
			time.Sleep(2 * closeTimeout)
			synctest.Wait()
			if l := n.broker.reads; l.reservedBytes() > 0 || l.waiting.Load() > 0 || len(l.shared) > 0 {
				t.Errorf("%d bytes are reserved, and %d reads wait", l.reservedBytes(), l.waiting.Load())
			}
		})
	}
}

// A connected fleet whose messages do not fit into the backlog reads them from its queues, and is not evicted.
func TestSlowPersistentFleetStaysConnected(t *testing.T) {
	onVirtualTime(t, testSlowPersistentFleetStaysConnected)
}
func testSlowPersistentFleetStaysConnected(t *testing.T) {
	n := sharing(t, Config{MaxBacklog: fleetBudget})
	var all []*peer
	resume := n.onThinLinks(func() {
		for i := range 16 {
			all = append(all, connect(t, n, 5, fmt.Sprint("d", i), persistent, longKeepAlive).subscribe(sub(fmt.Sprint("d", i), 1)))
		}
	})
	p, sent := connect(t, n, 5, "publisher"), []string(nil)
	for i := range all {
		sent = p.publishNumbered(fmt.Sprint("d", i), 2, 100_000)
	}
	time.Sleep(2 * largeMessageGrace)
	resume()
	for i, device := range all {
		device.wantMessages(fmt.Sprint("d", i), sent...)
	}
}

// A clean session gets its messages without a gap, and then learns that there are no more.
func TestCleanSessionIsDisconnectedForALoss(t *testing.T) {
	for _, tt := range []struct {
		name         string
		version, qos byte
		buffer       int
	}{{"backlog", 5, 1, 0}, {"QoS 2", 5, 2, 0}, {"MQTT 3", 4, 1, 0}, {"client_buffer", 5, 1, 300_000}} {
		runOnVirtualTime(t, tt.name, func(t *testing.T) {
			n := sharing(t, Config{MaxBacklog: 2 << 20})
			cfg := *n.broker.Config()
			cfg.MaxQueuedBytes = tt.buffer
			if err := n.broker.Configure(cfg); err != nil {
				t.Fatal(err)
			}
			var s *peer
			resume := n.onThinLinks(func() { s = connect(t, n, tt.version, "s", longKeepAlive).subscribe(sub("t", tt.qos)) })
			p, padding := connect(t, n, 5, "p"), strings.Repeat("x", 100_000)
			for i := range 20 {
				p.publish("t", fmt.Sprint(i, padding), tt.qos, false)
				synctest.Wait()
			}
			time.Sleep(5 * closeTimeout) // It is slow, and must still get the DISCONNECT.
			resume()
			if got := s.expect(packets.Publish); string(got.Payload) != fmt.Sprint(0, padding) {
				t.Errorf("got %.10q first", got.Payload)
			}
			if last := s.next(); tt.version == 5 && (last == nil || last.ReasonCode != codec.ReasonQuotaExceeded) || tt.version < 5 && last != nil {
				t.Errorf("got %+v, want the end of the connection", last)
			}
			until(t, func() bool { return strings.Contains(n.problemLog.String(), "buffer_full") }, "the loss is not reported")
			if lost := n.broker.Stats().Dropped; lost < 3 {
				t.Errorf("%d messages are counted, want also those that were queued", lost)
			}
			wantEmptyBacklog(t, n)
		})
	}
}

func TestPauseReads(t *testing.T) { onVirtualTime(t, testPauseReads) }
func testPauseReads(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	connect(t, n, 5, "s", persistent).subscribe(sub("t", 1)).disconnect()
	connect(t, n, 5, "p").publish("t", "queued", 1, false)
	if n.broker.PauseReads(func() { t.Error("reads are paused although nobody reads") }) {
		t.Error("it reports a pause although nobody reads")
	}
	defer takeTurn(n.broker.reads.retainedTurns)()
	var s *peer
	isPaused := n.broker.PauseReads(func() {
		s = connect(t, n, 5, "s", persistent)
		if synctest.Wait(); n.broker.n.out[1].Load() > 0 {
			t.Error("a message was read during the pause")
		}
	})
	if !isPaused {
		t.Fatal("reads were not paused")
	}
	s.wantMessages("t", "queued")
}
