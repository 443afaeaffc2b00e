package broker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// wantProblems expects exactly these problems, each as its reason, count and detail, in alphabetical order.
func (n *node) wantProblems(want ...string) {
	n.c.t.Helper()
	time.Sleep(2 * sweepInterval) // The sweeper reports them, in virtual time.
	var got []string
	for _, p := range n.broker.deps.Problems.List("", problems.Query{Limit: 9}).Items {
		got = append(got, fmt.Sprintf("%s %d %s", p.Reason, p.Count, p.Detail))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		n.c.t.Errorf("got the problems %q, want %q", got, want)
	}
}

// The node knows no former permissions, as after a change of a user's roles.
func TestEveryDeniedQueuedMessageIsReported(t *testing.T) {
	for qos := byte(1); qos <= 2; qos++ {
		runOnVirtualTime(t, fmt.Sprint(qos), func(t *testing.T) {
			n := newCluster(t, 1, Config{}).nodes[0]
			p, s := connect(t, n, 5, "p"), connect(t, n, 5, "s", persistent).subscribe(sub("site/#", qos))
			s.cut(n, "s")
			for _, topic := range []string{"site/power", "site/temp", "site/power"} {
				p.publish(topic, topic, qos, false)
			}
			n.c.denyReading("power")
			connect(t, n, 5, "s", persistent).wantOnly("site/temp")
			n.wantProblems("queue_unreadable 2 topic site/power")
		})
	}
}

// An imported queue has an internal subscription, which looks like a shared one and which no rule allows.
func TestDeniedImportedMessageIsReported(t *testing.T) {
	for _, wasSent := range []bool{false, true} {
		for qos := uint32(1); qos <= 2; qos++ {
			runOnVirtualTime(t, fmt.Sprint(wasSent, qos), func(t *testing.T) {
				n := newCluster(t, 1, Config{}).nodes[0]
				n.Submit(&logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: &logpb.SessionPut{
					Client: "s", Expiry: 3600, Remaining: 3600, Protocol: 5,
					Subscriptions: []*logpb.Subscription{{Filter: "readings/#", Qos: qos}},
					Deposits:      []*logpb.Deposit{{Topic: "readings/1", Qos: qos}},
				}}}, ignore)
				if wasSent {
					s := connect(t, n, 5, "s", persistent)
					s.expect(packets.Publish)
					s.cut(n, "s")
				}
				n.c.denyReading("")
				connect(t, n, 5, "s", persistent).wantOnly()
				n.wantProblems("queue_denied 1 topic readings/1", "subscribe_denied 1 filter readings/#")
			})
		}
	}
}
