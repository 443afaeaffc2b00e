package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// What a node is told of its certificate: only a refusal of it means that the node is no
// part of the cluster, for that costs it its data.
func TestCertificateError(t *testing.T) {
	remote := func(alert string) error { return &net.OpError{Op: "remote error", Err: errors.New("tls: " + alert)} }
	for _, tt := range []struct {
		err              error
		refused, removed bool
	}{
		{remote("bad certificate"), true, true},
		{fmt.Errorf("post: %w", remote("bad certificate")), true, true},
		{remote("expired certificate"), true, false},
		{remote("unknown certificate authority"), true, false},
		{&net.OpError{Op: "read", Err: errors.New("connection reset by peer")}, false, false},
		{nil, false, false},
	} {
		got := ExplainCertError(tt.err)
		if errors.Is(got, ErrPeerRefused) != tt.refused || errors.Is(got, ErrRemoved) != tt.removed {
			t.Errorf("%v: %v", tt.err, got)
		}
	}
}

// refusingNetwork connects to peers that reject this node's certificate.
type refusingNetwork struct{ net.Conn }

func (refusingNetwork) Dial(context.Context, string, string) (net.Conn, error) {
	conn, _ := net.Pipe()
	return refusingNetwork{conn}, nil
}

func (refusingNetwork) Write([]byte) (int, error) {
	return 0, &net.OpError{Op: "remote error", Err: errors.New("tls: bad certificate")}
}

func TestExpiredCertificateIsNoRemoval(t *testing.T) {
	for left, expired := range map[time.Duration]bool{-time.Hour: true, time.Hour: false} {
		var log bytes.Buffer
		c := &Consensus{
			deps: Deps{Network: refusingNetwork{}, CertExpiry: func() time.Time { return time.Now().Add(left) }},
			log:  slog.New(slog.NewTextHandler(&log, nil)), now: func() time.Duration { return 0 },
		}
		err := c.CheckHandshake(t.Context(), "n1")
		if !errors.Is(err, ErrPeerRefused) || errors.Is(err, ErrRemoved) == expired {
			t.Errorf("expired %v: %v", expired, err)
		}
		if line := log.String(); strings.Contains(line, "has expired") != expired || strings.Contains(line, "was removed") == expired {
			t.Errorf("expired %v: logged %s", expired, line)
		}
	}
}

func TestUnheard(t *testing.T) {
	removed := fmt.Errorf("%w: %w", ErrPeerRefused, ErrRemoved)
	other := fmt.Errorf("%w: clocks", ErrPeerRefused)
	for _, tt := range []struct {
		name    string
		answers map[string]error
		want    error
	}{
		{"nobody answers", map[string]error{"a": errors.New("connection refused")}, nil},
		{"all refuse", map[string]error{"a": other, "b": removed, "c": other}, removed},
		{"one listens", map[string]error{"a": removed, "b": nil}, nil},
		{"one refuses, one is away", map[string]error{"a": errors.New("connection refused"), "b": removed}, removed},
	} {
		var r handshakeResults
		for node, err := range tt.answers {
			r.record(node, err)
		}
		if got := r.refusalReason(); !errors.Is(got, tt.want) || (got == nil) != (tt.want == nil) {
			t.Errorf("%s: %v, want %v", tt.name, got, tt.want)
		}
	}
}

// deadNetwork connects to peers that say nothing.
type deadNetwork struct{}

func (deadNetwork) Dial(context.Context, string, string) (net.Conn, error) {
	conn, _ := net.Pipe()
	return conn, nil
}

func TestFormerLeaderIsNotWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Consensus{deps: Deps{Network: deadNetwork{}}}
		changed, began := make(chan struct{}), time.Now()
		time.AfterFunc(time.Second, func() { close(changed) })
		if _, err := c.dialLeader(t.Context(), "n1", changed, ProtoBatch); err == nil || time.Since(began) != time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}
