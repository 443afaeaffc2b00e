package quiet

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestTicksFallTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		midnight := time.Now()
		time.Sleep(30 * time.Millisecond) // of synctest
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		var got []int64
		for now := range Ticks(ctx, 100*time.Millisecond) {
			got = append(got, now.Sub(midnight).Milliseconds())
		}
		if !slices.Equal(got, []int64{100, 200, 300}) {
			t.Errorf("ticks at %v ms", got)
		}
	})
}

func pair(t *testing.T) (here, there *Socket) {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialed, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := l.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = dialed.Close(), accepted.Close() })
	return NewSocket(dialed), NewSocket(accepted)
}

// A write that the socket has no room for says how far it came, and exactly that arrives.
func TestFullSocket(t *testing.T) {
	here, there := pair(t)
	var sent []byte
	err := here.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
	for i := 0; err == nil; i++ {
		piece := bytes.Repeat([]byte{byte(i), 1, 2}, 3333)
		var n int
		n, err = here.Write(piece)
		sent = append(sent, piece[:n]...)
	}
	if e, ok := errors.AsType[*net.OpError](err); !ok || e.Op != "write" || !e.Timeout() {
		t.Errorf("the last write: %v", err)
	}
	_ = here.Close()
	if got, err := io.ReadAll(there); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("%d of %d bytes came, or others: %v", len(got), len(sent), err)
	}
}

func TestReadsEndAsThoseOfNet(t *testing.T) {
	for want, end := range map[error]func(here, there *Socket) error{
		io.EOF:                 func(_, there *Socket) error { return there.Close() },
		syscall.ECONNRESET:     func(_, there *Socket) error { return errors.Join(there.SetLinger(0), there.Close()) },
		net.ErrClosed:          func(here, _ *Socket) error { return here.Close() },
		os.ErrDeadlineExceeded: func(here, _ *Socket) error { return here.SetReadDeadline(time.Now().Add(time.Millisecond)) },
	} {
		here, there := pair(t)
		if err := end(here, there); err != nil {
			t.Fatal(err)
		}
		if n, err := here.Read(make([]byte, 8)); n != 0 || !errors.Is(err, want) {
			t.Errorf("%d bytes, %v; want %v", n, err, want)
		}
	}
}
