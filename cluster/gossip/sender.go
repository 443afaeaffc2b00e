package gossip

import (
	"context"
	"net"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
)

// packetSender queues the gossip packets for one peer and sends them over one connection, which it dials on
// demand. Each peer has its own, so a dead peer delays no other.
type packetSender struct {
	id     string
	t      *transport
	queue  chan []byte
	cancel context.CancelFunc
}

// senderFor returns the packetSender for a member, and starts one if needed. After Shutdown it returns nil
// instead of starting one.
func (t *transport) senderFor(id string) *packetSender {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l := t.senders[id]; l != nil || t.closed {
		return l
	}
	ctx, cancel := context.WithCancel(t.ctx)
	l := &packetSender{id: id, t: t, queue: make(chan []byte, maxQueuedPackets), cancel: cancel}
	t.senders[id] = l
	t.wg.Go(func() { l.run(ctx) })
	return l
}

// restartSender ends the packetSender for a member, so that the next packet opens a new connection at once.
func (t *transport) restartSender(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l := t.senders[id]; l != nil {
		l.cancel()
		delete(t.senders, id)
	}
}

// run sends the queued packets until ctx ends. After a connection fails, it drops packets for a second.
func (l *packetSender) run(ctx context.Context) {
	const pause = time.Second
	for {
		select {
		case first := <-l.queue:
			if l.connectAndSend(ctx, first) {
				continue
			}
		case <-ctx.Done():
			return
		}
		// The peer is unreachable. The queued packets would be stale by the time it returns.
		l.dropQueued()
		if !backoff.Sleep(ctx, pause) {
			return
		}
		l.dropQueued()
	}
}

// connectAndSend dials the peer and sends packets. It returns true when the connection has been idle for
// idleTimeout, and false if it fails or ctx ends.
func (l *packetSender) connectAndSend(ctx context.Context, first []byte) (idle bool) {
	dctx, cancel := context.WithTimeout(ctx, streamTimeout)
	c, err := l.t.dial(dctx, l.id, carriesPackets)
	cancel()
	if err != nil {
		l.t.metrics.dropped.Inc()
		l.t.deps.Logger.Debug("gossip: no connection", "member", l.id, "err", err)
		return false
	}
	defer c.Close()
	// The peer sends nothing on this connection, so the read returns only when it is closed.
	broken := make(chan struct{})
	l.t.wg.Go(func() {
		defer close(broken)
		_, _ = c.Read(make([]byte, 1))
	})
	idleTimer := time.NewTimer(idleTimeout)
	defer idleTimer.Stop()
	for packet := first; ; {
		if err := l.writeBatch(c, packet); err != nil {
			return false
		}
		idleTimer.Reset(idleTimeout)
		select {
		case packet = <-l.queue:
		case <-idleTimer.C:
			return true
		case <-broken:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// writeBatch sends packet and the packets queued behind it, up to about 16 KiB, in one write.
func (l *packetSender) writeBatch(c net.Conn, packet []byte) error {
	const enough = 16 << 10
	for len(packet) < enough {
		select {
		case more := <-l.queue:
			packet = append(packet, more...)
			continue
		default:
		}
		break
	}
	if err := c.SetWriteDeadline(time.Now().Add(streamTimeout)); err != nil {
		return err
	}
	_, err := c.Write(packet)
	return err
}

func (l *packetSender) dropQueued() {
	for {
		select {
		case <-l.queue:
			l.t.metrics.dropped.Inc()
		default:
			return
		}
	}
}
