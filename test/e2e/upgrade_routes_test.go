//go:build linux

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// A node of 0.5.0 ignores the records in which newer nodes gossip their filters. Subscriptions work between both versions,
// and across a broken link they work by the digest.
func TestSubscriptionsBesideAnOlderNode(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Program: buildOf(t, fifthRelease), Proxy: true})
	for _, n := range c.Nodes[:2] {
		n.Stop()
		n.Program = ""
		n.Restart()
		c.WaitWhole()
	}
	publishers := map[*harness.Node]*harness.Client{}
	for _, n := range c.Nodes {
		publishers[n] = n.Connect(harness.Clean("publisher-" + n.ID))
		harness.Await(t, harness.Patience, func() bool { return n.Metric("mqcluster_forward_connected_peers") == 2 },
			func() string { return n.ID + " lacks a stream" })
	}
	subscribe := func(n *harness.Node, topic, filter string) *harness.Client {
		s := n.Connect(harness.Clean(topic))
		s.Sub(rawmqtt.Sub(filter, 0))
		return s
	}
	for _, n := range c.Nodes {
		for i, prefix := range []string{"", "$share/pool/"} {
			topic := fmt.Sprint("to-", n.ID, "-", i)
			s := subscribe(n, topic, prefix+topic)
			for _, p := range publishers {
				p.Pub(topic, 0, false, "after SUBACK")
			}
			s.Messages(len(publishers), harness.Patience)
		}
	}

	a, b := c.Followers()[0], c.Followers()[1]
	c.Links.Cut(a, b)
	for from, to := range map[*harness.Node]*harness.Node{a: b, b: a} {
		topic := "across-to-" + to.ID
		s := subscribe(to, topic, topic)
		harness.Await(t, harness.Patience, func() bool {
			publishers[from].Pub(topic, 0, false, "during the break")
			p, err := s.Read(100 * time.Millisecond)
			return err == nil && p.Type == rawmqtt.PUBLISH
		}, func() string { return "no message reaches " + to.ID })
	}
	for _, n := range c.Nodes[:2] {
		if malformed := n.Metric("mqcluster_gossip_malformed_records_total"); malformed > 0 {
			t.Errorf("%s has dropped %v records", n.ID, malformed)
		}
	}
}
