package bridge

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	watchInterval = time.Second
	// stallTimeout is how long the remote broker may leave a message unacknowledged while it answers pings.
	stallTimeout = 15 * time.Second
	// saveInterval is the minimum time between two saves of the retained message progress in the Raft log.
	saveInterval = 5 * time.Second
)

// errStalled ends a connection that is alive but stuck, since only a new connection may resend a message.
var errStalled = errors.New("the remote broker responds to pings, but did not acknowledge a message")

// qos0Progress holds the positions of the newest outgoing QoS 0 retained message that was read and written.
type qos0Progress struct {
	read    session.Pos // used only by the local forwardLoop
	written atomic.Uint64
	moved   chan struct{}
}

// markWritten records that all that was read from the local side has been written to the remote broker.
func (z *qos0Progress) markWritten() {
	if z.written.Swap(uint64(z.read)) != uint64(z.read) {
		wakeup.Signal(z.moved)
	}
}

// ping sends a PINGREQ. Once r.pongs reaches ticket, the remote broker has read all that was written before.
func (r *Relay) ping() (ticket int64, err error) {
	return r.pings.Add(1), r.link.Ping()
}

// keepAliveLoop pings the remote broker, and returns errStalled if it stops acknowledging messages.
func (r *Relay) keepAliveLoop(ctx context.Context) error {
	step := min(watchInterval, r.link.KeepAlive/2)
	tick := time.Tick(step)
	var stall stallState
	for pinged := time.Now(); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
		if err := r.checkStall(&stall); err != nil {
			return err
		}
		if time.Since(pinged)+step/2 >= r.link.KeepAlive/2 {
			if _, err := r.ping(); err != nil {
				return r.remote.wrapIOError(err)
			}
			pinged = time.Now()
		}
	}
}

// stallState is what checkStall knows about the oldest unacknowledged packet.
type stallState struct {
	seq    uint64
	since  time.Time
	ticket int64
	ponged bool // An earlier check saw the response to the ping of ticket.
}

// checkStall returns errStalled if the oldest packet is unacknowledged after stallTimeout, although a later
// ping was answered. On a link that is merely slow, the ping waits behind the packet.
func (r *Relay) checkStall(s *stallState) (err error) {
	h := r.remote.inflight.oldest()
	// A broker that acknowledges older packets is slow. One that acknowledges newer ones has skipped this one.
	if h.seq == 0 || h.seq != s.seq {
		*s = stallState{seq: h.seq, since: time.Now()}
		if h.seq == 0 && r.isSetUp.Load() {
			r.stalled.Store(false)
		}
		return nil
	}
	switch {
	case time.Since(s.since) < stallTimeout:
	case s.ticket == 0:
		if s.ticket, err = r.ping(); err != nil {
			return r.remote.wrapIOError(err)
		}
	case !s.ponged:
		s.ponged = r.pongs.Load() >= s.ticket
	case h.topic == "":
		return fmt.Errorf("%w: no PUBCOMP within %v; use QoS 1 in the topic lines with out or both", errStalled, stallTimeout)
	default:
		return fmt.Errorf("%w with QoS %d on %s within %v: check that it supports this QoS, and check its limits and "+
			"permissions; if it has a quota of messages, set mqtt.rate below that", errStalled, h.qos, h.topic, stallTimeout)
	}
	return nil
}

// confirmQoS0Loop confirms by pings which QoS 0 retained messages have reached the remote broker, and saves
// that position, so that a later connection does not resend them.
func (r *Relay) confirmQoS0Loop(ctx context.Context) error {
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-due:
			due = nil
			_ = r.saveState(ctx) // If this fails, some retained messages are at worst sent twice.
		case <-r.qos0.moved:
			written := r.qos0.written.Load()
			if err := r.pingAndWait(ctx); errors.Is(err, errNoResponse) {
				continue // The link is slow, and checkStall decides whether it is stuck.
			} else if err != nil {
				return err
			}
			if r.progress.upTo.Store(max(written, r.progress.upTo.Load())); due == nil {
				due = time.After(saveInterval)
			}
			backoff.Sleep(ctx, watchInterval) // This limits a stream of messages to one ping per interval.
		}
	}
}
