// Package memnet is a TCP network in memory, for tests that run under testing/synctest. A goroutine that waits
// for a socket keeps virtual time from advancing, but one that waits for this network does not.
//
// As on the loopback interface, all hosts share one address space. A host only decides which links its
// connections use, and which of them end when it fails. There are no keep-alive probes, and a connection
// over a link that is cut waits until the link is restored or an end gives up.
package memnet

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

// Network connects hosts. It must be created and used in one synctest bubble, or outside of any.
type Network struct {
	mu              sync.Mutex
	latency, jitter time.Duration // of a healthy link
	window          int           // of each stream, in bytes
	hosts           map[string]*Host
	links           map[[2]string]*Link
	listeners       map[string]*listener // by address; a closed one stays, to tell whose address it was
	conns           map[*Conn]struct{}
	lastPort        uint16
	onConnect       func(*Conn)
}

// New returns a network in which data takes latency, and up to jitter more, from one host to another. Within a
// host it takes no time. A load that never pauses needs a latency, or virtual time would stand still.
func New(latency, jitter time.Duration) *Network {
	return &Network{
		latency: latency, jitter: jitter, window: Window,
		hosts: map[string]*Host{}, links: map[[2]string]*Link{}, listeners: map[string]*listener{}, conns: map[*Conn]struct{}{},
	}
}

// SetWindow replaces Window for this network. Call it before the first connection. A writer that holds a mutex
// while it waits for room stops virtual time, as soon as another goroutine waits for that mutex.
func (n *Network) SetWindow(bytes int) { n.window = bytes }

// OnConnect makes the network call f with the dialling end of each new connection, before any data is sent.
// f must not call methods of the Network.
func (n *Network) OnConnect(f func(*Conn)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.onConnect = f
}

// Conns returns the open ends that a host has of its connections. If peer is not empty, it returns only those
// that lead to that host.
func (n *Network) Conns(host, peer string) (ends []*Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.host.name == host && (peer == "" || c.peer == peer) {
			ends = append(ends, c)
		}
	}
	return ends
}

// Link returns the link that carries data from one host to another.
func (n *Network) Link(from, to string) *Link {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.links[[2]string{from, to}]
	if l == nil {
		l = &Link{network: n, local: from == to, changed: make(chan struct{})}
		l.Heal()
		n.links[[2]string{from, to}] = l
	}
	return l
}

// Links returns the links that have been used, by the names of their two hosts.
func (n *Network) Links() map[[2]string]*Link {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.links)
}

// Heal ends the faults of all links.
func (n *Network) Heal() {
	for _, l := range n.Links() {
		l.Heal()
	}
}

// Link is one direction between two hosts.
type Link struct {
	network *Network
	local   bool // both ends are the same host

	mu              sync.Mutex
	cut             bool
	changed         chan struct{} // closed and replaced when cut or mtu changes
	latency, jitter time.Duration
	bandwidth       int       // bytes per second; 0 means unlimited
	busyUntil       time.Time // when the bytes that were written so far have left
	mtu             int       // 0 means unlimited
	loss            float64
	retransmission  time.Duration
	bytes           int64
}

// SetCut cuts or restores the link. Nothing is lost while it is cut: the data waits, as in TCP.
func (l *Link) SetCut(cut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cut != cut {
		l.cut = cut
		l.announce()
	}
}

// announce wakes the readers that wait for the link to change. l.mu is held.
func (l *Link) announce() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// SetMTU makes writes of more than so many bytes wait, as on a path that silently drops large packets. Whatever
// follows them on their connection waits too. 0 lifts the limit.
func (l *Link) SetMTU(bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mtu != bytes {
		l.mtu = bytes
		l.announce()
	}
}

// SetLoss makes the link lose a fraction of the writes. Each is repeated after timeout, which doubles every time.
func (l *Link) SetLoss(fraction float64, timeout time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.loss, l.retransmission = fraction, timeout
}

// IsCut reports whether the link is cut.
func (l *Link) IsCut() bool {
	largest, _ := l.state()
	return largest < 0
}

// SetLatency makes data that is written from now on take latency, and up to jitter more.
func (l *Link) SetLatency(latency, jitter time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.latency, l.jitter = latency, jitter
}

// SetBandwidth limits the link to so many bytes per second, for all of its connections together. 0 lifts the limit.
func (l *Link) SetBandwidth(bytesPerSecond int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bandwidth, l.busyUntil = bytesPerSecond, time.Time{}
}

// Heal restores the link, with the network's latency and without any limit or loss.
func (l *Link) Heal() {
	if l.local {
		l.SetLatency(0, 0)
	} else {
		l.SetLatency(l.network.latency, l.network.jitter)
	}
	l.SetBandwidth(0)
	l.SetLoss(0, 0)
	l.SetMTU(0)
	l.SetCut(false)
}

// Bytes returns how many bytes have been read at the far end of the link.
func (l *Link) Bytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}

func (l *Link) countBytes(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bytes += int64(n)
}

// state returns the size of the largest segment that crosses the link, which is negative if it is cut, and a channel
// that is closed when that changes.
func (l *Link) state() (largest int, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cut {
		return -1, l.changed
	}
	return cmp.Or(l.mtu, maxSegment), l.changed
}

// TCP keeps the queue before a thin link short, and the rest waits at the senders. So a small write on an idle
// connection waits for maxQueueDelay at most.
const (
	maxQueueDelay = 50 * time.Millisecond
	maxSmallWrite = 4 << 10
)

// transmit reserves the link for size bytes of a connection, and returns when they arrive.
func (l *Link) transmit(size int, idle bool) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	sent := time.Now()
	if l.bandwidth > 0 {
		queue, own := max(l.busyUntil.Sub(sent), 0), time.Duration(size)*time.Second/time.Duration(l.bandwidth)
		l.busyUntil = sent.Add(queue + own)
		if idle && size <= maxSmallWrite {
			queue = min(queue, maxQueueDelay+own)
		}
		sent = sent.Add(queue + own)
	}
	delay := l.latency
	for timeout := l.retransmission; l.loss > 0 && rand.Float64() < l.loss; timeout *= 2 {
		delay += timeout
	}
	if l.jitter > 0 {
		delay += rand.N(l.jitter)
	}
	return sent.Add(delay)
}

// cross waits until a packet without data, such as a SYN, has crossed the link.
func (l *Link) cross(ctx context.Context) error {
	timer := time.NewTimer(time.Until(l.transmit(0, true)))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		largest, changed := l.state()
		if largest >= 0 {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// opError wraps err as package net does, so that callers can tell timeouts, refusals and resets apart.
func opError(op string, addr net.Addr, err error) error {
	return &net.OpError{Op: op, Net: addr.Network(), Addr: addr, Err: err}
}
