package broker

import (
	"net"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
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
