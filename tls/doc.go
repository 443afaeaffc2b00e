// Package mtls creates, stores and verifies a cluster's certificates, and builds the TLS configurations for
// the mesh between nodes, for joining, and for client listeners. Certificates can be replaced at run time,
// and apply from the next handshake on.
//
// It opens no sockets, starts no goroutines, and knows nothing of MQTT, the Raft log or permissions:
// revocation and membership are supplied as callbacks. Each certificate from the cluster CA has one
// mqcluster:// URI that states its kind, and a certificate of one kind is never accepted as another.
package mtls

import (
	"errors"
	"fmt"
	"time"
)

// These errors classify problems with a certificate, a key or a join token. The errors that the package
// returns have their own, fuller message, and match one of these with errors.Is.
var (
	ErrExpired       = errors.New("certificate expired")
	ErrNotYetValid   = errors.New("certificate not yet valid")
	ErrRevoked       = errors.New("certificate revoked")
	ErrNoCertificate = errors.New("no certificate")
	ErrUntrusted     = errors.New("certificate signed by an unknown authority")
	ErrWrongKind     = errors.New("wrong type of certificate")
	ErrWrongPeer     = errors.New("certificate belongs to a different node")
	ErrWrongName     = errors.New("name not in certificate")
	ErrPin           = errors.New("cluster CA does not match the join token")
	ErrExposedKey    = errors.New("key readable by others")
	ErrKeyMismatch   = errors.New("key does not match the certificate")
	ErrProtocol      = errors.New("no mesh protocol in common")
	ErrBadToken      = errors.New("malformed join token")
)

// kindError is an error that matches a sentinel error (kind) and an optional cause with errors.Is, without
// including their texts in its message.
type kindError struct {
	kind  error
	cause error
	text  string
	code  string // see Classify
}

func (f *kindError) Error() string { return f.text }

func (f *kindError) Unwrap() []error {
	if f.cause == nil {
		return []error{f.kind}
	}
	return []error{f.kind, f.cause}
}

// failf returns an error with the formatted message, which matches the sentinel error kind.
func failf(kind error, format string, args ...any) error {
	return &kindError{kind: kind, text: fmt.Sprintf(format, args...)}
}

// failWith returns an error like err, which also matches the sentinel error kind.
func failWith(kind, err error) error { return &kindError{kind: kind, cause: err, text: err.Error()} }

// failHandshake is like failf, for a cause that has a code for Classify.
func failHandshake(kind error, code, format string, args ...any) error {
	return &kindError{kind: kind, text: fmt.Sprintf(format, args...), code: code}
}

// formatTime formats t in UTC for error messages.
func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 MST") }
