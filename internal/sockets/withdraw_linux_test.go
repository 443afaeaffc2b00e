package sockets

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/require"
)

const patience = time.Minute

// link is a TCP connection on the loopback interface, with a Withdrawer at the writing end.
type link struct {
	Withdrawer
	t     *testing.T
	peer  net.Conn
	reset chan time.Time
}

func newLink(t *testing.T) *link {
	t.Parallel()
	listener, err := Listen(t.Context(), net.ListenConfig{}, "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	l := &link{t: t, reset: make(chan time.Time, 1)}
	l.OnReset = func() { l.reset <- time.Now() }
	l.Conn, err = Dial(t.Context(), "tcp", listener.Addr().String())
	require.NoError(t, err)
	l.peer, err = listener.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = l.Conn.Close(), l.peer.Close() })
	require.NoError(t, l.peer.SetReadDeadline(time.Now().Add(patience)))
	return l
}

// cut makes the peer's socket drop all packets, until repair is called.
func (l *link) cut() (repair func()) {
	var err error
	Control(l.peer, func(fd int) {
		dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
		err = unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll)
	})
	if errors.Is(err, unix.EPERM) {
		l.t.Skip("this kernel lets only root attach a filter to a TCP socket")
	}
	require.NoError(l.t, err)
	return func() {
		Control(l.peer, func(fd int) { require.NoError(l.t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0)) })
	}
}

func (l *link) send(text string, wait time.Duration) (deadline time.Time) {
	deadline = time.Now().Add(wait)
	l.Watch(len(text), deadline)
	_, err := io.WriteString(l.Conn, text)
	require.NoError(l.t, err)
	return deadline
}

// fill writes until the peer's window and the socket are full, and returns the number of bytes.
func (l *link) fill() (written int64) {
	for full := false; !full; {
		require.NoError(l.t, l.Conn.SetWriteDeadline(time.Now().Add(50*time.Millisecond)))
		n, err := l.Conn.Write(make([]byte, 1<<20))
		written += int64(n)
		full = err != nil && written > 0
	}
	require.NoError(l.t, l.Conn.SetWriteDeadline(time.Time{}))
	return written
}

func (l *link) awaitReset() (at time.Time) {
	select {
	case at = <-l.reset:
	case <-time.After(patience):
		l.t.Fatal("the connection was not reset")
	}
	return at
}

func (l *link) wantNothingArrives() {
	_, _ = l.peer.Write([]byte{0}) // The other end's kernel answers it at once.
	if n, err := l.peer.Read(make([]byte, 1)); n > 0 || err == nil || err == io.EOF {
		l.t.Errorf("the peer read %d bytes, %v; want a reset", n, err)
	}
}

func TestDataIsWithdrawnFromADeadLink(t *testing.T) {
	for name, wait := range map[string]time.Duration{"at its deadline": 500 * time.Millisecond, "before any retransmission": 0} {
		t.Run(name, func(t *testing.T) {
			l := newLink(t)
			repair := l.cut()
			deadline := l.send("open", wait)
			if at := l.awaitReset(); at.Before(deadline) {
				t.Errorf("the reset came %v before the deadline", deadline.Sub(at))
			}
			poll.Until(patience, time.Millisecond, func() bool { _, open := sendStateOf(l.Conn); return !open })
			repair()
			l.wantNothingArrives()
		})
	}
}

func TestCloseWithdrawsDataBeforeItsDeadline(t *testing.T) {
	l := newLink(t)
	repair := l.cut()
	l.send("open", time.Hour)
	require.NoError(t, l.Conn.Close())
	repair()
	l.wantNothingArrives()
}

func TestDeliveredDataResetsNothing(t *testing.T) {
	l := newLink(t)
	l.send("open", 0)
	poll.Until(patience, time.Millisecond, func() bool { l.mu.Lock(); defer l.mu.Unlock(); return l.pending == nil })
	require.NoError(t, l.Conn.Close())
	if got, err := io.ReadAll(l.peer); string(got) != "open" || err != nil || len(l.reset) > 0 {
		t.Errorf("the peer read %q, %v, with %d resets", got, err, len(l.reset))
	}
}

func TestSlowPeer(t *testing.T) {
	for name, unsent := range map[string]bool{"stays connected": false, "is reset if unsent data counts": true} {
		t.Run(name, func(t *testing.T) {
			l := newLink(t)
			l.Unsent = unsent
			l.Watch(1<<30, time.Now().Add(100*time.Millisecond))
			if HasUnsent(l.Conn) {
				t.Error("an idle socket has unsent data")
			}
			if unsent {
				go func() { _, _ = io.CopyN(l.Conn, zeros{}, 1<<30) }() // The reset ends it.
				l.awaitReset()
				return
			}
			written := l.fill()
			time.Sleep(100*time.Millisecond + 2*withdrawInterval) // The deadline passes.
			if !HasUnsent(l.Conn) {
				t.Error("a full socket has no unsent data")
			}
			_, err := io.CopyN(io.Discard, l.peer, written)
			if err != nil || len(l.reset) > 0 {
				t.Errorf("%v, with %d resets", err, len(l.reset))
			}
		})
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { return len(b), nil }

func TestBytesWrittenIncludeUnacknowledgedOnes(t *testing.T) {
	l := newLink(t)
	before, _ := sendStateOf(l.Conn)
	written := l.fill()
	want := before.written + uint64(written)
	if s, known := sendStateOf(l.Conn); !known || s.written != want || s.acked >= want {
		t.Errorf("the state is %+v (known: %v), want %d written", s, known, want)
	}
	_, err := io.CopyN(io.Discard, l.peer, written)
	require.NoError(t, err)
	if !poll.Until(patience, time.Millisecond, func() bool { s, _ := sendStateOf(l.Conn); return s.acked == want && s.sent == want }) {
		t.Error("the bytes sent and acknowledged differ from those that the peer has read")
	}
}
