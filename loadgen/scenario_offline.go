package loadgen

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// runOffline runs the Offline and Broadcast scenarios: it queues Count messages for each offline session, and
// then reconnects the subscribers to receive them. In Broadcast, all sessions get the same messages.
func (r *run) runOffline(ctx context.Context) error {
	r.cfg.Persistent = true
	r.report.Setup.Persistent = true
	r.createClients()
	defer r.close()
	if err := r.openSubscribers(ctx); err != nil {
		return err
	}
	defer r.removeSessions(len(r.subs), r.subscriberID)
	if err := r.disconnectSubscribers(); err != nil {
		return err
	}
	if err := r.openPublishers(ctx); err != nil {
		return err
	}
	queued, err := r.fillPhase(ctx, "queue")
	if err != nil {
		return err
	}
	replayed, err := r.readPhase(ctx, "replay", func(ctx context.Context, s *subscriber) error { return s.resume(ctx) })
	if err != nil {
		return err
	}
	r.reportTotals(queued + replayed)
	r.report.Latency = nil // it would only show how long the subscribers were offline
	return r.checkResult(ctx)
}

// fillPhase publishes all messages while no subscriber is connected, records that as the named phase, and
// then calls cfg.AfterFill. It returns how long the publishing took.
func (r *run) fillPhase(ctx context.Context, name string) (time.Duration, error) {
	before := r.sampleUsage()
	r.startClock()
	r.startPublishing(ctx)
	r.waitUntil(ctx, r.isPublishingDone)
	took := time.Duration(r.now())
	after := r.sampleUsage()
	r.addPhase(name, r.acked.Load(), took, cpuMicrosPer(before, after, r.acked.Load()))
	r.beforeFill = before
	if r.cfg.AfterFill == nil || !r.isPublishingDone() || r.stopped.Load() {
		return took, nil
	}
	if err := r.cfg.AfterFill(ctx); err != nil {
		return 0, fmt.Errorf("between publishing and reading: %w", err)
	}
	return took, nil
}

// readPhase connects each subscriber with open and starts it reading at once. It waits until all messages
// have arrived or progress stops, closes the run, records the named phase and returns its duration.
func (r *run) readPhase(ctx context.Context, name string, open func(context.Context, *subscriber) error) (time.Duration, error) {
	before := r.sampleUsage()
	r.workers.Go(func() { pingLoop(ctx, r.readerConns) })
	from := r.now()
	err := forEach(ctx, len(r.subs), maxDials, func(ctx context.Context, i int) error {
		s := r.subs[i]
		if err := open(ctx, s); err != nil {
			return err
		}
		r.mu.Lock()
		r.readers = append(r.readers, s.conn)
		r.mu.Unlock()
		r.workers.Go(func() { r.fail(s.readLoop()) })
		return nil
	})
	if err != nil {
		return 0, err
	}
	r.waitUntil(ctx, func() bool { return r.delivered.Load() >= r.expectedDeliveries() })
	after := r.sampleUsage()
	took := time.Duration(r.lastArrival.Load() - from)
	r.close()
	r.addPhase(name, r.delivered.Load(), took, cpuMicrosPer(before, after, r.delivered.Load()))
	r.report.setUsage(r.beforeFill, after, r.delivered.Load())
	return took, nil
}

// readerConns yields the connections of the subscribers that readPhase has connected so far.
func (r *run) readerConns(yield func(*clientConn) bool) {
	r.mu.Lock()
	readers := r.readers[:len(r.readers):len(r.readers)]
	r.mu.Unlock()
	slices.Values(readers)(yield)
}

// disconnectSubscribers takes all subscribers offline. Their persistent sessions remain on the broker.
func (r *run) disconnectSubscribers() error {
	for _, s := range r.subs {
		if _, err := s.conn.Write([]byte{packetDisconnect << 4, 0}); err != nil {
			return fmt.Errorf("subscriber %s cannot disconnect: %w", s.id, err)
		}
		s.conn.Close()
		s.conn = nil
	}
	return nil
}

func (r *run) addPhase(name string, messages int64, took time.Duration, cpuPerMessage float64) {
	p := Phase{Name: name, Messages: messages, Seconds: took.Seconds(), CPUPerMessage: cpuPerMessage}
	if p.Seconds > 0 {
		p.Rate = float64(messages) / p.Seconds
	}
	r.report.Phases = append(r.report.Phases, p)
}
