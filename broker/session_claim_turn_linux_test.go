package broker

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// waitingClient is a client whose CONNECT waits for its turn until the test closes proceed.
type waitingClient struct {
	*peer
	gaveUp  func() bool
	proceed chan struct{}
	ended   atomic.Bool // the turn has been ended
}

func connectAndWaitForTurn(t *testing.T, n *node, id string) *waitingClient {
	t.Helper()
	w, waiting := &waitingClient{proceed: make(chan struct{})}, make(chan struct{})
	n.login.Store(&ConnInfo{AwaitTurn: func(gaveUp func() bool) func() {
		w.gaveUp = gaveUp
		close(waiting)
		if <-w.proceed; gaveUp() {
			return nil
		}
		return func() { w.ended.Store(true) }
	}})
	w.peer = connectRaw(t, n, 5, id, persistent)
	<-waiting
	n.login.Store(nil)
	return w
}

func TestClaimWaitsForItsTurn(t *testing.T) { onVirtualTime(t, testClaimWaitsForItsTurn) }
func testClaimWaitsForItsTurn(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	w := connectAndWaitForTurn(t, n, "device")
	if n.store.Session("device") != nil {
		t.Error("the session was claimed before the client's turn")
	}
	close(w.proceed)
	if ack := w.expect(packets.Connack); ack.ReasonCode != 0 || !w.ended.Load() {
		t.Errorf("CONNACK 0x%02X; the turn has ended: %v", ack.ReasonCode, w.ended.Load())
	}
}

func TestAbandonedConnectClaimsNothing(t *testing.T) {
	t.Parallel()
	for name, abandon := range map[string]func(*testing.T, *node, *waitingClient){
		"the client closes its socket":   func(_ *testing.T, _ *node, w *waitingClient) { _ = w.conn.Close() },
		"the client has connected again": func(t *testing.T, n *node, _ *waitingClient) { connect(t, n, 5, "device", persistent) },
		"the node loses its lease":       func(_ *testing.T, n *node, _ *waitingClient) { n.unleased.Store(true) },
	} {
		run := runOnVirtualTime
		if name == "the client closes its socket" { // Only the kernel tells that without a read.
			run = func(t *testing.T, name string, test func(*testing.T)) { t.Run(name, test) }
		}
		run(t, name, func(t *testing.T) {
			n := newCluster(t, 1, Config{ConnectTimeout: time.Hour}).nodes[0]
			w := connectAndWaitForTurn(t, n, "device")
			if w.gaveUp() {
				t.Error("a client that is still waiting counts as gone")
			}
			abandon(t, n, w)
			holder := n.store.Holder("device")
			until(t, w.gaveUp, "the client does not count as gone")
			close(w.proceed)
			until(t, func() bool { return n.broker.n.refused.Load() == 1 }, "the client was not refused")
			if now := n.store.Holder("device"); now != holder {
				t.Errorf("the session went from %v to %v", holder, now)
			}
		})
	}
}

// The test holds the socket back until it has everything that the client sent, as a full backlog does.
func TestClosedConnectionTakesNothingOver(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, Config{}).nodes[0]
	live := connect(t, n, 5, "device", persistent)
	holder := n.store.Holder("device")
	wrap := func(c net.Conn) net.Conn {
		poll.Until(waitTimeout(), time.Millisecond, func() bool { s, _ := tcpStateOf(c); return s.peerClosed })
		return c
	}
	n.wrap.Store(&wrap)
	_ = connectRaw(t, n, 5, "device", persistent).conn.Close()
	until(t, func() bool { return n.broker.n.refused.Load() == 1 }, "the closed connection was not refused")
	if now := n.store.Holder("device"); now != holder {
		t.Errorf("the session went from %v to %v", holder, now)
	}
	live.subscribe(sub("still/there", 1))
}

// A TLS client sends an alert before it closes, so its socket does not look idle. A PINGREQ stands for that here.
func TestSlowLoginTakesNothingOver(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, Config{ConnectTimeout: time.Hour}).nodes[0]
	var server atomic.Value
	wrap := func(c net.Conn) net.Conn { server.CompareAndSwap(nil, c); return c }
	n.wrap.Store(&wrap)
	loggingIn, proceed := make(chan struct{}), make(chan struct{})
	n.login.Store(&ConnInfo{AwaitTurn: func(func() bool) func() { // As without a queue, it does not ask about the client.
		close(loggingIn)
		<-proceed
		return func() {}
	}})
	first := connectRaw(t, n, 5, "device", persistent)
	<-loggingIn
	n.login.Store(nil)
	time.Sleep(staleClaimTimeout) // The client's patience ends. Only a real socket shows that it is closed.
	_, err := first.conn.Write([]byte{packets.Pingreq << 4, 0})
	require.NoError(t, errors.Join(err, first.conn.Close()))
	until(t, func() bool { s, _ := tcpStateOf(server.Load().(net.Conn)); return s.peerClosed }, "the socket is still open")

	live := connect(t, n, 5, "device", persistent)
	holder := n.store.Holder("device")
	close(proceed)
	until(t, func() bool { return n.broker.n.refused.Load() == 1 || n.store.Holder("device") != holder }, "the first attempt did not end")
	if now := n.store.Holder("device"); now != holder {
		t.Fatalf("the session went from %v to %v", holder, now)
	}
	live.subscribe(sub("still/there", 1))
}
