//go:build linux

package messaging

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestSendOrder: in 1,000 rounds, one client's messages and its will reach subscribers on every
// node in the order in which they were sent.
func TestSendOrder(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		var subs []*harness.Client
		for i, o := range []rawmqtt.Connect{harness.Clean("host-0"), harness.Persistent("host-1", 60), harness.Clean("host-2")} {
			o.Properties = append(o.Properties, rawmqtt.Int(rawmqtt.ReceiveMaximum, []uint32{2, 20, 1000}[i]))
			o.KeepAlive = 0 // the QoS 0 subscriber sends nothing, however long the rounds take
			s := c.Nodes[i].Connect(o)
			s.Sub(rawmqtt.Sub("o/#", []byte{1, 2, 0}[i]))
			subs = append(subs, s)
		}
		for round := range 1000 {
			want := harness.OrderRound(t, c.Nodes[round%3].Connect, round, 2)
			for _, s := range subs {
				harness.WantInOrder(t, s, want)
			}
		}
	})
}
