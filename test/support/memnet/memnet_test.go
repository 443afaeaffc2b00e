package memnet

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/nettest"
)

const address = "127.0.0.1:1883"

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// connect returns a host "server", and both ends of a connection to it from a host "client".
func connect(n *Network) (server *Host, near, far net.Conn) {
	server = n.NewHost("server")
	l := must(server.Listen(context.Background(), "tcp", ":1883"))
	near = must(n.NewHost("client").DialContext(context.Background(), "tcp", address))
	return server, near, must(l.Accept())
}

func TestConnConforms(t *testing.T) {
	nettest.TestConn(t, func() (near, far net.Conn, stop func(), err error) {
		_, near, far = connect(New(0, 0))
		return near, far, func() { near.Close(); far.Close() }, nil
	})
}

func TestLinkFaultsDelayData(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*Link)
		want  time.Duration
	}{
		"healthy": {func(*Link) {}, time.Millisecond},
		"latency": {func(l *Link) { l.SetLatency(time.Second, 0) }, time.Second},
		"thin":    {func(l *Link) { l.SetBandwidth(1 << 16) }, 16*time.Second + time.Millisecond},
		"cut":     {func(l *Link) { l.SetCut(true); time.AfterFunc(time.Hour, l.Heal) }, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := New(time.Millisecond, 0)
				_, near, far := connect(n)
				c.fault(n.Link("client", "server"))
				start := time.Now()
				must(near.Write(make([]byte, 1<<20)))
				near.Close()
				if got := len(must(io.ReadAll(far))); got != 1<<20 || time.Since(start) != c.want {
					t.Errorf("%d bytes arrived after %v, want all after %v", got, time.Since(start), c.want)
				}
			})
		})
	}
}

func TestWriterWaitsForTheReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, near, _ := connect(New(0, 0))
		_ = near.SetWriteDeadline(time.Now().Add(time.Minute))
		if n, err := near.Write(make([]byte, Window+1)); n != Window || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("wrote %d bytes: %v", n, err)
		}
	})
}

func TestHostFailures(t *testing.T) {
	for name, c := range map[string]struct {
		fail       func(*Host)
		read, dial error
	}{
		"kill":      {(*Host).Kill, io.EOF, syscall.ECONNREFUSED},
		"power off": {(*Host).PowerOff, os.ErrDeadlineExceeded, context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := New(time.Millisecond, 0)
				server, near, _ := connect(n)
				c.fail(server)
				_ = near.SetReadDeadline(time.Now().Add(time.Minute))
				if _, err := near.Read(make([]byte, 1)); !errors.Is(err, c.read) {
					t.Errorf("read: %v, want %v", err, c.read)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if _, err := n.NewHost("other").DialContext(ctx, "tcp", address); !errors.Is(err, c.dial) {
					t.Errorf("dial: %v, want %v", err, c.dial)
				}
				if _, err := server.Listen(ctx, "tcp", address); err == nil {
					t.Error("the failed host can still listen")
				}
				must(n.NewHost("server").Listen(ctx, "tcp", address))
				must(near.Write([]byte{1}))
				if _, err := near.Write([]byte{2}); !errors.Is(err, syscall.EPIPE) {
					t.Errorf("the restarted host knows the old connection: %v", err)
				}
			})
		})
	}
}

// A node that sees its clients' connections close would publish their wills.
func TestKilledHostSendsNothingMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(time.Millisecond, 0)
		server, client := n.NewHost("server"), n.NewHost("client")
		l := must(server.Listen(t.Context(), "tcp", address))
		var near, far []net.Conn
		for range 1000 {
			near, far = append(near, must(client.DialContext(t.Context(), "tcp", address))), append(far, must(l.Accept()))
		}
		for i, c := range far {
			go func() {
				_, _ = c.Read(make([]byte, 1)) // It returns when the host is killed.
				_, _ = far[(i+1)%len(far)].Write([]byte{1})
			}()
		}
		synctest.Wait()
		server.Kill()
		for _, c := range near {
			if got := must(io.ReadAll(c)); len(got) > 0 {
				t.Fatal("the host has sent a byte after it was killed")
			}
		}
	})
}
