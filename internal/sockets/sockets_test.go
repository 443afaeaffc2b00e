package sockets

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/test/support/memnet"
)

func TestContextSelectsTheStack(t *testing.T) {
	host := memnet.New(0, 0).NewHost("a")
	inMemory := WithStack(t.Context(), host)
	for name, c := range map[string]struct {
		ctx    context.Context
		kernel bool
	}{
		"default":  {t.Context(), true},
		"stack":    {context.WithoutCancel(inMemory), false},
		"restored": {WithStack(inMemory, nil), true},
	} {
		l, err := Listen(c.ctx, net.ListenConfig{}, "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		conn, err := Dial(c.ctx, "tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, kernel := conn.(*net.TCPConn); kernel != c.kernel {
			t.Errorf("%s: got a %T", name, conn)
		}
	}
}

func TestStackObservesTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(0, 0)
		l, err := network.NewHost("server").Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		network.Link("client", "server").SetCut(true)
		start := time.Now()
		_, err = DialWith(WithStack(t.Context(), network.NewHost("client")), net.Dialer{Timeout: time.Minute}, "tcp", l.Addr().String())
		if !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Minute {
			t.Errorf("after %v: %v", time.Since(start), err)
		}
	})
}
