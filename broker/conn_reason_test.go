package broker

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/memnet"
)

// lastDisconnect waits until the record of a device has a disconnect.
func lastDisconnect(t *testing.T, n *node, client string) (d fsm.Device) {
	t.Helper()
	until(t, func() bool {
		d, _, _ = n.store.Device(client)
		return d.GetDisconnectedAt() != 0
	}, "no disconnect was recorded")
	return d
}

func TestDisconnectReasons(t *testing.T) {
	for want, end := range map[fsm.DisconnectReason]func(*cluster, *peer){
		fsm.ReasonDisconnect:         func(_ *cluster, p *peer) { p.write([]byte{0xE0, 0}) },
		fsm.ReasonDisconnectWithWill: func(_ *cluster, p *peer) { p.write([]byte{0xE0, 1, 0x04}) },
		fsm.ReasonClosed:             func(_ *cluster, p *peer) { p.conn.Close() },
		fsm.ReasonReset:              func(_ *cluster, p *peer) { p.conn.(*memnet.Conn).Reset() },
		fsm.ReasonProtocolError:      func(_ *cluster, p *peer) { p.write([]byte{0xD0, 0}) },
		fsm.ReasonLimit:              func(_ *cluster, p *peer) { p.write([]byte{0x30, 0xFF, 0xFF, 0xFF, 0x7F}) },
		fsm.ReasonTakenOver:          func(c *cluster, p *peer) { connect(p.t, c.nodes[1], 5, "x") },
		fsm.ReasonKicked:             func(c *cluster, _ *peer) { c.nodes[0].broker.Kick("x", codec.ReasonAdministrativeAction) },
		fsm.ReasonSessionEnded: func(c *cluster, _ *peer) {
			c.nodes[1].Submit(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "x"}}}, ignore)
		},
		fsm.ReasonBanned: func(c *cluster, _ *peer) {
			// A detail that is not UTF-8 must not make the release impossible to encode.
			why := KickReason{Code: codec.ReasonNotAuthorized, Reason: fsm.ReasonBanned, Detail: "\xff" + strings.Repeat("ä", maxDetailBytes)}
			c.nodes[0].broker.KickFrom("x", netip.MustParseAddrPort("127.0.0.1:1"), why)
		},
		fsm.ReasonDrained: func(c *cluster, p *peer) {
			go func() { _ = c.nodes[0].broker.Drain(p.t.Context(), 0) }()
		},
		fsm.ReasonRebalanced: func(c *cluster, _ *peer) { c.nodes[0].broker.ShedClients(context.Background(), 1) },
		fsm.ReasonNodeUnavailable: func(c *cluster, _ *peer) {
			c.do(func() { c.nodes[0].broker.Apply(fsm.Event{Kind: fsm.EventRestored}) })
		},
	} {
		runOnVirtualTime(t, want.String(), func(t *testing.T) {
			c := newCluster(t, 2, Config{LogConnections: true})
			end(c, connect(t, c.nodes[0], 5, "x"))
			if got := fsm.DisconnectReason(lastDisconnect(t, c.nodes[1], "x").Reason); got != want {
				t.Errorf("the reason is %s", got)
			}
			until(t, func() bool { return strings.Contains(c.nodes[0].serverLog.String(), "reason="+want.String()) }, "the server log lacks the reason")
		})
	}
}

func TestKeepAliveTimeoutReportsTheLastPacket(t *testing.T) {
	onVirtualTime(t, testKeepAliveTimeoutReportsTheLastPacket)
}
func testKeepAliveTimeoutReportsTheLastPacket(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	connect(t, n, 4, "x", func(p *packets.Packet) { p.Connect.Keepalive = 1 })
	if d := lastDisconnect(t, n, "x"); fsm.DisconnectReason(d.Reason) != fsm.ReasonKeepAlive || d.QuietMs < 1500 {
		t.Errorf("the record is %v", d)
	}
	if log := n.serverLog.String(); strings.Contains(log, "connected") {
		t.Errorf("logged without LogConnections: %s", log)
	}
}

func TestStalledClientIsRecorded(t *testing.T) { onVirtualTime(t, testStalledClientIsRecorded) }
func testStalledClientIsRecorded(t *testing.T) {
	n := newCluster(t, 1, Config{StallTimeout: 300 * time.Millisecond, MaxQueuedBytes: 64 << 20}).nodes[0]
	stallClient(t, n)
	if got := fsm.DisconnectReason(lastDisconnect(t, n, "stall").Reason); got != fsm.ReasonStalled {
		t.Errorf("the reason is %s", got)
	}
}

func TestConnectionLogIsEscaped(t *testing.T) { onVirtualTime(t, testConnectionLogIsEscaped) }
func testConnectionLogIsEscaped(t *testing.T) {
	n := newCluster(t, 1, Config{LogConnections: true}).nodes[0]
	connect(t, n, 5, "a\" reason=kicked \u202e").conn.Close()
	until(t, func() bool { return strings.Contains(n.serverLog.String(), "client disconnected") }, "no disconnect was logged")
	if log := n.serverLog.String(); strings.Count(log, `client="a\" reason=kicked \u202e"`) != 2 {
		t.Errorf("the server log is %s", log)
	}
}
