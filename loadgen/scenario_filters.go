package loadgen

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

const (
	// filtersPerPacket is the maximum number of filters in one SUBSCRIBE.
	filtersPerPacket = 100
	// maxProbes is the maximum number of filters that each publisher address sends a test message (probe) to.
	maxProbes = 1000
	// Missing probes are published again when none has arrived for a delay that backs off between these two.
	minProbeDelay = 20 * time.Millisecond
	maxProbeDelay = time.Second
)

// runFilters runs the Filters scenario: it subscribes to Count distinct filters over Clients connections, and
// measures how soon a test message (probe) from each publisher address reaches them. Probes are published
// after the last SUBACK, so one that does not arrive on its first attempt counts as lost.
func (r *run) runFilters(ctx context.Context) error {
	f := &filterRun{run: r, probes: min(r.cfg.Count, maxProbes)}
	defer r.close()
	defer f.close()
	if err := f.open(ctx); err != nil {
		return err
	}
	before := r.sampleUsage()
	r.startClock()
	if err := f.subscribe(ctx); err != nil {
		return err
	}
	acked := time.Duration(r.now())
	now := r.sampleUsage()
	r.addPhase("subscribe", int64(r.cfg.Count), acked, cpuMicrosPer(before, now, int64(r.cfg.Count)))
	f.probeFilters(ctx)
	r.report.AddFigure("spread", "s", time.Duration(r.lastArrival.Load()).Seconds())
	r.report.AddFigure("after the last SUBACK", "s", (time.Duration(r.lastArrival.Load()) - acked).Seconds())
	after, err := r.waitForStableMemory(ctx)
	if err != nil {
		return err
	}
	f.reportMemory(before, after)
	if r.cfg.AfterFill != nil {
		if err := r.cfg.AfterFill(ctx); err != nil {
			return fmt.Errorf("while the filters are subscribed: %w", err)
		}
	}
	r.report.setUsage(before, after, 0)
	r.reportTotals(time.Duration(r.lastArrival.Load()))
	f.reportProbes()
	return r.checkResult(ctx)
}

// filterRun is the state of the Filters scenario, which checks with test messages (probes) that filters work.
type filterRun struct {
	run       *run
	subs      []*clientConn
	probers   []*clientConn
	probes    int // number of filters that each prober publishes to
	subacks   atomic.Int64
	gotSuback chan struct{} // signalled when a SUBACK arrives
	// mu guards firstSeen and seen, which record by prober and probe whether the first or any attempt arrived.
	mu              sync.Mutex
	firstSeen, seen []bool
	missing         atomic.Int64
	readers         sync.WaitGroup
}

// open connects the subscribers, and one probing publisher to each publisher address.
func (f *filterRun) open(ctx context.Context) error {
	c := &f.run.cfg
	f.subs, f.probers = make([]*clientConn, c.Clients), make([]*clientConn, len(c.PubAddrs))
	n := f.probes * len(f.probers)
	f.firstSeen, f.seen, f.gotSuback = make([]bool, n), make([]bool, n), make(chan struct{}, 1)
	f.missing.Store(int64(n))
	return forEach(ctx, len(f.subs)+len(f.probers), maxDials, func(ctx context.Context, i int) (err error) {
		id := fmt.Sprintf("b%s-f%d", f.run.name, i)
		if i < len(f.subs) {
			f.subs[i], err = connect(ctx, c, c.SubAddrs[i%len(c.SubAddrs)], connectPacket(c, id, !c.Persistent, c.Persistent))
			return err
		}
		i -= len(f.subs)
		f.probers[i], err = connect(ctx, c, c.PubAddrs[i], connectPacket(c, id, true, false))
		return err
	})
}

func (f *filterRun) close() {
	f.run.closing.Store(true)
	for _, conns := range [][]*clientConn{f.subs, f.probers} {
		for _, l := range conns {
			if l != nil {
				l.Write([]byte{packetDisconnect << 4, 0})
				l.Close()
			}
		}
	}
	f.readers.Wait()
}

func (f *filterRun) topicFilter(i int) string { return fmt.Sprintf("b/%s/f/%08d", f.run.name, i) }

// subscribe sends the SUBSCRIBE packets for all filters without pausing, then waits for all SUBACKs.
func (f *filterRun) subscribe(ctx context.Context) error {
	c := &f.run.cfg
	for _, l := range f.subs {
		f.readers.Go(func() { f.run.fail(f.readLoop(l)) })
	}
	var packets int64
	each := (c.Count + c.Clients - 1) / c.Clients
	err := forEach(ctx, c.Clients, c.Clients, func(_ context.Context, i int) error {
		for from, end := i*each, min((i+1)*each, c.Count); from < end; from += filtersPerPacket {
			var filters []string
			for k := from; k < min(from+filtersPerPacket, end); k++ {
				filters = append(filters, f.topicFilter(k))
			}
			atomic.AddInt64(&packets, 1)
			if _, err := f.subs[i].Write(subscribePacket(c.Version, filters, c.QoS)); err != nil {
				return fmt.Errorf("subscribe: %w", err)
			}
		}
		return nil
	})
	for was := f.subacks.Load(); err == nil && was < packets; was = f.subacks.Load() {
		select {
		case <-f.gotSuback:
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-f.run.stop:
			err = f.run.firstError()
		case <-time.After(f.run.cfg.Wait):
			if f.subacks.Load() == was {
				err = fmt.Errorf("received %d of %d SUBACKs, then none for %v: check the broker's server log, or raise --wait", was, packets, f.run.cfg.Wait)
			}
		}
	}
	return err
}

// readLoop passes the packets that a subscriber receives to handlePacket, until the connection ends.
func (f *filterRun) readLoop(l *clientConn) error {
	buf, have := make([]byte, 4<<10), 0
	for {
		n, err := l.Read(buf[have:])
		if err != nil {
			if f.run.closing.Load() {
				return nil
			}
			return fmt.Errorf("a subscriber lost its connection: %w", err)
		}
		have += n
		used, err := forEachPacket(buf[:have], f.handlePacket)
		if err != nil {
			return err
		}
		if have = copy(buf, buf[used:have]); have == len(buf) {
			buf = append(buf, make([]byte, len(buf))...)
		}
	}
}

// handlePacket counts a SUBACK or a test message. A refused subscription or a DISCONNECT is an error.
func (f *filterRun) handlePacket(first byte, body []byte) error {
	v5 := f.run.cfg.Version == 5
	switch first >> 4 {
	case packetSuback:
		at := 2
		if v5 && len(body) > 2 {
			at = 3 + int(body[2])
		}
		for ; at < len(body); at++ {
			if body[at] >= 0x80 {
				return fmt.Errorf("the broker refused a subscription with code 0x%02x: check the user's ACL and the broker's limits", body[at])
			}
		}
		f.subacks.Add(1)
		wakeup.Signal(f.gotSuback)
	case packetPublish:
		_, payload, ok := parsePublish(first, body, v5)
		h, whole := parseHeader(payload)
		if !ok || !whole || int64(h.publisher) >= int64(len(f.probers)) {
			return errMalformed
		}
		f.recordProbe(h)
	case packetDisconnect:
		return fmt.Errorf("a subscriber was disconnected by the broker: % x", body)
	}
	return nil
}

// recordProbe records that a test message has reached its filter's subscriber.
func (f *filterRun) recordProbe(h payloadHeader) {
	now := f.run.now()
	i := int(h.publisher)*f.probes + int(h.seq%uint32(f.probes))
	f.mu.Lock()
	defer f.mu.Unlock()
	if h.seq < uint32(f.probes) {
		f.firstSeen[i] = true
	}
	if !f.seen[i] {
		f.seen[i] = true
		f.missing.Add(-1)
		f.run.lastArrival.Store(now)
	}
}

// probeFilters publishes a test message to each sampled filter from every publisher address, and repeats
// those that did not arrive, until all have arrived or none has for cfg.Wait.
func (f *filterRun) probeFilters(ctx context.Context) {
	progress, retry := time.Now(), backoff.Policy{First: minProbeDelay, Max: maxProbeDelay}
	for round := uint32(0); ; round++ {
		for p, l := range f.probers {
			if _, err := l.Write(f.encodeProbes(p, round)); err != nil {
				f.run.fail(fmt.Errorf("publish to the filters: %w", err))
				return
			}
		}
		for was := f.missing.Load(); was > 0; {
			select {
			case <-ctx.Done():
				return
			case <-f.run.stop:
				return
			case <-time.After(retry.Delay(int(round))):
			}
			now := f.missing.Load()
			if now == was {
				break
			}
			was, progress = now, time.Now()
		}
		if f.missing.Load() == 0 || time.Since(progress) > f.run.cfg.Wait {
			return
		}
	}
}

// encodeProbes returns a PUBLISH packet for each filter that this prober's test messages have not yet
// reached. The sequence numbers increase with the round, which distinguishes a retry from the first attempt.
func (f *filterRun) encodeProbes(prober int, round uint32) []byte {
	f.mu.Lock()
	defer f.mu.Unlock()
	var out []byte
	for i := range f.probes {
		if f.seen[prober*f.probes+i] {
			continue
		}
		body := appendString(nil, f.topicFilter(i*(f.run.cfg.Count/f.probes)))
		if f.run.cfg.Version == 5 {
			body = append(body, 0)
		}
		body = binary.BigEndian.AppendUint32(body, uint32(prober))
		body = binary.BigEndian.AppendUint32(body, round*uint32(f.probes)+uint32(i))
		body = binary.BigEndian.AppendUint64(body, uint64(f.run.now()))
		out = appendPacket(out, packetPublish<<4, body)
	}
	return out
}

// reportMemory adds to the report the largest process's resident memory and the growth per filter.
func (f *filterRun) reportMemory(before, after []process.Usage) {
	var grown, most int64
	for i := range after {
		grown += after[i].Resident - before[i].Resident
		most = max(most, after[i].Resident)
	}
	if len(after) > 0 {
		f.run.report.AddFigure("memory", "MiB", toMiB(most))
		f.run.report.AddFigure("memory of a filter", "bytes", float64(grown)/float64(f.run.cfg.Count))
	}
}

// reportProbes records the first attempt of each test message as sent, and as delivered or lost. It fails the
// run if no attempt reached some filter.
func (f *filterRun) reportProbes() {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := &f.run.report
	p.Sent, p.Expected = int64(len(f.firstSeen)), int64(len(f.firstSeen))
	for _, arrived := range f.firstSeen {
		if arrived {
			p.Delivered++
		}
	}
	p.Lost = p.Expected - p.Delivered
	if n := f.missing.Load(); n > 0 {
		f.run.fail(fmt.Errorf("%d of %d filters did not propagate to the node that the publisher is connected to", n, len(f.seen)))
	}
}
