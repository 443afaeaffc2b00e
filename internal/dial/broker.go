package dial

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/coder/websocket"
)

// brokerURL is the parsed and validated URL of an MQTT broker.
type brokerURL struct {
	address   string // host and port
	secure    bool
	webSocket *url.URL // nil unless MQTT runs over a WebSocket
}

func parseBrokerURL(text string) (b brokerURL, err error) {
	invalid := errors.New("is invalid: use tls://HOST:PORT or wss://HOST:PORT/PATH, or tcp:// or ws:// for no encryption")
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil {
		return b, invalid
	}
	usual := map[string]string{"tls": "8883", "ssl": "8883", "mqtts": "8883", "tcp": "1883", "mqtt": "1883", "wss": "443", "ws": "80"}[u.Scheme]
	port, web := cmp.Or(u.Port(), usual), strings.HasPrefix(u.Scheme, "ws")
	switch n, err := strconv.ParseUint(port, 10, 16); {
	case usual == "" || err != nil || n == 0 || !web && strings.Trim(u.Path, "/")+u.RawQuery != "":
		return b, invalid
	case web && u.RawQuery+u.Fragment != "":
		return b, errors.New("has a query or a fragment: the address is stored and displayed in clear text, so authenticate with a password or a certificate instead")
	case web:
		u.Path, b.webSocket = cmp.Or(u.Path, "/mqtt"), u
	}
	b.address, b.secure = net.JoinHostPort(u.Hostname(), port), usual == "8883" || usual == "443"
	return b, nil
}

// BrokerAddress returns the host:port of an MQTT broker's URL, and whether its scheme uses TLS. An error has
// no subject ("is invalid: ..."), so that the caller can put the name of a configuration key before it.
func BrokerAddress(text string) (address string, secure bool, err error) {
	b, err := parseBrokerURL(text)
	return b.address, b.secure, err
}

// DialBroker connects to the URL of an MQTT broker. It uses tlsConfig only if the scheme asks for TLS.
func DialBroker(ctx context.Context, url string, tlsConfig *tls.Config) (net.Conn, error) {
	return (*Proxy)(nil).DialBroker(ctx, url, tlsConfig)
}

// DialBroker connects to the URL of an MQTT broker through the proxy. A TLS scheme uses tlsConfig.
func (p *Proxy) DialBroker(ctx context.Context, url string, tlsConfig *tls.Config) (net.Conn, error) {
	b, err := parseBrokerURL(url)
	if err != nil {
		return nil, fmt.Errorf("the address %w", err)
	}
	if !b.secure {
		tlsConfig = nil
	}
	conn, err := p.DialTLS(ctx, b.address, tlsConfig)
	if err != nil || b.webSocket == nil {
		return conn, err
	}
	web, err := upgradeToWebSocket(ctx, conn, b.webSocket)
	if err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("%s did not accept a WebSocket connection; check the port and the path: %w", b.webSocket, err)
	}
	return web, nil
}

// upgradeToWebSocket runs the WebSocket handshake on conn, which is already past any proxy and TLS handshake.
func upgradeToWebSocket(ctx context.Context, conn net.Conn, u *url.URL) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	dialled := func(context.Context, string, string) (net.Conn, error) { return struct{ net.Conn }{conn}, nil }
	client := HTTPClient(nil, 1)
	client.Transport = &http.Transport{DialContext: dialled, DialTLSContext: dialled, MaxResponseHeaderBytes: 64 << 10}
	ws, _, err := websocket.Dial(ctx, u.String(), &websocket.DialOptions{HTTPClient: client, Subprotocols: []string{"mqtt"}}) //nolint:bodyclose // the library closes it
	if err != nil {
		return nil, err
	}
	return &webSocketConn{Conn: conn, ws: ws, stream: websocket.NetConn(context.WithoutCancel(ctx), ws, websocket.MessageBinary)}, nil
}

// webSocketConn presents a WebSocket as a byte stream. It uses the deadlines of the underlying connection,
// because the library's own do not fail with os.ErrDeadlineExceeded.
type webSocketConn struct {
	net.Conn
	ws     *websocket.Conn
	stream net.Conn
}

func (w *webSocketConn) Read(b []byte) (int, error)  { return w.stream.Read(b) }
func (w *webSocketConn) Write(b []byte) (int, error) { return w.stream.Write(b) }

// NetConn returns the connection that carries the WebSocket, as tls.Conn does.
func (w *webSocketConn) NetConn() net.Conn { return w.Conn }

// Close skips the closing handshake, which would wait for a server that may be gone.
func (w *webSocketConn) Close() error {
	err := w.Conn.Close()
	_ = w.ws.CloseNow() // it ends the library's goroutines; the socket is closed already
	return err
}
