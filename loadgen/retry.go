package loadgen

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"syscall"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
)

// reconnectBackoff imitates a device that an overloaded broker has refused: growing delays, with jitter.
var reconnectBackoff = backoff.Policy{First: 100 * time.Millisecond, Max: 5 * time.Second, Jitter: true}

// connackError is the reason code of a CONNACK that refuses the connection.
type connackError byte

func (e connackError) Error() string {
	return fmt.Sprintf("the broker refused the connection with code 0x%02x: check --username, --password-file and the client certificate", byte(e))
}

// isRetryable reports whether a connection attempt failed because the broker was overloaded or slow, so that
// a device would try again. Rejected credentials are final. So is a closed port, which is usually a user's
// mistake.
func isRetryable(err error) bool {
	if code, ok := errors.AsType[connackError](err); ok {
		return slices.Contains([]connackError{3, 0x88, 0x89, 0x97, 0x9f}, code) // unavailable (MQTT 3), unavailable, busy, quota, rate
	}
	var timeout net.Error
	for _, cause := range []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE} {
		if errors.Is(err, cause) {
			return true
		}
	}
	return errors.As(err, &timeout) && timeout.Timeout()
}

// retryConnect calls connect, with backoff, until it succeeds, returns an error that is not retryable, or has
// been failing for dialTimeout. It counts the retryable failures in r.refusals.
func (r *run) retryConnect(ctx context.Context, connect func() error) error {
	from := time.Now()
	for n := 0; ; n++ {
		err := connect()
		if err == nil || !isRetryable(err) {
			return err
		}
		r.refusals.Add(1)
		if time.Since(from) > dialTimeout {
			return fmt.Errorf("connection attempts were refused for %v; last error: %w", dialTimeout, err)
		}
		if !reconnectBackoff.Wait(ctx, n) {
			return context.Cause(ctx)
		}
	}
}
