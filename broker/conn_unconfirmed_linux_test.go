package broker

import (
	"net"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// The test holds the socket back until the client has closed it, as a slow network or a proxy can.
func TestLateConnectLeavesTheDeviceOnline(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, Config{}).nodes[0]
	will := withWill("status", "offline", 1, true)
	live := connect(t, n, 5, "second", will).subscribe(sub("status", 1))
	n.wrap.Store(new(func(c net.Conn) net.Conn {
		poll.Until(waitTimeout(), time.Millisecond, func() bool { s, _ := tcpStateOf(c); return s.peerClosed })
		return c
	}))
	_ = connectRaw(t, n, 5, "first", will).conn.Close()
	until(t, func() bool { return n.broker.n.connects.Load() == 2 && n.store.Session("first") == nil }, "the login has not ended")
	live.publish("status", "online", 1, true)
	live.wantMessages("status", "online")
}

func TestWhatConfirmsASlowLoginOverTCP(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		early, lost, answers bool // It sends a packet before CONNACK, never gets CONNACK, or sends a packet after it.
		life                 time.Duration
		confirmed            bool
	}{
		"it answers, and is gone at once":       {answers: true, confirmed: true},
		"it has not waited, and is gone":        {early: true},
		"it is silent, and gone at once":        {},
		"it is silent, and stays":               {life: time.Minute, confirmed: true},
		"it stays, but acknowledges no CONNACK": {lost: true, life: time.Minute},
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		device, err := net.Dial("tcp", l.Addr().String())
		require.NoError(t, err)
		var server client
		server.sock.conn, err = l.Accept()
		require.NoError(t, err)
		t.Cleanup(func() { l.Close(); device.Close(); server.sock.conn.Close() })
		if c.early {
			device.Write([]byte("ping"))
			until(t, func() bool { more, _ := hasUnreadData(server.sock.conn); return more }, "the packet has not arrived")
		}
		server.doubt, server.out.open = doubtLogin(&server, loginStart{time.Now().Add(-2 * slowLogin), 7}), true
		if c.lost {
			device.Close() // Its kernel refuses what follows, so nothing is acknowledged, as on a dead link.
		}
		server.sock.conn.Write([]byte("connack"))
		until(t, func() bool { return c.lost || isSendBufferEmpty(server.sock.conn) }, "CONNACK is not acknowledged")
		if c.early || c.answers {
			server.totals.bytesIn.Add(4)
		}
		server.doubt.connackAt = time.Now().Add(-c.life)
		rel := &logpb.Release{Will: true}
		if markIfUnconfirmed(&server, rel); (rel.UnconfirmedSince == nil) != c.confirmed {
			t.Errorf("%s: confirmed is not %v", name, c.confirmed)
		}
	}
}
