//go:build linux

package interop

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"

	"github.com/coder/websocket"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// dial connects over TCP, or as the words of a script want it, if the node has that.
func (n *node) dial(version byte, words []string) (*rawmqtt.Client, error) {
	switch {
	case n.ws != "" && slices.Contains(words, "ws"):
		return dialWeb("ws://"+n.ws, version)
	case n.wss != "" && slices.Contains(words, "wss"):
		return dialWeb("wss://"+n.wss, version)
	}
	return rawmqtt.Dial(context.Background(), n.tcp, nil, version)
}

func dialWeb(url string, version byte) (*rawmqtt.Client, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	// Whose certificate it is does not matter here.
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	ws, _, err := websocket.Dial(ctx, url, &websocket.DialOptions{Subprotocols: []string{"mqtt"}, HTTPClient: &http.Client{Transport: transport}})
	if err != nil {
		return nil, err
	}
	return rawmqtt.New(webConn{websocket.NetConn(context.Background(), ws, websocket.MessageBinary), ws}, version), nil
}

// webConn is a WebSocket that is closed as a socket is: without a word.
type webConn struct {
	net.Conn
	ws *websocket.Conn
}

func (c webConn) Close() error { return c.ws.CloseNow() }
