package broker

import (
	"net/netip"
	"testing"

	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

func TestWhichTakeoversAreDuplicateIDs(t *testing.T) {
	for _, tt := range []struct {
		name      string
		addresses []string // used in turn
		silent    bool
		want      bool
	}{
		{"a device that sleeps without DISCONNECT", []string{"127.0.0.2:1", "127.0.0.2:2"}, true, false},
		{"a device that roams", []string{"127.0.0.2:1", "127.0.0.3:1", "127.0.0.4:1", "127.0.0.5:1"}, true, false},
		{"two active devices behind one address", []string{"127.0.0.2:1"}, false, true},
		{"two silent devices at two addresses", []string{"127.0.0.2:1", "127.0.0.3:1"}, true, true},
	} {
		runOnVirtualTime(t, tt.name, func(t *testing.T) {
			c := newCluster(t, 2, Config{})
			var previous *peer
			for i := range 8 {
				n := c.nodes[i%2]
				n.login.Store(&ConnInfo{Remote: netip.MustParseAddrPort(tt.addresses[i%len(tt.addresses)])})
				current := connect(t, n, 5, "meter")
				if previous != nil {
					previous.closed(codec.ReasonSessionTakenOver)
				}
				previous = current
				until(t, func() bool { return c.nodes[1-i%2].Holder("meter").Node == n.id }, "the other node has not applied the claim")
				if tt.silent {
					local := n.broker.findClient("meter")
					current.quiet() // The read loop has started, and will not update lastRead again.
					local.flow.lastRead.Add(-2 * int64(activeWithin))
				}
			}
			reported := 0
			for _, n := range c.nodes {
				reported += n.broker.deps.Problems.List("", problems.Query{Kind: problems.KindDuplicateID, Limit: 9}).Total
			}
			if (reported > 0) != tt.want {
				t.Errorf("%d problems, want some: %t", reported, tt.want)
			}
		})
	}
}
