package spec

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/mqcluster/mqcluster/internal/dial"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/httpreply"
)

// Webhook configures a sink that sends HTTP requests, by default one POST per message, one at a time.
type Webhook struct {
	URL     string `yaml:"url" json:"url"`
	Login   `yaml:",inline"`
	Timeout Duration `yaml:"timeout,omitempty" json:"timeout,omitempty"`
	Method  string   `yaml:"method,omitempty" json:"method,omitempty"`

	// The values of both are stored as secrets, except Content-Type, because Headers may hold an API key.
	Headers        map[string]string `yaml:"headers,omitempty" json:"-"`
	HeaderFiles    map[string]string `yaml:"header_files,omitempty" json:"-"`
	ContentType    string            `yaml:"-" json:"content_type,omitempty"`
	UserProperties bool              `yaml:"user_properties,omitempty" json:"user_properties,omitempty"`

	// Format is read by Spec.WebhookFormat, and Body by Spec.WebhookTemplate.
	Format string `yaml:"format,omitempty" json:"format,omitempty"`
	Body   string `yaml:"body,omitempty" json:"body,omitempty"`
	Influx Influx `yaml:"influx,omitempty" json:"influx,omitzero"`

	// Batch limits the messages per request, and Parallel the requests in flight. 0 means 1.
	Batch    int  `yaml:"batch,omitempty" json:"batch,omitempty"`
	Parallel int  `yaml:"parallel,omitempty" json:"parallel,omitempty"`
	Rate     Rate `yaml:"rate,omitempty" json:"rate,omitempty"`
	// Reject lists additional HTTP statuses with which this server permanently rejects a message.
	Reject []int `yaml:"reject,omitempty" json:"reject,omitempty"`
	// Expect describes a successful response, in place of the default checks.
	Expect Expect `yaml:"expect,omitempty" json:"expect,omitzero"`
}

// Expect defines a successful response: its allowed statuses, and a regular expression for its body.
type Expect struct {
	Status []int  `yaml:"status,omitempty" json:"status,omitempty"`
	Body   string `yaml:"body,omitempty" json:"body,omitempty"`
}

// IsZero reports whether no expectation is configured.
func (e Expect) IsZero() bool { return len(e.Status) == 0 && e.Body == "" }

// Compile validates e and compiles its regular expression. Errors are worded for the connector's author.
func (e Expect) Compile() (want httpreply.Expect, err error) {
	if slices.ContainsFunc(e.Status, func(status int) bool { return status < 200 || status > 499 }) {
		return want, errors.New("webhook.expect.status must list HTTP status codes from 200 to 499, such as [303]")
	}
	if want.Status = e.Status; e.Body != "" {
		if want.Body, err = regexp.Compile(e.Body); err != nil {
			return want, fmt.Errorf("webhook.expect.body must be a regular expression: %w", err)
		}
	}
	return want, nil
}

// Upper limits for Webhook.Batch and Webhook.Parallel.
const (
	maxBatch    = 5000
	maxParallel = 256
)

func (s *Spec) checkWebhook() error {
	w := s.Webhook
	u, err := url.Parse(w.URL)
	switch {
	case err != nil || !fullMatch(`https?`, u.Scheme) || u.Hostname() == "":
		return fault.WebhookURLInvalid.New()
	case u.User != nil:
		return fault.WebhookURLHasLogin.New()
	case w.Timeout < 0 || w.Timeout > Duration(time.Minute):
		return fault.WebhookTimeoutInvalid.New(w.Timeout)
	case !fullMatch(`|POST|PUT|PATCH`, w.Method):
		return fmt.Errorf("invalid webhook.method %.20q: use POST, PUT or PATCH", w.Method)
	case w.Batch < 0 || w.Batch > maxBatch:
		return fault.WebhookBatchInvalid.New(w.Batch, maxBatch)
	case w.Parallel < 0 || w.Parallel > maxParallel:
		return fault.WebhookParallelInvalid.New(w.Parallel, maxParallel)
	case slices.ContainsFunc(w.Reject, func(status int) bool { return status < 400 || status > 599 }):
		return errors.New("webhook.reject must list HTTP status codes from 400 to 599, such as [409]")
	case w.UserProperties && w.Batch > 1:
		return errors.New("webhook.user_properties sets per-message headers, which is not possible in a batch: use format json, which includes the properties in the body")
	}
	_, err = w.Expect.Compile()
	return cmp.Or(err, w.Login.check(u.Scheme == "https", w.User), w.checkHeaders(), s.checkWebhookBody())
}

// loadSecrets moves the URL's path and query to w.Secrets, and loads the headers into it.
func (w *Webhook) loadSecrets(read func(name string) (string, error)) error {
	u, err := url.Parse(w.URL)
	if err != nil {
		return err
	}
	w.URL, w.Secrets.Path = u.Scheme+"://"+u.Host, u.RequestURI()
	return w.loadHeaders(read)
}

const (
	contentType  = "Content-Type"
	maxHeaderLen = 16 << 10 // bytes in a value
	// messageHeaders matches the headers that identify the message.
	messageHeaders = `Idempotency-Key|Mqtt-.*|Mqcluster-.*`
)

// checkHeaders validates the custom headers and sets w.ContentType. Its errors never quote a secret value,
// nor an invalid name, which might be a whole header line.
func (w *Webhook) checkHeaders() error {
	seen := map[string]bool{}
	for _, given := range slices.Concat(slices.Sorted(maps.Keys(w.Headers)), slices.Sorted(maps.Keys(w.HeaderFiles))) {
		name := http.CanonicalHeaderKey(given)
		value, inline := w.Headers[given]
		switch {
		case !httpguts.ValidHeaderFieldName(name):
			return fault.WebhookHeaderNameInvalid.New()
		case seen[name]:
			return fmt.Errorf("the webhook sets the header %s twice: remove one", name)
		case dial.IsTransportHeader(name) || fullMatch(messageHeaders, name):
			return fault.WebhookHeaderReserved.New(name)
		case name == "Authorization" && (w.User != "" || w.TokenFile != "" || w.OAuth != nil):
			return fault.WebhookHeaderOfLogin.New(name)
		case !inline && name == contentType:
			return fmt.Errorf("%s is not a secret: move it to webhook.headers", name)
		case !inline && w.HeaderFiles[given] == "":
			return fmt.Errorf("webhook.header_files specifies no file for %s", name)
		case inline:
			if err := checkHeader(name, value); err != nil {
				return err
			}
		}
		if seen[name] = true; name == contentType {
			w.ContentType = value
		}
	}
	return nil
}

func checkHeader(name, value string) error {
	if strings.TrimSpace(value) == "" || len(value) > maxHeaderLen || !httpguts.ValidHeaderFieldValue(value) {
		return fault.WebhookHeaderValueInvalid.New(name, maxHeaderLen)
	}
	if kind, _, err := mime.ParseMediaType(value); name == contentType && (err != nil || !strings.Contains(kind, "/")) {
		return fault.WebhookMediaTypeInvalid.New(name, value)
	}
	return nil
}

// loadHeaders reads the header files, and stores all headers except Content-Type in w.Secrets.Headers.
func (w *Webhook) loadHeaders(read func(name string) (string, error)) error {
	values := map[string]string{}
	maps.Copy(values, w.Headers)
	for _, name := range slices.Sorted(maps.Keys(w.HeaderFiles)) {
		var value string
		if err := (fileRef{"header_files." + name, w.HeaderFiles[name], &value, true}).load(read); err != nil {
			return err
		}
		if err := checkHeader(name, value); err != nil {
			return err
		}
		values[name] = value
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if !strings.EqualFold(name, contentType) {
			w.Secrets.Headers += name + ": " + strings.Trim(values[name], " \t") + "\n"
		}
	}
	return nil
}

// SecretHeaders returns the custom headers except Content-Type. The secrets must be loaded or decrypted.
func (w *Webhook) SecretHeaders() http.Header {
	h := http.Header{}
	for line := range strings.Lines(w.Secrets.Headers) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		h.Set(name, value)
	}
	return h
}
