package loadgen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/internal/units"
)

// runConnects runs the Connects scenario: it opens and closes connections, Window at a time, and times them.
func (r *run) runConnects(ctx context.Context) error {
	c := &r.cfg
	if c.Resume { // obtain a TLS session to resume
		if _, err := r.connectOnce(ctx, "b"+r.name+"-first", false); err != nil {
			return err
		}
	}
	if c.Persistent {
		defer r.removeSessions(c.Clients, r.clientID)
		if err := r.createSessions(ctx); err != nil {
			return err
		}
	}
	before := r.sampleUsage()
	r.startClock()
	n := cmp.Or(c.Count, math.MaxInt32)
	var mu sync.Mutex
	var times, waits histogram
	var made, resumed atomic.Int64
	err := forEach(ctx, n, c.Window, func(ctx context.Context, i int) error {
		if c.Duration > 0 && r.now() >= int64(c.Duration) {
			return errTimeUp
		}
		first, from, tlsResumed := r.now(), int64(0), false
		err := r.retryConnect(ctx, func() (err error) {
			from = r.now()
			tlsResumed, err = r.connectOnce(ctx, r.clientID(i), c.Persistent)
			return err
		})
		if err != nil {
			return err
		}
		done := r.now()
		made.Add(1)
		if tlsResumed {
			resumed.Add(1)
		}
		mu.Lock()
		times.add(done - from)
		waits.add(done - first)
		mu.Unlock()
		return nil
	})
	if err != nil && !errors.Is(err, errTimeUp) {
		r.fail(err)
	}
	elapsed := time.Duration(r.now())
	after := r.sampleUsage()
	r.close()
	r.reportTotals(elapsed)
	r.report.setUsage(before, after, made.Load())
	r.report.Connections = &Connections{Made: made.Load(), Resumed: resumed.Load(), Refused: r.refusals.Load(),
		Rate: float64(made.Load()) / elapsed.Seconds(), Handshake: times.quantiles(), Waited: waits.quantiles()}
	if w := r.report.Connections.Waited; w != nil && r.report.Connections.Refused > 0 {
		r.report.Notes = append(r.report.Notes, fmt.Sprintf("%s attempts were refused and retried; time from the first attempt: p50 %.0f ms, p99 %.0f ms, max %.0f ms",
			units.Thousands(r.report.Connections.Refused), w.P50, w.P99, w.Max))
	}
	return r.checkResult(ctx)
}

// errTimeUp stops the Connects scenario when its Duration has passed. It does not fail the run.
var errTimeUp = errors.New("over")

// clientID returns the client ID for connection i of Connects. Persistent runs cycle through Clients IDs.
func (r *run) clientID(i int) string {
	if r.cfg.Persistent {
		i %= r.cfg.Clients
	}
	return fmt.Sprintf("b%s-c%d", r.name, i)
}

// connectOnce connects a client and disconnects it, and reports whether the TLS session was resumed. If
// persistent is set, the broker must already have the client's session; otherwise the session is discarded.
func (r *run) connectOnce(ctx context.Context, client string, persistent bool) (resumed bool, err error) {
	c := &r.cfg
	addr := c.SubAddrs[r.nextAddr.Add(1)%uint64(len(c.SubAddrs))]
	if c.HandshakeOnly {
		return handshakeAndClose(ctx, c, addr)
	}
	l, err := connect(ctx, c, addr, connectPacket(c, client, !persistent, persistent))
	if err != nil {
		return false, err
	}
	l.Write([]byte{packetDisconnect << 4, 0})
	if persistent && !l.sessionPresent {
		err = fmt.Errorf("the broker lost the session of %s", client)
	}
	return l.tlsResumed, errors.Join(err, l.Close())
}

// createSessions creates the persistent sessions that the Connects scenario then resumes.
func (r *run) createSessions(ctx context.Context) error {
	c := &r.cfg
	return forEach(ctx, c.Clients, maxDials, func(ctx context.Context, i int) error {
		l, err := connect(ctx, c, c.SubAddrs[i%len(c.SubAddrs)], connectPacket(c, r.clientID(i), false, true))
		if err != nil {
			return err
		}
		l.Write([]byte{packetDisconnect << 4, 0})
		return l.Close()
	})
}

// Memory counts as stable once it changes by at most the fraction maxStableChange in one memoryPollInterval.
const (
	maxStableChange    = 0.002
	memoryPollInterval = 500 * time.Millisecond
)

// runIdle runs the Idle scenario: it holds Clients connections and measures the broker's memory for each.
func (r *run) runIdle(ctx context.Context) error {
	c := &r.cfg
	before := r.sampleUsage()
	r.startClock()
	defer r.close()
	held := make([]*clientConn, c.Clients)
	defer func() {
		for _, l := range held {
			if l != nil {
				l.Close()
			}
		}
	}()
	err := forEach(ctx, c.Clients, c.Window, func(ctx context.Context, i int) error {
		id := fmt.Sprintf("b%s-i%d", r.name, i)
		return r.retryConnect(ctx, func() (err error) {
			held[i], err = connect(ctx, c, c.SubAddrs[i%len(c.SubAddrs)], connectPacket(c, id, !c.Persistent, c.Persistent))
			return err
		})
	})
	if err != nil {
		return err
	}
	made := time.Duration(r.now())
	after, err := r.waitForStableMemory(ctx)
	if err != nil {
		return err
	}
	var grown int64
	for i := range before {
		grown += after[i].Resident - before[i].Resident
	}
	r.reportTotals(made)
	r.report.setUsage(before, after, 0)
	r.report.Connections = &Connections{Made: int64(c.Clients), Refused: r.refusals.Load(), Bytes: float64(grown) / float64(c.Clients)}
	if len(c.PIDs) > 0 {
		r.report.AddFigure("memory", "KiB/connection", float64(grown)/float64(c.Clients)/1024)
	}
	return r.checkResult(ctx)
}

// waitForStableMemory polls the measured processes until their resident memory stops changing, for at most
// cfg.Wait, and returns the last sample.
func (r *run) waitForStableMemory(ctx context.Context) ([]process.Usage, error) {
	total := func(all []process.Usage) (n int64) {
		for _, u := range all {
			n += u.Resident
		}
		return n
	}
	last := r.sampleUsage()
	tick := time.Tick(memoryPollInterval)
	for end := time.Now().Add(r.cfg.Wait); time.Now().Before(end); {
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-tick:
		}
		was := total(last)
		last = r.sampleUsage()
		if change := total(last) - was; float64(max(change, -change)) <= maxStableChange*float64(was) {
			break
		}
	}
	return last, nil
}
