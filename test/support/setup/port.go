//go:build linux

package setup

import (
	"fmt"
	"math/rand/v2"
	"net"
	"syscall"
	"testing"
)

// FreeAddress returns an address of 127.0.0.1 that nobody listens at, and that is
// the test's until it ends: tests run beside each other, and the port of a node
// that has not started yet, or was killed, is free. An abstract Unix socket of the
// port's name says so to other processes too. The port is below those that the
// kernel gives to outgoing connections.
func FreeAddress(t testing.TB) string {
	t.Helper()
	// A process that is started meanwhile would hold the listener for a moment, and seem to be the test's server.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	l := FreeListener(t)
	defer l.Close()
	return l.Addr().String()
}

// FreeListener is FreeAddress for a test that listens itself: closing a listener and
// opening another one at once fails where a process is being started meanwhile, which
// holds the first until it has become another program.
func FreeListener(t testing.TB) net.Listener {
	t.Helper()
	for range 1000 {
		port := 10000 + rand.IntN(22000)
		taken, err := net.Listen("unix", fmt.Sprintf("@mqcluster-test-port-%d", port))
		if err != nil {
			continue
		}
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			taken.Close()
			continue
		}
		t.Cleanup(func() { taken.Close() })
		return l
	}
	t.Fatal("no port is free")
	return nil
}
