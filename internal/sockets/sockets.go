// Package sockets opens the connections and listeners of a node or a command. They are the operating system's,
// unless the context carries another Stack. That is how a test runs whole nodes on a network in memory.
package sockets

import (
	"context"
	"crypto/tls"
	"net"
)

// Stack replaces the operating system's network. Its methods are those of net.Dialer and net.ListenConfig.
type Stack interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
	Listen(ctx context.Context, network, address string) (net.Listener, error)
}

type stackKey struct{}

// WithStack returns a context in which sockets are opened on s. With nil they are the operating system's.
// A component that outlives the context of its Open keeps the stack with context.WithoutCancel.
func WithStack(ctx context.Context, s Stack) context.Context {
	return context.WithValue(ctx, stackKey{}, s)
}

// StackOf returns the Stack that ctx carries, or nil.
func StackOf(ctx context.Context) Stack {
	s, _ := ctx.Value(stackKey{}).(Stack)
	return s
}

// Listen is config.Listen. A Stack ignores config.
func Listen(ctx context.Context, config net.ListenConfig, network, address string) (net.Listener, error) {
	if s := StackOf(ctx); s != nil {
		return s.Listen(ctx, network, address)
	}
	return config.Listen(ctx, network, address)
}

// Dial connects to address with the default options. It fits http.Transport.DialContext.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return DialWith(ctx, net.Dialer{}, network, address)
}

// DialWith is dialer.DialContext. A Stack observes only the dialer's Timeout.
func DialWith(ctx context.Context, dialer net.Dialer, network, address string) (net.Conn, error) {
	s := StackOf(ctx)
	if s == nil {
		return dialer.DialContext(ctx, network, address)
	}
	if dialer.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, dialer.Timeout)
		defer cancel()
	}
	return s.DialContext(ctx, network, address)
}

// DialTLS connects over TCP and completes a TLS handshake, both before ctx ends. Without a ServerName in
// config, the host of address is used.
func DialTLS(ctx context.Context, address string, config *tls.Config) (*tls.Conn, error) {
	raw, err := Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName, _, _ = net.SplitHostPort(address) // Dial has validated the address
	}
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return conn, nil
}
