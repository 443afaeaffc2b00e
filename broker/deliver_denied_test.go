package broker

import (
	"fmt"
	"slices"
	"testing"
	"time"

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
