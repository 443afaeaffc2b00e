package broker

import (
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"
)

// A node without a lease may have been given up, and its members' messages given to
// others: it sends none of a shared subscription until it knows.
func TestSharedWaitsForTheLease(t *testing.T) {
	for name, opts := range map[string][]option{"persistent": {persistent}, "clean": nil} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			c := newCluster(t, 2, Config{})
			n := c.nodes[0]
			s := connect(t, n, 5, "s", opts...).subscribe(sub("$share/g/a", 1), sub("b", 1))
			p := connect(t, c.nodes[1], 5, "p")
			n.unleased.Store(true)
			p.publish("a", "1", 1, false)
			p.publish("a", "2", 1, false)
			p.publish("b", "3", 1, false)
			s.quiet()
			n.unleased.Store(false)
			s.wantMessages("a", "1", "2")
			s.wantMessages("b", "3")
			s.quiet()
		})
	}
}

// What a member that is gone leaves may come while another one reads its queue, in a view
// from before.
func TestSharedMessagesComeWhileTheQueueIsRead(t *testing.T) {
	onVirtualTime(t, testSharedMessagesComeWhileTheQueueIsRead)
}
func testSharedMessagesComeWhileTheQueueIsRead(t *testing.T) {
	c := newCluster(t, 3, Config{})
	back, gone := c.nodes[0], c.nodes[1]
	s := connect(t, back, 5, "s", persistent).subscribe(sub("$share/g/a", 1))
	s.disconnect()
	until(t, func() bool { return back.store.Holder("s").Node == "" }, "a node still holds the session")
	other := connect(t, gone, 5, "other", persistent).subscribe(sub("$share/g/a", 1))
	p := connect(t, c.nodes[2], 5, "p")
	for _, m := range []string{"1", "2", "3"} {
		p.publish("a", m, 1, false)
	}
	other.skipTo(packets.Publish)
	crash := func() { c.crash(gone) }
	back.beforeViewClose.Store(&crash)
	s = connect(t, back, 5, "s", persistent)
	s.wantMessages("a", "1", "2", "3")
	p.publish("a", "4", 1, false)
	s.wantMessages("a", "4")
	s.quiet()
}
