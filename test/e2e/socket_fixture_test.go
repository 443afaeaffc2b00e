//go:build linux

package e2e

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// If this lookup found nothing, the proxy would cut no link.
func TestSocketInode(t *testing.T) {
	l := setup.FreeListener(t)
	defer l.Close()
	conn, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	setup.Must(t, err)
	defer conn.Close()
	file, err := conn.File()
	setup.Must(t, err)
	defer file.Close()
	var stat unix.Stat_t
	setup.Must(t, unix.Fstat(int(file.Fd()), &stat))
	if got, err := harness.SocketInode(conn.LocalAddr().(*net.TCPAddr), l.Addr().(*net.TCPAddr)); uint64(got) != stat.Ino {
		t.Errorf("got inode %d (%v), want %d", got, err, stat.Ino)
	}
}
