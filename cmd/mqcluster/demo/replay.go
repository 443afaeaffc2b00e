package demo

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/eclipse/paho.golang/paho"

	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/mqtt/playback"
)

// replayFilter subscribes to a replay of everything in the demo's message history.
const replayFilter = "$history/earliest/+/" + topicPrefix + "#"

// replayClient is a new client that replays the message history from its beginning.
type replayClient struct {
	client
	tracker *lossTracker
	gaps    atomic.Int32
}

func newReplayClient(t *traffic) *replayClient {
	a := &replayClient{client: client{id: "auditor", dialer: t.dialer, filters: []string{replayFilter}}}
	a.tracker, a.onPublish = newLossTracker(), a.onMessage
	for _, p := range t.publishers {
		for n := range p.acked.Load() {
			a.tracker.recordAck(p.id, n+1, time.Time{})
		}
	}
	return a
}

// onMessage strips the $history prefix from the topic, and records the arrival or a reported gap.
func (a *replayClient) onMessage(p *paho.Publish) {
	levels := strings.SplitN(p.Topic, "/", playback.Levels+1)
	if len(levels) <= playback.Levels {
		return
	}
	if strings.HasSuffix(levels[2], "-gap") {
		a.gaps.Add(1)
	}
	if r, ok := parseReading(&paho.Publish{Topic: levels[3], Payload: p.Payload}); ok {
		a.tracker.recordArrival(r.Device, r.N, time.Now())
	}
}

// checkComplete returns an error that wraps errLost unless the replay was complete and in order. Duplicates
// are allowed: a message that a publisher resent during the failover is recorded twice.
func (a *replayClient) checkComplete() error {
	sum := a.tracker.totals(time.Now())
	if missing, gaps := sum.pending+sum.lost, a.gaps.Load(); missing > 0 || sum.outOfOrder > 0 || gaps > 0 {
		return fmt.Errorf("%w: the replay has %s messages missing, %s out of order and %d gaps", errLost, units.Thousands(missing), units.Thousands(sum.outOfOrder), gaps)
	}
	return nil
}

// checkReplay replays the history from the node that was killed, and compares it with what was acknowledged.
func (s *scenario) checkReplay(ctx context.Context) error {
	s.setPhase("replaying the history")
	a := newReplayClient(s.traffic)
	a.dialer.address, a.dialer.beforeTLS = s.killed.Clients, writeOwnProxyHeader
	connected, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { a.run(connected) })
	if err := s.awaitConnected(ctx, "the subscription to "+replayFilter, &a.client); err != nil {
		return err
	}
	// A timeout means that messages are missing, which checkComplete reports.
	_ = s.cluster.await(ctx, "the replay", func() bool { return a.tracker.pendingBefore(time.Now()) == 0 })
	if err := errors.Join(context.Cause(ctx), s.cluster.ExitError()); err != nil {
		return err
	}
	if err := a.checkComplete(); err != nil {
		s.addEvent(badEvent, "%v", err)
		return err
	}
	s.addEvent(goodEvent, "a new client replayed all %s from %s, in order, across the kill", units.Thousands(a.tracker.totals(time.Now()).acked), s.killed.Name)
	return nil
}
