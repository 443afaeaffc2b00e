package listener

import (
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// backlogLength asks the kernel, which reports it in place of the selective acknowledgements of a listening socket.
func (h *harness) backlogLength(t *testing.T) (length uint32) {
	t.Helper()
	raw, err := rawSocket(h.ln)
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				length = info.Sacked
			}
		})
	}
	require.NoError(t, err)
	return length
}

func TestSlowBacklogIsShortUntilTheStormEnds(t *testing.T) {
	waited, closed := time.Duration(0), false
	h := open(t, Config{Kind: KindTCP}, func(_ *harness, d *Deps) {
		d.Admission = NewAdmission(AdmissionConfig{Inspect: func(net.Conn) (time.Duration, bool) { return waited, closed }})
	})
	full := h.backlogLength(t)
	// No client connects, so the accept loop leaves h.backlog to the test.
	duringStorm, afterStorm := time.Now().Add(time.Hour), time.Now().Add(-time.Hour)
	for _, step := range []struct {
		name           string
		heldAt         time.Time
		waited         time.Duration
		closed, served bool
		length         uint32
	}{
		{"a client that sent its messages and closed at once", duringStorm, 0, true, true, full},
		{"one that has waited long", duringStorm, time.Minute, false, true, min(shortBacklog, full)},
		{"one that has given up", duringStorm, time.Minute, true, false, min(shortBacklog, full)},
		{"one after the storm", afterStorm, 0, false, true, full},
	} {
		h.backlog.heldAt, waited, closed = step.heldAt, step.waited, step.closed
		if served := h.awaitCapacity(nil); served != step.served || h.backlogLength(t) != step.length {
			t.Errorf("%s: served: %v, with a backlog of %d; want %v and %d", step.name, served, h.backlogLength(t), step.served, step.length)
		}
	}
	if !h.noted(problems.WaitedForCluster, "") {
		t.Error("the wait was not reported")
	}
}
