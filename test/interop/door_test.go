//go:build linux

package interop

import (
	"io"
	"net"
	"sync"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// door is where a client connects, as a balancer would be: it leads to a node, to another
// one later, or nowhere.
type door struct {
	address string

	mu     sync.Mutex
	to     string // address; "" is nowhere
	conns  map[net.Conn]bool
	opened int
	wg     sync.WaitGroup
}

func newDoor(t *testing.T, to string) *door {
	t.Helper()
	l := setup.FreeListener(t)
	d := &door{address: l.Addr().String(), to: to, conns: map[net.Conn]bool{}}
	t.Cleanup(func() {
		l.Close()
		d.lead("")
		d.wg.Wait()
	})
	d.wg.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			d.wg.Go(func() { d.serve(client) })
		}
	})
	return d
}

// lead makes the door lead elsewhere. Who came through it before is cut off.
func (d *door) lead(to string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.to = to
	for c := range d.conns {
		c.Close()
	}
}

// count is how many connections a node got so far.
func (d *door) count() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.opened
}

func (d *door) serve(client net.Conn) {
	defer client.Close()
	d.mu.Lock()
	to := d.to
	d.mu.Unlock()
	if to == "" {
		return
	}
	node, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	defer node.Close()
	if !d.note(to, client, node) {
		return
	}
	d.wg.Go(func() {
		_, _ = io.Copy(node, client) // either end may close at any time
		node.Close()
	})
	_, _ = io.Copy(client, node)
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.conns, client)
	delete(d.conns, node)
}

// note notes a pair of connections, unless the door leads elsewhere by now.
func (d *door) note(to string, client, node net.Conn) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.to != to {
		return false
	}
	d.conns[client], d.conns[node] = true, true
	d.opened++
	return true
}
