// Package webhook posts each message to an HTTP server: one at a time, in order, at least once.
package webhook

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/broker/codec"
	"github.com/mqcluster/mqcluster/connect/sink"
	"github.com/mqcluster/mqcluster/connect/spec"
	"github.com/mqcluster/mqcluster/outbound"
)

// Hook is a sink.Target.
type Hook struct {
	spec   *spec.Webhook
	client *http.Client
	source int64
}

// Open sees that the server can be reached, and sends it nothing. source tells the places of this
// log from those of another.
func Open(ctx context.Context, s *spec.Webhook, source int64) (*Hook, error) {
	settings, err := s.TLS()
	if err != nil {
		return nil, err
	}
	u, err := url.Parse(s.URL)
	if err != nil {
		return nil, err
	}
	port := "443"
	if u.Scheme == "http" {
		settings, port = nil, "80"
	}
	conn, err := outbound.DialTLS(ctx, net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port)), settings)
	if err != nil {
		return nil, err
	}
	_ = conn.Close()
	h := &Hook{s, outbound.HTTPClient(settings, 1), source}
	h.client.Timeout = cmp.Or(s.Timeout, 10*time.Second)
	return h, nil
}

// Batch implements sink.Target.
func (*Hook) Batch() int { return 1 }

// Close implements sink.Target.
func (h *Hook) Close() { h.client.CloseIdleConnections() }

// Write implements sink.Target.
func (h *Hook) Write(ctx context.Context, batch []sink.Message) error {
	m := &batch[0]
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, h.spec.URL+h.spec.Secrets.Path, bytes.NewReader(m.Payload))
	if err != nil {
		return err
	}
	h.describe(req, m)
	answer, err := h.client.Do(req)
	if e, is := errors.AsType[*url.Error](err); is && e.Timeout() {
		return fmt.Errorf("the server did not answer within %v", h.client.Timeout)
	} else if is {
		return e.Err // without the URL, which is secret
	} else if err != nil {
		return err
	}
	defer answer.Body.Close()
	said, _ := io.ReadAll(io.LimitReader(answer.Body, 64<<10)) // the status is what counts
	return judge(answer, said)
}

func (h *Hook) describe(req *http.Request, m *sink.Message) {
	set := req.Header.Set
	set("User-Agent", "mqcluster")
	set("Content-Type", contentType(m))
	set("Mqtt-Topic", strings.ReplaceAll(url.PathEscape(m.Topic), "%2F", "/"))
	set("Mqtt-Client", url.PathEscape(m.Publisher))
	set("Mqtt-Qos", strconv.Itoa(int(m.QoS)))
	set("Mqtt-Retain", strconv.FormatBool(m.Retain))
	set("Mqcluster-Time", m.Time.UTC().Format(time.RFC3339Nano))
	if m.At != 0 {
		set("Mqcluster-At", strconv.FormatUint(uint64(m.At), 10))
		set("Idempotency-Key", fmt.Sprintf(`"%d-%d"`, h.source, m.At))
	}
	if secrets := h.spec.Secrets; secrets.Token != "" {
		set("Authorization", "Bearer "+secrets.Token)
	} else if h.spec.User != "" {
		req.SetBasicAuth(h.spec.User, secrets.Password)
	}
}

// contentType is the publisher's, written anew so that it is a valid header, or else a guess.
func contentType(m *sink.Message) string {
	if kind, parameters, err := mime.ParseMediaType(codec.ContentType(m.Properties)); err == nil && strings.Contains(kind, "/") {
		return mime.FormatMediaType(kind, parameters)
	}
	if json.Valid(m.Payload) {
		return "application/json"
	}
	return "application/octet-stream"
}

// judge says what an answer means. A token that has ended or a service that is being deployed
// would refuse every message: such answers are waited out like a server's own errors.
func judge(answer *http.Response, said []byte) error {
	code := answer.StatusCode
	reason := fmt.Sprintf("the server answered %d %s", code, http.StatusText(code))
	switch code {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusGone:
		return errors.New(reason + ": check the URL and the credentials")
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests:
	default:
		if code/100 == 2 {
			return nil
		}
		if code/100 == 4 {
			return &sink.Unfit{Reason: strings.TrimSuffix(fmt.Sprintf("%s: %.200s", reason, bytes.TrimSpace(said)), ": ")}
		}
	}
	busy, after := &sink.Busy{Reason: reason}, answer.Header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(after, 10, 31); err == nil {
		busy.For = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(after); err == nil {
		busy.For = time.Until(at)
	}
	return busy
}
