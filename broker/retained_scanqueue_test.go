package broker

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"
)

// A look that took long only because the node stood still costs its client about that time,
// however many others are being fed. What was published meanwhile waits behind it.
func TestHeldUpLook(t *testing.T) { onVirtualTime(t, testHeldUpLook) }
func testHeldUpLook(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	p := keepTopics(t, n, 1, 1)
	n.broker.retainedReaders.Add(100_000)
	stand := func() { time.Sleep(20 * slowScanTime) } // as a busy machine does
	n.afterRetainedRead.Store(&stand)
	s := connect(t, n, 5, "s").subscribe(sub("live/+", 1), sub("other/+", 1))
	p.publish("live/1", "new", 1, false)
	s.wantMessages("live/1", "new")
}

// The turn stays with the client that has it, and then goes to the one that is due first.
func TestLooksInOrder(t *testing.T) {
	var l scanQueue
	turn := new(sync.Cond)
	names := map[*sync.Cond]string{turn: "first"}
	l.join(turn, 9)
	gone := new(sync.Cond)
	l.join(gone, 2)
	for _, due := range []time.Duration{5, 1, 3} {
		c := new(sync.Cond)
		names[c] = fmt.Sprint(int(due))
		l.join(c, due)
	}
	if next := l.leave(gone); next != nil {
		t.Errorf("%s got the turn from one who did not have it", names[next])
	}
	var order []string
	for ; turn != nil; turn = l.leave(turn) {
		if !l.isFirst(turn) {
			t.Errorf("%s does not have the turn", names[turn])
		}
		order = append(order, names[turn])
	}
	if want := []string{"first", "1", "3", "5"}; !slices.Equal(order, want) {
		t.Errorf("turns went to %v, want %v", order, want)
	}
}

// After a long look a client waits for the one that is under way. Others do not, and who
// unsubscribes or leaves gives up its place.
func TestLongLooksTakeTurns(t *testing.T) { onVirtualTime(t, testLongLooksTakeTurns) }
func testLongLooksTakeTurns(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	keepTopics(t, n, 1, 1)
	inLine := func(want int) {
		t.Helper()
		until(t, func() bool { return n.broker.longScans.len() == want }, fmt.Sprint("the line does not come to ", want))
	}
	long := func() { time.Sleep(2 * slowScanTime) } // so that the next look needs a turn
	subscriber := func(id string, second *func()) *peer {
		first := func() { long(); n.afterRetainedRead.Store(second) }
		n.afterRetainedRead.Store(&first)
		s := connect(t, n, 5, id).subscribe(sub("none/+", 1), sub("r/+", 1))
		return s
	}
	began, end := make(chan struct{}), make(chan struct{})
	hold := func() {
		close(began)
		select {
		case <-end:
		case <-t.Context().Done():
		}
	}
	holder := subscriber("holder", &hold)
	<-began
	waits := subscriber("waits", nil)
	inLine(2)
	unsubscribes := subscriber("unsubscribes", nil)
	inLine(3)
	leaves := subscriber("leaves", nil)
	inLine(4)
	unsubscribes.unsubscribe("r/+")
	leaves.disconnect()
	inLine(2)

	other := connect(t, n, 5, "other").subscribe(sub("r/+", 1))
	other.wantMessages("r/0000", "0")
	waits.quiet()
	close(end)
	holder.wantMessages("r/0000", "0")
	waits.wantMessages("r/0000", "0")
	inLine(0)
	unsubscribes.quiet()
}
