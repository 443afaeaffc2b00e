package broker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestPrefetchFollowsTheSpeedOfJobs(t *testing.T) {
	t.Parallel()
	for jobTime, want := range map[time.Duration][2]int{
		time.Microsecond: {maxPrefetch, maxPrefetch}, time.Millisecond: {35, 40}, 30 * time.Millisecond: {1, 1}, time.Second: {0, 0},
	} {
		var p prefetcher
		now := time.Duration(0)
		for i := range session.Pos(5000) {
			now += time.Minute // Idle time does not count.
			p.begin(i+1, now)
			now += jobTime
			p.finish(i+1, now)
		}
		if got := p.wanted(); got < want[0] || got > want[1] {
			t.Errorf("for jobs of %v it prefetches %d, want %v", jobTime, got, want)
		}
	}
}

// fastWorker returns a worker with a window of one that has done 50 of 200 jobs at once, and has been sent the next.
func fastWorker(t *testing.T, n *node) (worker *peer, next *packets.Packet) {
	t.Helper()
	worker = connect(t, n, 5, "fast", persistent, func(p *packets.Packet) { p.Properties.ReceiveMaximum = 1 }).subscribe(sub("$share/g/jobs", 1))
	connect(t, n, 5, "source").publishNumbers("jobs", 0, 200)
	for range 50 {
		worker.message()
	}
	return worker, worker.expect(packets.Publish)
}

func heldBy(t *testing.T, n *node, client string) int {
	t.Helper()
	g, err := n.store.ShareGroup("$share/g/jobs")
	require.NoError(t, err)
	return g.Members[slices.IndexFunc(g.Members, func(m fsm.ShareMember) bool { return m.Client == client })].Held
}

func TestPrefetchedJobsAreReturnedInOrder(t *testing.T) {
	onVirtualTime(t, testPrefetchedJobsAreReturnedInOrder)
}
func testPrefetchedJobsAreReturnedInOrder(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	worker, next := fastWorker(t, n)
	if held := heldBy(t, n, "fast"); held < 2 {
		t.Fatalf("a fast worker holds %d jobs", held)
	}
	time.Sleep(2*maxPrefetchWait + time.Millisecond)
	if held := heldBy(t, n, "fast"); held != 1 {
		t.Fatalf("a worker that hangs holds %d jobs", held)
	}
	worker.acknowledge(next)
	for i := 51; i < 200; i++ {
		worker.wantMessages("jobs", fmt.Sprint(i))
	}
	worker.quiet()
}

func TestLeavingWorkerReturnsItsPrefetch(t *testing.T) {
	onVirtualTime(t, testLeavingWorkerReturnsItsPrefetch)
}
func testLeavingWorkerReturnsItsPrefetch(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	connect(t, n, 5, "other", persistent).subscribe(sub("$share/g/jobs", 1)).disconnect()
	worker, next := fastWorker(t, n)
	worker.unsubscribe("$share/g/jobs")
	worker.acknowledge(next)
	worker.quiet()
	other := connect(t, n, 5, "other", persistent)
	for i := 51; i < 200; i++ {
		other.wantMessages("jobs", fmt.Sprint(i))
	}
}
