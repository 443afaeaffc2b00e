// Package inprocess runs whole mqcluster nodes inside a test, on virtual time (testing/synctest) and on a network
// in memory (test/support/memnet). Commands are function calls. The files are real.
//
// Virtual time advances only when every goroutine of the test is blocked on something that the test contains.
// So a busy machine cannot make a timeout expire, and waiting costs only the nodes' periodic work. It also means
// that a test here cannot use a real socket or another program, and that code must not wait for the clock or the
// network while it holds a sync.Mutex that another goroutine wants.
package inprocess

import (
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/internal/floating"
	"github.com/mqcluster/mqcluster/test/support/memnet"
	"github.com/mqcluster/mqcluster/test/support/virtualtime"
)

const (
	// A healthy link and a healthy disk take this long, so that virtual time advances under any load.
	linkLatency = 100 * time.Microsecond
	diskLatency = 200 * time.Microsecond
	// socketBuffers is more than the batches that a node has in flight to its leader, which it writes under a mutex.
	socketBuffers = 16 << 20
	// ClientHost is the host of the test's own clients, servers and commands.
	ClientHost = "client"
	// firstPort is above the ports of setup.FreeAddress, so a dial that misses the memory network reaches nobody.
	firstPort = 32100
)

// Bubble is the network, the clock and the disks of one test.
type Bubble struct {
	// Network connects the nodes, each on a host with its name, and ClientHost.
	Network *memnet.Network

	outer     *testing.T // the test outside the bubble, which can have subtests
	inner     *testing.T
	client    *memnet.Host
	endpoints atomic.Pointer[func(node string) floating.Report]
	lastPort  atomic.Int32
	disks     sync.Map      // by node
	clocks    sync.Map      // likewise
	waiting   chan struct{} // holds a value during synctest.Wait, which only one goroutine may call
}

// bubbles holds the running Bubbles by the names of their tests.
var bubbles sync.Map

// Of returns the Bubble that t runs in, or nil if t runs on the real clock.
func Of(t testing.TB) *Bubble {
	for name := t.Name(); name != "."; name = path.Dir(name) {
		if b, ok := bubbles.Load(name); ok {
			return b.(*Bubble)
		}
	}
	return nil
}

// Test runs f in a new Bubble, in parallel with other tests. The virtual clock starts near the real time, because
// the nodes compare it with the modification times of files, and at a whole minute, so that their periodic work has
// the same phase in every run. The test fails if a goroutine outlives it.
func Test(t *testing.T, f func(*testing.T)) {
	t.Parallel() // So the test must not call it too.
	defer bubbles.Delete(t.Name())
	virtualtime.Test(t, time.Now().Truncate(time.Minute).Add(time.Minute), func(inner *testing.T) {
		bubbles.Store(t.Name(), newBubble(t, inner))
		f(inner)
	})
}

// newBubble returns a Bubble that ends with t.
func newBubble(outer, t *testing.T) *Bubble {
	b := &Bubble{Network: memnet.New(linkLatency, 0), outer: outer, inner: t, waiting: make(chan struct{}, 1)}
	b.Network.SetWindow(socketBuffers)
	b.client = b.Network.NewHost(ClientHost)
	t.Cleanup(func() {
		for _, conn := range b.Network.Conns(ClientHost, "") {
			conn.Close()
		}
		b.client.Kill()
		b.Network.Heal()
		time.Sleep(time.Hour) // The clock stops when the test returns, so let all timeouts expire first.
	})
	return b
}

// hasPassed reports whether the test function has returned without a failure, so that only its cleanups remain.
func (b *Bubble) hasPassed() bool { return b.inner.Context().Err() != nil && !b.inner.Failed() }

// Run is t.Run, also in a Bubble, where t.Run is not allowed. There f must not call t.Parallel.
func Run(t *testing.T, name string, f func(*testing.T)) bool {
	t.Helper()
	b := Of(t)
	if b == nil || t.Name() != b.outer.Name() {
		return t.Run(name, f)
	}
	passed := b.outer.Run(name, f) // The subtest's goroutine inherits the bubble.
	if !passed {
		t.Fail()
	}
	return passed
}

// Wait blocks until all other goroutines of the test are blocked. No virtual time passes.
func (b *Bubble) Wait() {
	b.waiting <- struct{}{}
	defer func() { <-b.waiting }()
	synctest.Wait()
}

// StepClock moves the wall clock from which a node takes its part in the cluster's time. It outlasts restarts of the node.
func (b *Bubble) StepClock(node string, by time.Duration) { b.clockOffset(node).Add(int64(by)) }

func (b *Bubble) clockOffset(node string) *atomic.Int64 {
	offset, _ := b.clocks.LoadOrStore(node, new(atomic.Int64))
	return offset.(*atomic.Int64)
}
