// Package outbound makes the connections of a node to servers that an operator has named.
// Whoever may name one must not reach the machine's cloud credentials by it.
package outbound

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const dialTime = 10 * time.Second

// Dial connects, unless the address leads to where clouds keep their metadata. That is judged
// after the name was looked up.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	d := net.Dialer{Timeout: dialTime, Control: func(_, address string, _ syscall.RawConn) error { return allowed(address) }}
	return d.DialContext(ctx, network, address)
}

func allowed(address string) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("%s is no address of the network", address)
	}
	if ip := at.Addr().Unmap().WithZone(""); ip.IsLinkLocalUnicast() || netip.MustParsePrefix("fd00:ec2::/32").Contains(ip) {
		return errors.New("the address is link-local or a cloud's own, and a node does not connect there")
	}
	return nil
}

// DialTLS is Dial with a handshake, unless settings is nil.
func DialTLS(ctx context.Context, address string, settings *tls.Config) (net.Conn, error) {
	return (*Proxy)(nil).DialTLS(ctx, address, settings)
}

// DialTLS is the function DialTLS by way of the proxy.
func (p *Proxy) DialTLS(ctx context.Context, address string, settings *tls.Config) (net.Conn, error) {
	conn, err := p.Dial(ctx, "tcp", address)
	if err != nil || settings == nil {
		return conn, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTime)
	defer cancel()
	settings = settings.Clone()
	settings.ServerName, _, _ = net.SplitHostPort(address) // it was dialled
	secure := tls.Client(conn, settings)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("TLS with %s fails, check the port and ca_file: %w", address, err)
	}
	return secure, nil
}

// HTTPClient connects by Dial. It follows no redirect, which would take the credentials along.
func HTTPClient(settings *tls.Config, connections int) *http.Client {
	return &http.Client{
		Transport: &http.Transport{
			DialContext: Dial, TLSClientConfig: settings, TLSHandshakeTimeout: dialTime,
			MaxIdleConnsPerHost: connections, IdleConnTimeout: time.Minute, MaxResponseHeaderBytes: 64 << 10,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// DialBroker connects to the URL of an MQTT broker, with the settings if that asks for TLS.
func DialBroker(ctx context.Context, url string, settings *tls.Config) (net.Conn, error) {
	address, secure, err := BrokerAddress(url)
	if err != nil {
		return nil, fmt.Errorf("the address %w", err)
	}
	if !secure {
		settings = nil
	}
	return DialTLS(ctx, address, settings)
}

// BrokerAddress reads the URL of an MQTT broker. Its error reads on behind the name of a key.
func BrokerAddress(text string) (address string, secure bool, err error) {
	ports := map[string]string{"tls": "8883", "ssl": "8883", "mqtts": "8883", "tcp": "1883", "mqtt": "1883"}
	u, err := url.Parse(text)
	if err == nil && ports[u.Scheme] != "" && u.Hostname() != "" && u.User == nil && strings.Trim(u.Path, "/")+u.RawQuery == "" {
		port := cmp.Or(u.Port(), ports[u.Scheme])
		if n, err := strconv.ParseUint(port, 10, 16); err == nil && n > 0 {
			return net.JoinHostPort(u.Hostname(), port), ports[u.Scheme] == "8883", nil
		}
	}
	return "", false, errors.New("is not understood: write tls://HOST:PORT, or tcp://HOST:PORT for no encryption")
}
