package broker

import (
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// A client was told what it may send when it came, and that holds for as long as it stays.
func TestConfigureLeavesConnectedClientsAlone(t *testing.T) {
	onVirtualTime(t, testConfigureLeavesConnectedClientsAlone)
}
func testConfigureLeavesConnectedClientsAlone(t *testing.T) {
	n := newCluster(t, 1, Config{MaxPacketSize: 1000, ServerReference: "before"}).nodes[0]
	old := connect(t, n, 5, "old")
	cfg := withDefaults(Config{MaxPacketSize: 100, ServerReference: "after"})
	require.NoError(t, n.broker.Configure(cfg))
	if got := connect(t, n, 5, "new").connack.Properties.MaximumPacketSize; got != 100 {
		t.Errorf("a new client may send packets of %d bytes", got)
	}
	old.subscribe(sub("#", 0))
	old.publish("t", string(make([]byte, 500)), 0, false)
	old.wantMessages("t", string(make([]byte, 500)))
	// What is said at the end is of the end.
	require.NoError(t, n.broker.Drain(t.Context(), 0))
	if d := old.expect(packets.Disconnect); d.Properties.ServerReference != "after" {
		t.Errorf("the client is sent to %q", d.Properties.ServerReference)
	}
	cfg.MaxPacketSize = 1
	if err := n.broker.Configure(cfg); err == nil || n.broker.Config().MaxPacketSize != 100 {
		t.Errorf("a configuration that is not valid: %v", err)
	}
}

// The clients of a listener that goes are sent away, and nobody else is.
func TestDrainAt(t *testing.T) { onVirtualTime(t, testDrainAt) }
func testDrainAt(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	first := n.ln
	defer first.Close()
	goes := connect(t, n, 5, "goes")
	n.listen()
	stays := connect(t, n, 5, "stays")
	at := first.Addr().String()
	if got := n.broker.ListenerClientCount(at); got != 1 {
		t.Errorf("%d clients", got)
	}
	require.NoError(t, n.broker.DrainListener(t.Context(), at))
	if d := goes.expect(packets.Disconnect); d.ReasonCode != codec.ReasonServerShuttingDown {
		t.Errorf("DISCONNECT 0x%02X", d.ReasonCode)
	}
	stays.subscribe(sub("#", 0))
	stays.publish("t", "m", 0, false)
	stays.wantMessages("t", "m")
	connect(t, n, 5, "goes") // by the other listener
}
