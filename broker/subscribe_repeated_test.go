package broker

import (
	"fmt"
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestRepeatedSubscribeOfALargeSession(t *testing.T) {
	onVirtualTime(t, testRepeatedSubscribeOfALargeSession)
}
func testRepeatedSubscribeOfALargeSession(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	var tags []packets.Subscription
	for i := range maxBurstFilters + 1 {
		tags = append(tags, sub(fmt.Sprint("tag/", i), 1))
	}
	scada := connect(t, n, 5, "scada", persistent).subscribe(tags...)
	connect(t, n, 5, "source").publish("tag/1", "value", 1, true)
	scada.wantMessages("tag/1", "value")

	n.hold(func(it *logpb.Item) bool { return it.GetSubscribe() != nil })
	scada.subscribe(sub("tag/0", 1), sub("tag/2", 1))
	n.releaseHeld()

	scada.subscribe(sub("tag/1", 1)).wantMessages("tag/1", "value")
	scada.subscribe(sub("tag/0", 2))
	if qos := n.store.Session("scada").Subscriptions[0].Subscription.Qos; qos != 2 {
		t.Errorf("the changed subscription is stored with QoS %d", qos)
	}
}
