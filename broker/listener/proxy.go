package listener

import (
	"bufio"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/pires/go-proxyproto"
)

// isTrustedProxy reports whether a is in ProxyFrom, so that its connections must give a client's address.
func (s *connConfig) isTrustedProxy(a netip.Addr) bool {
	return slices.ContainsFunc(s.ProxyFrom, func(p netip.Prefix) bool { return p.Contains(a) })
}

// readProxy reads the PROXY header and sets the client's address from it. The LOCAL command, which a load
// balancer uses for health checks, keeps the socket's address. TLVs are ignored and never used as an
// identity. What was read beyond the header, or in its place, is left for the next Read.
func (c *tcpConn) readProxy() error {
	br := bufio.NewReaderSize(c, 512)
	// The library would report a connection that sent nothing, such as a check of the port, as one without a header.
	if _, err := br.Peek(1); err != nil {
		return fmt.Errorf("read PROXY header: %w", err)
	}
	h, err := proxyproto.Read(br)
	ahead, _ := br.Peek(br.Buffered()) // cannot fail for buffered bytes
	c.buffered = append(c.buffered, ahead...)
	if err != nil {
		return fmt.Errorf("read PROXY header: %w", err)
	}
	if h.Command.IsLocal() {
		return nil
	}
	if src, dst, ok := h.TCPAddrs(); ok {
		c.destination = dst.AddrPort().Addr().Unmap()
		p := src.AddrPort()
		c.setRemote(netip.AddrPortFrom(p.Addr().Unmap(), p.Port()))
	}
	return nil
}

// useForwardedFor makes the address in X-Forwarded-For the client's, with the port of the proxy's connection.
// It answers a refusal in HTTP, because a proxy takes a closed connection for a failure of the node.
func (c *client) useForwardedFor(w http.ResponseWriter, req *http.Request) error {
	addr, err := c.cfg.parseForwardedFor(req.Header.Values("X-Forwarded-For"))
	if err != nil {
		http.Error(w, "the proxy sent no valid X-Forwarded-For header", http.StatusBadRequest)
		return &stageError{reasonProxy, err}
	}
	c.raw.setRemote(netip.AddrPortFrom(addr, c.raw.remote.Port()))
	c.slot.setSource(c.l.sourceOf(c))
	if c.l.isBanned(c) {
		http.Error(w, errBanned.Error(), http.StatusForbidden)
		return &stageError{reasonBanned, errBanned}
	}
	return nil
}

// parseForwardedFor returns the right-most address that is not in ProxyFrom, or the left-most if all are.
// Each proxy appends the address of its peer, so the client may have forged anything further left.
func (s *connConfig) parseForwardedFor(headers []string) (addr netip.Addr, err error) {
	hops := strings.FieldsFunc(strings.Join(headers, ","), func(r rune) bool { return r == ',' })
	if len(hops) == 0 {
		return addr, errors.New("the request has no X-Forwarded-For either")
	}
	for _, hop := range slices.Backward(hops) {
		hop = strings.TrimSpace(hop)
		if withPort, err := netip.ParseAddrPort(hop); err == nil {
			hop = withPort.Addr().String()
		}
		if addr, err = netip.ParseAddr(strings.Trim(hop, "[]")); err != nil {
			return addr, fmt.Errorf("X-Forwarded-For contains %.64q, which is not an IP address", hop)
		}
		if addr = addr.Unmap().WithZone(""); !s.isTrustedProxy(addr) {
			break
		}
	}
	return addr, nil
}
