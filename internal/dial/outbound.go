// Package dial opens a node's outbound connections to servers that an operator has configured. It refuses
// cloud metadata addresses, so that configuring a server gives no access to the machine's cloud credentials.
package dial

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"syscall"
	"time"

	"github.com/mqcluster/mqcluster/internal/sockets"
)

const dialTimeout = 10 * time.Second

// Dial connects to address, unless it is, or resolves to, a link-local or cloud metadata address.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	d := net.Dialer{Timeout: dialTimeout, Control: func(_, address string, _ syscall.RawConn) error { return checkAddress(address) }}
	return sockets.DialWith(ctx, d, network, address)
}

// checkAddress returns an error if address (ip:port) is link-local or in the IPv6 range of AWS metadata.
func checkAddress(address string) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("%s is not a valid network address", address)
	}
	if ip := at.Addr().Unmap().WithZone(""); ip.IsLinkLocalUnicast() || netip.MustParsePrefix("fd00:ec2::/32").Contains(ip) {
		return errors.New("the address is link-local or a cloud metadata address, and nodes do not connect to such addresses")
	}
	return nil
}

// DialTLS connects like Dial, and then runs a TLS handshake unless tlsConfig is nil.
func DialTLS(ctx context.Context, address string, tlsConfig *tls.Config) (net.Conn, error) {
	return (*Proxy)(nil).DialTLS(ctx, address, tlsConfig)
}

// DialTLS connects through the proxy, and then runs a TLS handshake unless tlsConfig is nil.
func (p *Proxy) DialTLS(ctx context.Context, address string, tlsConfig *tls.Config) (net.Conn, error) {
	conn, err := p.Dial(ctx, "tcp", address)
	if err != nil || tlsConfig == nil {
		return conn, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	tlsConfig = tlsConfig.Clone()
	tlsConfig.ServerName, _, _ = net.SplitHostPort(address) // Dial has validated the address
	secure := tls.Client(conn, tlsConfig)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("the TLS handshake with %s failed; check the port and ca_file: %w", address, err)
	}
	return secure, nil
}

// HTTPClient returns a client that connects with Dial. It follows no redirects, which could leak credentials.
func HTTPClient(tlsConfig *tls.Config, maxIdle int) *http.Client {
	return &http.Client{
		Transport: &http.Transport{
			DialContext: Dial, TLSClientConfig: tlsConfig, TLSHandshakeTimeout: dialTimeout,
			MaxIdleConnsPerHost: maxIdle, IdleConnTimeout: time.Minute, MaxResponseHeaderBytes: 64 << 10,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}
