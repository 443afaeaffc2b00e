package backend

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/dial"
)

// httpBackend checks logins at an HTTP service, in mqcluster's own protocol, EMQX's or mosquitto-go-auth's.
type httpBackend struct {
	config.HTTPSource
	maxRequests int
	client      atomic.Pointer[http.Client] // recreated after a failure, which reloads the CAs
}

// maxResponseBytes limits what one user can add to the Raft log and to the memory of every node.
const maxResponseBytes = 64 << 10

// denials has the words with which a response's body refuses a login.
var denials = map[string]error{"deny": ErrDeniedFinally, "ignore": errIgnored, "false": ErrDenied}

type requestFields map[string]any

// fillIn replaces the placeholders of a template with the values of l, each passed through escape. It makes one pass, so
// a placeholder in a value stays text.
func (l Login) fillIn(template string, escape func(string) string) string {
	return strings.NewReplacer("${username}", escape(l.User), "${password}", escape(string(l.Password)),
		"${clientid}", escape(l.ClientID), "${peerhost}", escape(l.Address)).Replace(template)
}

// loginRequest returns the URL and the fields with which the service is asked about l.
func (s *httpBackend) loginRequest(l Login) (endpoint string, fields requestFields) {
	endpoint = l.fillIn(s.URL, url.QueryEscape)
	if len(s.Fields) == 0 {
		return endpoint, requestFields{"username": l.User, "password": string(l.Password), "clientid": l.ClientID}
	}
	fields = requestFields{}
	for _, field := range s.Fields {
		name, template, _ := strings.Cut(field, "=")
		fields[name] = l.fillIn(template, func(value string) string { return value })
	}
	return endpoint, fields
}

func (s *httpBackend) check(ctx context.Context, l Login) (Account, error) {
	a, err := s.ask(ctx, l)
	// The old broker sees a node's address, so it cannot repeat a decision by the client's.
	if errors.Is(err, ErrDenied) && !errors.Is(err, errIgnored) && !errors.Is(err, ErrDeniedFinally) && s.SendsAddress() {
		err = errorOfKind(ErrDeniedFinally, "%v", err)
	}
	return a, err
}

func (s *httpBackend) ask(ctx context.Context, l Login) (a Account, err error) {
	endpoint, login := s.loginRequest(l)
	status, body, err := s.send(ctx, endpoint, login)
	switch {
	case err != nil:
	case s.EMQX:
		a, err = parseEMQXResponse(status, body, time.Now())
	case s.EMQX4:
		err = parseEMQX4Response(status, body)
	case s.GoAuth != "":
		err = s.parseGoAuthResponse(status, body)
	default:
		a.Grant, err = parseNativeResponse(status, body, l.User)
	}
	if err == nil {
		a.Tenant, err = s.parseCommonFields(body)
	}
	if err == nil && (s.EMQX4 || s.GoAuth != "") {
		a.Grant, err = s.askForPermissions(ctx, l)
	}
	if err != nil {
		return Account{}, err
	}
	if auth.IsAssignedID(l.ClientID) { // The answer is stored for all assigned IDs, so it must not name this one.
		for i := range a.Rules {
			a.Rules[i].Filter = strings.ReplaceAll(a.Rules[i].Filter, l.ClientID, "%c")
		}
	}
	return a, nil
}

// parseCommonFields returns the tenant that an accepting response names. It refuses the fields with which a service for
// EMQX keeps clients apart, in every mode, because the clients would share their topics or sessions here.
func (s *httpBackend) parseCommonFields(body []byte) (tenant string, err error) {
	fields, _ := scalarFields(body) // Any other body has no fields.
	for _, name := range []string{"mountpoint", "clientid_override"} {
		if value := fields[name]; value != nil && fmt.Sprint(value) != "" && name != s.TenantField {
			return "", unusableError("it has the field %s, which is not supported: keep clients apart with tenants or ACL rules", name)
		}
	}
	if s.TenantField != "" {
		tenant, _ = fields[s.TenantField].(string)
	}
	return tenant, nil
}

// parseNativeResponse parses the response of a service that was written for mqcluster.
func parseNativeResponse(status int, body []byte, user string) (g auth.Grant, err error) {
	var answer struct {
		User         string
		Roles, Rules []string
	}
	switch {
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return g, deniedStatusError(status)
	case status != http.StatusOK:
		return g, statusError(status)
	case json.Unmarshal(body, &answer) != nil || answer.User == "":
		return g, unusableError(`it is not {"user":…,"roles":[…],"rules":[…]}: set emqx or emqx4 for an EMQX service, or go_auth for a mosquitto-go-auth service`)
	case answer.User != user:
		return g, fmt.Errorf("%w (the service spells the name %.80q)", ErrDenied, answer.User)
	}
	if err := checkBodyForDenial(body); err != nil {
		return g, err
	}
	for _, text := range answer.Rules {
		rule, err := auth.ParseRule(text)
		if err != nil {
			return g, unusableError("it contains an invalid rule: %v", err)
		}
		g.Rules = append(g.Rules, rule)
	}
	if err := auth.ValidRoles(answer.Roles); err != nil {
		return g, unusableError("%v", err)
	}
	g.Roles = answer.Roles
	return g, nil
}

// checkBodyForDenial returns ErrDenied if body denies the login in the convention of any supported broker.
// Every mode calls it before accepting a login, because the mode may be misconfigured.
func checkBodyForDenial(body []byte) error {
	body = bytes.TrimSpace(bytes.TrimPrefix(body, []byte("\ufeff")))
	words := []string{strings.Trim(string(body), `"`)}
	object, isJSON := scalarFields(body)
	if !isJSON {
		form, _ := url.ParseQuery(string(body)) // a partial result is enough
		words = append(words, form["result"]...)
	}
	for key, value := range object {
		if strings.EqualFold(key, "result") || strings.EqualFold(key, "ok") {
			words = append(words, fmt.Sprint(value))
		}
	}
	for _, word := range words {
		if word = strings.ToLower(strings.TrimSpace(word)); denials[word] != nil {
			return fmt.Errorf("%w (the service responded with %q)", denials[word], word)
		}
	}
	return nil
}

// scalarFields returns the fields of a JSON object, and whether body is one. A field that is a list or an object stays
// undecoded, because it may have hundreds of rules.
func scalarFields(body []byte) (fields map[string]any, isObject bool) {
	var raw map[string]json.RawMessage
	if json.Unmarshal(bytes.TrimPrefix(body, []byte("\ufeff")), &raw) != nil {
		return nil, false
	}
	fields = make(map[string]any, len(raw))
	for name, text := range raw {
		var value any = text
		if text[0] != '[' && text[0] != '{' {
			value = nil
			_ = json.Unmarshal(text, &value) // It is valid.
		}
		fields[name] = value
	}
	return fields, true
}

// isDenialStatus reports whether an HTTP status denies the login: any 4xx but 408 and 429, which signal load.
func isDenialStatus(status int) bool {
	return status/100 == 4 && status != http.StatusRequestTimeout && status != http.StatusTooManyRequests
}

func deniedStatusError(status int) error {
	return fmt.Errorf("%w (%w)", ErrDenied, statusError(status))
}

func superuserGrant() auth.Grant {
	return auth.Grant{Rules: rulesForAllTopics(true)}
}

// rulesForAllTopics allows or denies what EMQX means by all topics, which include those that begin with $.
func rulesForAllTopics(allow bool) []auth.Rule {
	return []auth.Rule{
		{Allow: allow, Action: auth.Both, Filter: "#"}, {Allow: allow, Action: auth.Both, Filter: "$+/#"},
		{Allow: allow, Action: auth.Subscribe, Filter: "$SYS/#"},
	}
}

func statusError(status int) error {
	return fmt.Errorf("the service responded with %d %s", status, http.StatusText(status))
}

func (s *httpBackend) send(ctx context.Context, endpoint string, fields requestFields) (status int, body []byte, err error) {
	req, err := s.newRequest(ctx, endpoint, fields)
	if err != nil {
		return 0, nil, err
	}
	client := s.client.Load()
	if client == nil {
		settings, err := newTLSConfig(s.CAFile)
		if err != nil {
			return 0, nil, err
		}
		client = dial.HTTPClient(settings, s.maxRequests)
		s.client.Store(client)
	}
	answer, err := client.Do(req)
	if err != nil {
		s.client.Store(nil)
		client.CloseIdleConnections()
		return 0, nil, transportError(errors.Unwrap(err)) // without the URL
	}
	defer answer.Body.Close()
	switch body, err = io.ReadAll(io.LimitReader(answer.Body, maxResponseBytes+1)); {
	case err != nil:
		err = transportError(err)
	case len(body) > maxResponseBytes && answer.StatusCode/100 == 2: // With any other status, the body does not matter.
		err = unusableError("it is larger than %d bytes: assign roles to users instead of returning so many rules", maxResponseBytes)
	}
	return answer.StatusCode, body, err
}

// transportError returns err only if it is about the connection. The other errors of package http quote the response, which
// may repeat the URL, and with it a password.
func transportError(err error) error {
	var network net.Error
	ended := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, context.Canceled)
	isTLS := strings.HasPrefix(err.Error(), "tls: ") || errors.Is(err, http.ErrSchemeMismatch) // Most have no type of their own.
	switch {
	case isTLS && certificateAdvice(err) != "":
		return fmt.Errorf("%s: %w", certificateAdvice(err), err)
	case isTLS, ended, errors.As(err, &network):
		return err
	}
	return errors.New("the service did not send a valid HTTP response")
}

func (s *httpBackend) newRequest(ctx context.Context, endpoint string, fields requestFields) (*http.Request, error) {
	body, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	method, kind, form := cmp.Or(strings.ToUpper(s.Method), http.MethodPost), "application/json", url.Values{}
	for key, value := range fields {
		form.Set(key, fmt.Sprint(value))
	}
	// mosquitto-go-auth sends JSON in the body even of a GET, and a form by POST whatever its method. Its fields are
	// fixed, so a service with other ones was written for EMQX 4, which responds in the same way.
	inQuery := method == http.MethodGet && (s.GoAuth == "" || len(s.Fields) > 0)
	switch {
	case inQuery:
		body = nil
	case s.Form:
		if kind, body = "application/x-www-form-urlencoded", []byte(form.Encode()); s.GoAuth != "" {
			method = http.MethodPost
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, endpoint, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if inQuery {
		req.URL.RawQuery = strings.TrimPrefix(req.URL.RawQuery+"&"+form.Encode(), "&")
	} else {
		req.Header.Set("Content-Type", kind)
	}
	req.Header.Set("User-Agent", "mqcluster")
	headers, err := s.ReadHeaders()
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, headers)
	token, err := readSecretFile(s.TokenFile)
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	return req, err
}
