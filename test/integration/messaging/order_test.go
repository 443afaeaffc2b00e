//go:build linux

package messaging

import (
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestOrderAcrossQoS: a persistent session that subscribes with QoS 2 receives
// messages of QoS 1 and 2 in the order of the log, which one with QoS 1 shows.
func TestOrderAcrossQoS(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		subs := map[byte]*harness.Client{}
		for _, qos := range []byte{1, 2} {
			subs[qos] = c.Nodes[qos].Connect(harness.Persistent(fmt.Sprint("sub", qos), 3600))
			subs[qos].Sub(rawmqtt.Sub("o", qos))
		}
		const each = 300
		for k, n := range c.Nodes {
			pub := n.Connect(harness.Clean(fmt.Sprint("pub", k)))
			for i := range each {
				p := rawmqtt.Publish{Topic: "o", QoS: byte(1 + i%2), ID: uint16(i + 1), Payload: fmt.Append(nil, k, "-", i)}
				setup.Must(t, pub.Publish(p))
			}
		}
		read := func(s *harness.Client) (got []string) {
			for len(got) < each*len(c.Nodes) {
				p, err := s.Read(harness.Patience)
				if err != nil {
					t.Fatalf("after %d messages: %v", len(got), err)
				}
				if p.Type == rawmqtt.PUBLISH {
					got = append(got, string(p.Payload))
				}
				setup.Must(t, s.Ack(p))
			}
			return got
		}
		want, got := read(subs[1]), read(subs[2])
		for i := range want {
			if got[i] != want[i] {
				t.Fatalf("message %d was %s with QoS 2, %s with QoS 1", i, got[i], want[i])
			}
		}
	})
}
