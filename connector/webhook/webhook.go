// Package webhook sends messages to an HTTP server, at least once. Messages of one topic arrive in order, and
// so do all messages unless parallel requests are configured.
package webhook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/connector/bearer"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/dial"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/httpreply"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// Hook is a sink.Target that sends messages to one HTTP endpoint.
type Hook struct {
	// Pacer spaces all requests, including repeated ones. It may be nil.
	Pacer *ratelimit.Pacer
	// OnBisect receives the error of each request that Write splits. It may be nil.
	OnBisect func(error)

	spec    *spec.Webhook
	source  int64
	encoder *encoder
	headers http.Header // from the connector file
	expect  httpreply.Expect
	tokens  *bearer.Source
	client  *http.Client

	batch, parallel int
	sendPeriod      time.Duration
	onlyProxy       bool // Open connected only to the proxy, not to the server
	// maxInFlight limits concurrent requests. It is 1 until the oldest message is settled, so that a retry
	// neither floods a server that is down nor looks like progress while that message blocks the queue.
	maxInFlight int
	// acceptedType is the Content-Type of the last request that the server accepted.
	acceptedType atomic.Pointer[string]
}

// Open checks that the server is reachable, without sending it a request. source identifies this cluster's
// Raft log in message IDs, because the same positions occur in other Raft logs.
func Open(ctx context.Context, s *spec.Spec, source int64) (*Hook, error) {
	w := s.Webhook
	h := &Hook{spec: w, source: source, headers: w.SecretHeaders(), batch: max(w.Batch, 1), parallel: max(w.Parallel, 1), maxInFlight: 1, sendPeriod: sendPeriod}
	settings, err := w.TLS()
	if err != nil {
		return nil, err
	}
	proxy, err := w.ParseProxy()
	if err != nil {
		return nil, err
	}
	if h.encoder, err = newEncoder(s, source); err != nil {
		return nil, err
	}
	if h.expect, err = w.Expect.Compile(); err != nil {
		return nil, err
	}
	if h.tokens, err = bearer.New(&w.Login); err != nil {
		return nil, err
	}
	h.client = proxy.HTTPClient(settings, h.parallel)
	h.client.Timeout = cmp.Or(time.Duration(w.Timeout), 10*time.Second)
	if err := h.checkReachable(ctx, proxy, settings); err != nil {
		return nil, err
	}
	if _, err := h.tokens.Token(ctx); err != nil {
		return nil, err
	}
	return h, nil
}

// checkReachable opens and closes a connection to the server, with a TLS handshake for https.
func (h *Hook) checkReachable(ctx context.Context, proxy *dial.Proxy, settings *tls.Config) error {
	u, err := url.Parse(h.spec.URL)
	if err != nil {
		return err
	}
	port := "443"
	if u.Scheme == "http" {
		settings, port = nil, "80"
		// An HTTP proxy forwards plain requests itself and may refuse a tunnel, so connect only to the proxy.
		if via, err := url.Parse(h.spec.Proxy); err == nil && via.Scheme == "http" {
			u, proxy, h.onlyProxy = via, nil, true
		}
	}
	conn, err := proxy.DialTLS(ctx, net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port)), settings)
	if err == nil {
		_ = conn.Close()
	}
	return err
}

// MaxBatch returns the maximum messages for one Write. Parallel requests need many, to find enough topics.
func (h *Hook) MaxBatch() int {
	if h.parallel == 1 {
		return h.batch
	}
	return min(max(2*h.parallel*h.batch, 1000), 10_000)
}

// Close closes the idle connections.
func (h *Hook) Close() { h.client.CloseIdleConnections() }

// send sends messages in one HTTP request. It returns a *sink.RejectedError if one of them is at fault.
func (h *Hook) send(ctx context.Context, messages []*sink.Message) error {
	req, err := h.newRequest(ctx, messages)
	if err != nil {
		return err
	}
	if err := h.Pacer.Take(ctx); err != nil {
		return err
	}
	resp, err := h.client.Do(req)
	if e, is := errors.AsType[*url.Error](err); is && e.Timeout() {
		return fault.ServerTimeout.New(h.client.Timeout)
	} else if is {
		if text := h.redact(req, e.Err.Error()); text != e.Err.Error() {
			return errors.New(text) // It quotes a malformed response that echoes the request.
		}
		return e.Err // Omit the URL, which is secret.
	} else if err != nil {
		return err
	}
	defer resp.Body.Close()
	return h.checkResponse(req, resp)
}

// newRequest builds the HTTP request for messages, or returns a *sink.RejectedError if encoding fails.
func (h *Hook) newRequest(ctx context.Context, messages []*sink.Message) (*http.Request, error) {
	content, kind, err := h.encoder.encode(messages)
	if err != nil {
		return nil, &sink.RejectedError{Reason: err, Final: true}
	}
	req, err := http.NewRequestWithContext(ctx, cmp.Or(h.spec.Method, http.MethodPost), h.spec.URL+h.spec.Secrets.Path, bytes.NewReader(content))
	if err != nil {
		return nil, errors.New("invalid webhook.url") // err contains the secret path.
	}
	req.Header.Set("User-Agent", "mqcluster")
	req.Header.Set("Content-Type", cmp.Or(h.spec.ContentType, kind))
	if h.batch == 1 {
		h.setMessageHeaders(req.Header, messages[0])
	}
	if key := h.idempotencyKey(messages); key != "" {
		req.Header.Set("Idempotency-Key", key)
	}
	maps.Copy(req.Header, h.headers)
	switch token, err := h.tokens.Token(ctx); {
	case err != nil:
		return nil, err
	case token != "":
		req.Header.Set("Authorization", "Bearer "+token)
	case h.spec.User != "":
		req.SetBasicAuth(h.spec.User, h.spec.Secrets.Password)
	}
	return req, nil
}

func (h *Hook) setMessageHeaders(header http.Header, m *sink.Message) {
	header.Set("Mqtt-Topic", strings.ReplaceAll(url.PathEscape(m.Topic), "%2F", "/"))
	header.Set("Mqtt-Client", url.PathEscape(m.Publisher))
	header.Set("Mqtt-Qos", strconv.Itoa(int(m.QoS)))
	header.Set("Mqtt-Retain", strconv.FormatBool(m.Retain))
	header.Set("Mqcluster-Time", m.Time.UTC().Format(time.RFC3339Nano))
	if m.At != 0 {
		header.Set("Mqcluster-At", strconv.FormatUint(uint64(m.At), 10))
	}
	if h.spec.UserProperties {
		// All properties share one header, because a publisher must not choose the name of a header.
		for name, value := range codec.UserProperties(m.Properties) {
			header.Add("Mqtt-User-Property", percentEncode(name)+"="+percentEncode(value))
		}
	}
}

func percentEncode(b []byte) string {
	return strings.ReplaceAll(url.QueryEscape(string(b)), "+", "%20")
}

// idempotencyKey returns a header value that identifies exactly these messages by their Raft log positions,
// or "" if one of them has no position.
func (h *Hook) idempotencyKey(messages []*sink.Message) string {
	var positions []byte
	for _, m := range messages {
		if m.At == 0 {
			return ""
		}
		positions = binary.BigEndian.AppendUint64(positions, uint64(m.At))
	}
	id := messageView{messages[0], h.source}.ID()
	if len(messages) > 1 {
		sum := sha256.Sum256(positions)
		id += fmt.Sprintf("-%x", sum[:12])
	}
	return `"` + id + `"`
}
