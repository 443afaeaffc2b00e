package memnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
)

const (
	// The ports from firstEphemeralPort up are given to outgoing connections, and to listeners at port 0.
	firstEphemeralPort = 32768
	// backlog is how many connections can wait for Accept. Further ones are refused.
	backlog = 4096
)

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// Host is a machine, from the start of its process until Kill or PowerOff.
type Host struct {
	network *Network
	name    string
	// Source is the IP address of the connections that the host dials. Change it only before the first of them.
	Source netip.Addr

	stopped, poweredOff atomic.Bool // written under network.mu
}

// NewHost starts a host. It takes over the links of an earlier one with the same name.
func (n *Network) NewHost(name string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts[name] = &Host{network: n, name: name, Source: loopback}
	return n.hosts[name]
}

// Kill closes the host's listeners and connections, as the kernel does for a process that has ended. The
// goroutines that remain of that process can neither listen nor dial.
func (h *Host) Kill() { h.stop(false) }

// PowerOff is like Kill, but tells no peer. Until NewHost starts it again, nothing answers at its addresses.
func (h *Host) PowerOff() { h.stop(true) }

func (h *Host) stop(silent bool) {
	n := h.network
	n.mu.Lock()
	// The connections close one by one. These keep the host from telling a peer about the first through the last.
	h.poweredOff.Store(silent)
	h.stopped.Store(true)
	for _, l := range n.listeners {
		if l.host == h {
			l.closeLocked()
		}
	}
	n.mu.Unlock()
	for _, c := range n.Conns(h.name, "") {
		if c.host == h {
			c.close(silent)
		}
	}
}

func (n *Network) isPowered(name string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.hosts[name].poweredOff.Load()
}

// resolve parses the address of a TCP or Unix socket. The only name that it knows is localhost.
func resolve(network, address string) (net.Addr, error) {
	if network == "unix" {
		return &net.UnixAddr{Net: network, Name: address}, nil
	}
	name, portText, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return nil, fmt.Errorf("invalid port in %q: %w", address, err)
	}
	ip := loopback
	if name == "" {
		ip = netip.IPv4Unspecified()
	} else if name != "localhost" {
		if ip, err = netip.ParseAddr(name); err != nil {
			return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
		}
	}
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(ip, uint16(port))), nil
}

// ephemeralPort returns the next port, and starts again after the last. n.mu is held.
func (n *Network) ephemeralPort() uint16 {
	n.lastPort = max(n.lastPort+1, firstEphemeralPort)
	return n.lastPort
}

// listenerAt returns the listener that has or last had an address, or nil. n.mu is held.
func (n *Network) listenerAt(addr net.Addr) *listener {
	l := n.listeners[addr.String()]
	if tcp, ok := addr.(*net.TCPAddr); ok && (l == nil || l.isClosed) {
		for _, anyIP := range []string{"0.0.0.0", "::"} {
			if wildcard := n.listeners[net.JoinHostPort(anyIP, strconv.Itoa(tcp.Port))]; wildcard != nil {
				return wildcard
			}
		}
	}
	return l
}

// Listen is like the method of net.ListenConfig, for the networks tcp and unix. It creates no file.
func (h *Host) Listen(_ context.Context, network, address string) (net.Listener, error) {
	addr, err := resolve(network, address)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: network, Err: err}
	}
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if tcp, ok := addr.(*net.TCPAddr); ok && tcp.Port == 0 {
		tcp.Port = int(n.ephemeralPort())
	}
	if h.stopped.Load() {
		return nil, opError("listen", addr, syscall.ENETDOWN)
	}
	if other := n.listenerAt(addr); other != nil && !other.isClosed {
		return nil, opError("listen", addr, os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	l := &listener{host: h, addr: addr, pending: make(chan *Conn, backlog), closed: make(chan struct{})}
	n.listeners[addr.String()] = l
	return l, nil
}

// DialContext is like the method of net.Dialer. It takes a round trip. Over a link that is cut, and to a host
// without power, it waits until ctx ends.
func (h *Host) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	addr, err := resolve(network, address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	c, err := h.dial(ctx, addr)
	if err != nil {
		return nil, opError("dial", addr, err)
	}
	return c, nil
}

var errRefused = os.NewSyscallError("connect", syscall.ECONNREFUSED)

func (h *Host) dial(ctx context.Context, addr net.Addr) (*Conn, error) {
	n := h.network
	n.mu.Lock()
	l, stopped := n.listenerAt(addr), h.stopped.Load()
	n.mu.Unlock()
	if stopped {
		return nil, syscall.ENETDOWN
	}
	if l == nil {
		return nil, errRefused
	}
	peer := l.host.name
	for _, link := range []*Link{n.Link(h.name, peer), n.Link(peer, h.name)} {
		if err := link.cross(ctx); err != nil {
			return nil, err
		}
	}
	if !n.isPowered(peer) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return h.connect(addr, newStream(n.Link(h.name, peer)), newStream(n.Link(peer, h.name)))
}

// connect creates both ends of a connection, and queues the far one for Accept.
func (h *Host) connect(addr net.Addr, out, in *Stream) (*Conn, error) {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listenerAt(addr)
	if h.stopped.Load() {
		return nil, syscall.ENETDOWN
	}
	if l.isClosed || len(l.pending) == backlog {
		return nil, errRefused
	}
	var source net.Addr = &net.UnixAddr{Net: "unix", Name: "@"}
	if addr.Network() == "tcp" {
		source = net.TCPAddrFromAddrPort(netip.AddrPortFrom(h.Source, n.ephemeralPort()))
	}
	near := &Conn{host: h, peer: l.host.name, local: source, remote: addr, in: in, out: out}
	far := &Conn{host: l.host, peer: h.name, local: addr, remote: source, in: out, out: in}
	n.conns[near], n.conns[far] = struct{}{}, struct{}{}
	if n.onConnect != nil {
		n.onConnect(near)
	}
	l.pending <- far
	return near, nil
}

type listener struct {
	host     *Host
	addr     net.Addr
	pending  chan *Conn
	closed   chan struct{}
	isClosed bool // guarded by network.mu
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.pending:
		return c, nil
	case <-l.closed:
		return nil, opError("accept", l.addr, net.ErrClosed)
	}
}

// Close implements net.Listener. It resets the connections that were not accepted.
func (l *listener) Close() error {
	l.host.network.mu.Lock()
	l.closeLocked()
	l.host.network.mu.Unlock()
	for {
		select {
		case c := <-l.pending:
			c.Reset()
			c.close(false)
		default:
			return nil
		}
	}
}

func (l *listener) closeLocked() {
	if !l.isClosed {
		l.isClosed = true
		close(l.closed)
	}
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.addr }
