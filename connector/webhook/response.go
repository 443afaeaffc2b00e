package webhook

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/dial"
	"github.com/mqcluster/mqcluster/internal/httpreply"
)

// checkResponse returns nil for a success, and a *sink.RejectedError if the status rejects the content. Any
// other failure may affect all messages, so it returns a *sink.BusyError, and the connector retries later.
func (h *Hook) checkResponse(req *http.Request, resp *http.Response) error {
	code, mediaType := resp.StatusCode, req.Header.Get("Content-Type")
	failure := httpreply.Check(resp, h.expect)
	if failure == nil {
		h.acceptedType.Store(&mediaType)
		return nil
	}
	reason, inBody := failure.Reason, failure.Kind == httpreply.BadBody
	rejected := failure.Kind == httpreply.BadStatus && h.isRejection(code, mediaType)
	// Quote the body only where it helps: InfluxDB explains its errors, but a generic error page does not.
	if failure.Body != "" && failure.Kind != httpreply.WebPage && (rejected || inBody || h.encoder.format == spec.FormatInflux) {
		reason = fmt.Errorf("%w: %.200s", reason, h.redact(req, failure.Body))
	}
	if rejected {
		return &sink.RejectedError{Reason: reason}
	}
	busy := &sink.BusyError{Reason: fmt.Errorf("%w%s", reason, remedyFor(failure.Kind, code, mediaType)), RetryAfter: dial.RetryAfter(resp)}
	if (code == http.StatusInternalServerError || code == http.StatusConflict || inBody) && busy.RetryAfter <= 0 {
		return &sink.AmbiguousError{Err: busy} // A single message may be the cause.
	}
	return busy
}

// isRejection reports whether an HTTP status means that the message is at fault, rather than the server.
func (h *Hook) isRejection(code int, mediaType string) bool {
	switch code {
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity, http.StatusRequestHeaderFieldsTooLarge:
		return true
	case http.StatusUnsupportedMediaType:
		// The type can vary by message. If the server has accepted another type, this message is at fault.
		if accepted := h.acceptedType.Load(); accepted != nil && *accepted != mediaType {
			return true
		}
	}
	return slices.Contains(h.spec.Reject, code)
}

// remedyFor returns advice to append to the error for a failed response, or "".
func remedyFor(failure httpreply.Kind, code int, mediaType string) string {
	const ifSuccess = "; if this response means success, set webhook.expect"
	switch {
	case failure == httpreply.WebPage, failure == httpreply.BadStatus && code == http.StatusSeeOther:
		return ": check the URL, and whether the server or a proxy requires a login" + ifSuccess
	case failure == httpreply.BadBody, failure == httpreply.BadStatus && code/100 == 2:
		return ifSuccess
	}
	switch code {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusGone:
		return ": check the URL and the credentials"
	case http.StatusProxyAuthRequired:
		return ": check the user in proxy, and proxy_password_file"
	case http.StatusUnsupportedMediaType:
		return fmt.Sprintf(": it does not accept %.80s, so check format and Content-Type", mediaType)
	case http.StatusMovedPermanently, http.StatusFound, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		return ": redirects are not followed, so set url to the final address"
	}
	return ""
}

// redact hides any secrets of req in text, which is from the server's response.
func (h *Hook) redact(req *http.Request, text string) string {
	secrets := []string{h.spec.Secrets.Path, req.URL.Path, h.spec.Secrets.Password, h.spec.Secrets.Token, req.Header.Get("Authorization")}
	for _, values := range h.headers {
		secrets = append(secrets, values...)
	}
	if plain, err := url.QueryUnescape(h.spec.Secrets.Path); err == nil {
		secrets = append(secrets, plain)
	}
	return dial.Redact(text, secrets...)
}
