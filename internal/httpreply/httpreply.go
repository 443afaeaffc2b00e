// Package httpreply decides whether an HTTP server has accepted what was sent to it. A 2xx status
// alone does not show that: login pages and chat robots answer 200 and store nothing.
package httpreply

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// maxBody is how many bytes of a response are examined.
const maxBody = 64 << 10

// Expect describes a successful response. Unless it is the zero value, it replaces the default checks.
type Expect struct {
	Status []int          // empty means any 2xx
	Body   *regexp.Regexp // nil means any body
}

// Kind classifies a Failure by the part of the response that shows it.
type Kind int

// The kinds of Failure.
const (
	// BadStatus is an unsuccessful status, which includes redirects.
	BadStatus Kind = iota
	// WebPage is HTML with a successful status.
	WebPage
	// BadBody is a body that reports an error, or is not the expected one, with a successful status.
	BadBody
	// Incomplete is a body that could not be read.
	Incomplete
)

// Failure is a response that does not confirm the request.
type Failure struct {
	Kind Kind
	// Reason contains no text from the server.
	Reason error
	// Body may repeat secrets of the request, so redact it before showing it.
	Body string
}

// Check reads the response and returns nil if it confirms the request. The caller closes the body.
func Check(response *http.Response, want Expect) *Failure {
	code := response.StatusCode
	body, err := io.ReadAll(io.LimitReader(response.Body, maxBody))
	body = bytes.TrimSpace(bytes.TrimPrefix(body, []byte("\uFEFF")))
	text := strings.TrimRight(" "+http.StatusText(code), " ")
	fail := func(kind Kind, detail string) *Failure {
		return &Failure{Kind: kind, Reason: fmt.Errorf("%w%s", fault.ServerStatus.New(code, text), detail), Body: string(body)}
	}
	goodStatus := code/100 == 2
	if len(want.Status) > 0 {
		goodStatus = slices.Contains(want.Status, code)
	}
	switch {
	case !goodStatus:
		return fail(BadStatus, "")
	case want.Body != nil && want.Body.Match(body), want.Body == nil && len(want.Status) > 0:
		return nil
	case err != nil:
		return fail(Incomplete, ", but the rest of the response did not arrive")
	case isWebPage(body):
		return fail(WebPage, " with a web page")
	case reportsError(response, body):
		return fail(BadBody, " with an error")
	case want.Body != nil:
		return &Failure{Kind: BadBody, Reason: fault.ServerBodyUnexpected.New(code, text), Body: string(body)}
	}
	return nil
}

// pageTags matches XHTML, and the HTML fragments with which a server asks for a login.
var pageTags = regexp.MustCompile(`(?i)<html|<meta\s+http-equiv|<form\s[^>]*action`)

// isWebPage reports whether body is HTML or XHTML. It ignores the Content-Type, because Slack, Flask, Express
// and PHP label a plain "OK" as text/html.
func isWebPage(body []byte) bool {
	if !bytes.HasPrefix(body, []byte("<")) {
		return false
	}
	return strings.HasPrefix(http.DetectContentType(body), "text/html") || pageTags.Match(body)
}
