package mesh

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"time"
)

// fallbackDelay is how long a DNS name is dialled before the peer's last IP address is tried too. That
// address is thus not dialled while DNS works, which matters if it belongs to a NAT gateway.
const fallbackDelay = 250 * time.Millisecond

// dialWithFallback dials addr. If that is a DNS name and fails or is slow, it also tries the IP address
// from which the peer last connected: a restarted pod has a new one, and DNS caches keep the old one
// for a while. The peer's certificate is verified either way.
func (m *Mesh) dialWithFallback(ctx context.Context, addr, peer, proto string) (*Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if _, noIP := netip.ParseAddr(host); err != nil || noIP == nil {
		return m.dial(ctx, addr, peer, proto)
	}
	ctx, cancel := context.WithTimeout(ctx, m.cfg.DialTimeout)
	defer cancel()
	type attempt struct {
		addr string
		conn *Conn
		err  error
	}
	results, pending := make(chan attempt), 0
	start := func(addr string) {
		pending++
		go func() {
			conn, err := m.dial(ctx, addr, peer, proto)
			results <- attempt{addr, conn, err}
		}()
	}
	// The peer may connect from a new address while this dial is waiting for the old one.
	ticker := time.Tick(fallbackDelay)
	var won *Conn
	tried := ""
	for start(addr); pending > 0; {
		select {
		case <-ticker:
		case r := <-results:
			switch pending--; {
			case r.err == nil && won == nil:
				won = r.conn
				cancel()
			case r.err == nil:
				r.conn.abort()
			case r.addr == addr:
				err = r.err
			}
		}
		if ip := m.peerIP(peer); ip != tried && ip != "" && ctx.Err() == nil {
			tried = ip
			start(net.JoinHostPort(ip, port))
		}
	}
	if won != nil {
		return won, nil
	}
	return nil, err
}

// PeerIPs returns the IP address from which each peer last connected.
func (m *Mesh) PeerIPs() map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.peerIPs)
}

// AddPeerIPs records fallback IP addresses that another node has seen, for peers that have none here yet.
func (m *Mesh) AddPeerIPs(ips map[string]string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for peer, ip := range ips {
		if _, err := netip.ParseAddr(ip); err == nil && m.peerIPs[peer] == "" {
			m.peerIPs[peer] = ip
		}
	}
}

func (m *Mesh) peerIP(peer string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.peerIPs[peer]
}
