package listener

import (
	"fmt"
	"math"
	"net"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"
)

// The kinds of listeners.
const (
	KindTCP = "tcp"
	KindTLS = "tls"
	KindWS  = "ws"
	KindWSS = "wss"
)

// defaultPath is the usual URL path of MQTT over WebSocket.
const defaultPath = "/mqtt"

// Config is the configuration of one listener.
type Config struct {
	// Name is for logs, metrics and Credentials.
	Name string
	// Address is host:port; port 0 chooses a free one.
	Address string
	// Kind is tcp, tls, ws or wss.
	Kind string
	// MaxConnections is how many connections may be open at once. 0 means no limit.
	MaxConnections int
	// ConnectRate is how many connections are accepted per second on average, and ConnectBurst how many at
	// once. A rate of 0 means no limit, and a burst of 0 means one second's worth.
	ConnectRate  float64
	ConnectBurst int
	// HandshakeTimeout is how long a connection has for its PROXY header and then, once it has a slot in the
	// Budget, for its TLS and WebSocket handshakes.
	HandshakeTimeout time.Duration
	// ProxyFrom lists the networks whose connections must start with a PROXY header, version 1 or 2, or else
	// have X-Forwarded-For in their WebSocket request. From any other address, the former is invalid input
	// and the latter is ignored.
	ProxyFrom []netip.Prefix
	// Path is the WebSocket path. If it is /mqtt, clients may omit it.
	Path string
	// AllowedOrigins are the origins, besides the listener's own host, whose
	// pages may connect over WebSocket: host patterns, scheme://host, file:// or null.
	AllowedOrigins []string
	// MaxRecordSize limits the plaintext of each TLS record sent, for devices with small buffers: 512 to
	// 16384 bytes, or 0 for the TLS maximum. It does not split handshake messages.
	MaxRecordSize int
}

// The range of Config.MaxRecordSize, from RFC 6066 and TLS.
const (
	MinRecordSize = 512
	MaxRecordSize = 16384
)

// Validate returns an error that names the first invalid setting of c and how to fix it.
func (c Config) Validate() error {
	if c.Name == "" {
		return fmt.Errorf("listener at %q has no name: give it one", c.Address)
	}
	if _, _, err := net.SplitHostPort(c.Address); err != nil {
		return fmt.Errorf("listener %s: address %q is not host:port: use an address such as 0.0.0.0:8883", c.Name, c.Address)
	}
	if !slices.Contains([]string{KindTCP, KindTLS, KindWS, KindWSS}, c.Kind) {
		return fmt.Errorf("listener %s: unknown kind %q: choose tls, tcp, wss or ws", c.Name, c.Kind)
	}
	if c.MaxConnections < 0 {
		return fmt.Errorf("listener %s: maximum connections is %d: set a positive number, or 0 for no limit", c.Name, c.MaxConnections)
	}
	if c.ConnectRate < 0 || math.IsNaN(c.ConnectRate) || math.IsInf(c.ConnectRate, 0) || c.ConnectBurst < 0 {
		return fmt.Errorf("listener %s: connect rate %v, burst %d: neither may be negative; 0 means no limit", c.Name, c.ConnectRate, c.ConnectBurst)
	}
	if c.HandshakeTimeout <= 0 {
		return fmt.Errorf("listener %s: handshake timeout is %v: set it above 0", c.Name, c.HandshakeTimeout)
	}
	for _, p := range c.ProxyFrom {
		if !p.IsValid() || p.Addr().Is4In6() {
			return fmt.Errorf("listener %s: PROXY source %q is not a network: use a network such as 10.0.0.0/8", c.Name, p)
		}
	}
	if c.MaxRecordSize != 0 && (!c.isTLS() || c.MaxRecordSize < MinRecordSize || c.MaxRecordSize > MaxRecordSize) {
		return fmt.Errorf("listener %s: maximum record size is %d: use a value from %d to %d (kinds tls and wss only), or 0",
			c.Name, c.MaxRecordSize, MinRecordSize, MaxRecordSize)
	}
	return c.validateWebSocket()
}

func (c Config) validateWebSocket() error {
	if c.Kind != KindWS && c.Kind != KindWSS {
		if c.Path != "" || len(c.AllowedOrigins) > 0 {
			return fmt.Errorf("listener %s: path and allowed origins apply only to kinds ws and wss: remove them or change the kind from %s", c.Name, c.Kind)
		}
		return nil
	}
	if !strings.HasPrefix(c.Path, "/") {
		return fmt.Errorf("listener %s: path %q does not begin with a slash: use /%s", c.Name, c.Path, c.Path)
	}
	for _, o := range c.AllowedOrigins {
		if _, err := path.Match(o, ""); err != nil || o == "" {
			return fmt.Errorf("listener %s: allowed origin %q is not a host or host pattern: use a value such as app.example.com or https://*.example.com", c.Name, o)
		}
	}
	return nil
}

// matchesPath reports whether this listener serves MQTT at the URL path that a WebSocket client requested.
func (c Config) matchesPath(requested string) bool {
	requested, right := path.Clean("/"+requested), path.Clean(c.Path)
	return requested == right || requested == "/" && right == defaultPath || right == "/*"
}

func (c Config) isTLS() bool { return c.Kind == KindTLS || c.Kind == KindWSS }

func (c Config) isWebSocket() bool { return c.Kind == KindWS || c.Kind == KindWSS }
