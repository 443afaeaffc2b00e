package mesh

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"
)

func TestWhoIsAStranger(t *testing.T) {
	m := &Mesh{peerIPs: map[string]string{"a": "192.0.2.1", "b": "127.0.0.1"}}
	foreign := errors.New("tls: failed to verify certificate")
	for _, tt := range []struct {
		host string
		err  error
		want bool
	}{
		{"192.0.2.9", foreign, true},
		{"192.0.2.9", errNoProtocol, true},
		{"127.0.0.1", foreign, true},
		{"192.0.2.1", foreign, false},
		{"192.0.2.9", io.EOF, false},
		{"192.0.2.9", context.DeadlineExceeded, false},
		{"127.0.0.1", &net.OpError{Op: "write", Err: syscall.EPIPE}, false},
	} {
		if got := m.isStranger(tt.host, fmt.Errorf("handshake: %w", tt.err)); got != tt.want {
			t.Errorf("%s with %q: %v", tt.host, tt.err, got)
		}
	}
}
