package config

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/mqcluster/mqcluster/internal/dial"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

// loginPlaceholder matches the placeholders that an HTTP backend fills in. They are written as in EMQX.
var loginPlaceholder = regexp.MustCompile(`\$\{(username|password|clientid|peerhost)\}`)

func (h *HTTPSource) validateTemplates(v *validator) {
	const known = "use ${username}, ${password}, ${clientid} or ${peerhost}"
	hasUnknown := func(text string) bool { return strings.Contains(loginPlaceholder.ReplaceAllString(text, ""), "${") }
	// A client could otherwise choose the host or the path that is asked, with a name such as "..".
	path, query, _ := strings.Cut(h.URL, "?")
	v.check(!strings.Contains(path, "${"), "auth.sources.http.url has a placeholder before its query: move it after the ?, or to fields")
	v.check(!hasUnknown(query), "auth.sources.http.url has an unknown placeholder: %s", known)
	seen := map[string]bool{}
	for i, field := range h.Fields {
		name, value, hasValue := strings.Cut(field, "=")
		v.check(hasValue && name != "" && name == strings.TrimSpace(name) && !strings.Contains(name, "${") && !seen[name],
			"auth.sources.http.fields[%d] is invalid: use NAME=VALUE, such as user=${username}, and each name only once", i)
		v.check(!hasUnknown(value) && !slices.Contains([]string{"%u", "%P", "%c", "%a", "%r", "%p", "%C", "%d"}, value),
			"auth.sources.http.fields[%d] has an unknown placeholder: %s", i, known)
		seen[name] = true
	}
}

// SendsAddress reports whether a login request contains the client's address.
func (h *HTTPSource) SendsAddress() bool { return h.hasPlaceholder("${peerhost}") }

// SendsClientID reports whether a login request contains the client ID.
func (h *HTTPSource) SendsClientID() bool {
	return len(h.Fields) == 0 || h.hasPlaceholder("${clientid}")
}

func (h *HTTPSource) hasPlaceholder(placeholder string) bool {
	has := func(text string) bool { return strings.Contains(text, placeholder) }
	return has(h.URL) || slices.ContainsFunc(h.Fields, has)
}

// ReadHeaders returns the headers in HeadersFile, if that is set. Its errors do not quote the file, which holds secrets.
func (h *HTTPSource) ReadHeaders() (http.Header, error) {
	headers := http.Header{}
	if h.HeadersFile == "" {
		return headers, nil
	}
	text, err := textfile.Read(h.HeadersFile, 64<<10)
	if err != nil {
		return nil, fmt.Errorf("auth.sources.http.headers_file cannot be used: %w", err)
	}
	for i, line := range strings.Split(string(text), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		name, value, hasValue := strings.Cut(line, ":")
		name, value = http.CanonicalHeaderKey(name), strings.TrimSpace(value)
		problem := ""
		switch {
		case !hasValue || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value):
			problem = "is not a header: use NAME: VALUE, without quotes"
		case strings.Contains(value, "${"):
			problem = "has a placeholder, which only fields and url can have"
		case dial.IsTransportHeader(name) || strings.HasPrefix(name, "Content-"):
			problem = "sets a header such as Host, Connection or Content-Type: remove it, because the node sets those itself"
		case name == "Authorization" && h.TokenFile != "":
			problem = "sets Authorization, as token_file does: remove one of them"
		}
		if problem != "" {
			return nil, fmt.Errorf("line %d of auth.sources.http.headers_file %s", i+1, problem)
		}
		headers.Add(name, value)
	}
	return headers, nil
}
