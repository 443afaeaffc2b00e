package listener

import (
	"context"
	"log/slog"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestRefusalNamesTheLimit(t *testing.T) {
	for reason, byFiles := range map[string]bool{problems.OpenFiles: true, "listener_node_max_connections": false} {
		a := NewAdmission(AdmissionConfig{MaxConnections: 1, LimitedByFiles: func() bool { return byFiles }})
		h := open(t, Config{Kind: KindTCP}, sharing(a))
		echo(t, h.dial(t), "x")
		h.dialRefused(t)
		if !h.noted(reason, "127.0.0.1") || h.refused(reasonNodeMax) != 1 {
			t.Errorf("%s is not reported, or not counted as %s", reason, reasonNodeMax)
		}
	}
}

func TestFailedAcceptIsAProblem(t *testing.T) {
	for errno, reason := range map[syscall.Errno]string{
		syscall.EMFILE: problems.OpenFiles, syscall.ENFILE: problems.SystemFiles, syscall.ENOBUFS: "",
	} {
		synctest.Test(t, func(t *testing.T) {
			log := slog.New(slog.DiscardHandler)
			l := &Listener{deps: Deps{Logger: log, Problems: problems.New(log)}}
			service := Service{Serve: func(context.Context, net.Conn, Info) func() { return nil }}
			require.NoError(t, l.Configure(Config{Name: "test", Address: ":0", Kind: KindTCP, HandshakeTimeout: time.Second}, service))
			l.accept = func() (net.Conn, error) {
				return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", errno)}
			}
			l.start(t.Context())
			synctest.Wait()
			l.stopAccept()
			l.acceptor.Wait()
			got := ""
			for e := range l.deps.Problems.Entries {
				got += e.Reason
			}
			if got != reason {
				t.Errorf("%v is reported as %q, want %q", errno, got, reason)
			}
		})
	}
}
