package source

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/configuration"
	"github.com/mqcluster/mqcluster/outbound"
)

// service is an HTTP server that knows users.
type service struct {
	configuration.HTTPSource
	requests int
	client   atomic.Pointer[http.Client] // made anew after a failure, with the CAs of then
}

// maxAnswer bounds what one user brings into the log and the memory of every node, in bytes.
const maxAnswer = 64 << 10

type fields map[string]any

func (s *service) check(ctx context.Context, l Login) (g auth.Grant, err error) {
	login := fields{"username": l.User, "password": string(l.Password), "clientid": l.ClientID}
	if s.GoAuth != "" {
		return s.checkAsGoAuth(ctx, l, login)
	}
	status, body, err := s.post(ctx, s.URL, login)
	var answer struct {
		User         string
		Roles, Rules []string
	}
	switch {
	case err != nil:
		return g, err
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return g, ErrDenied
	case status != http.StatusOK:
		return g, unexpected(status)
	case json.Unmarshal(body, &answer) != nil || answer.User == "":
		return g, errors.New(`its answer is not {"user":…,"roles":[…],"rules":[…]}: for a service of mosquitto-go-auth set go_auth`)
	case answer.User != l.User:
		return g, fmt.Errorf("%w (the service writes the name %.80q)", ErrDenied, answer.User)
	}
	for _, text := range answer.Rules {
		rule, err := auth.ParseRule(text)
		if err != nil {
			return g, fmt.Errorf("its answer has a rule that is none: %w", err)
		}
		g.Rules = append(g.Rules, rule)
	}
	g.Roles = answer.Roles
	return g, auth.ValidRoles(g.Roles)
}

func unexpected(status int) error {
	return fmt.Errorf("it answered %d %s", status, http.StatusText(status))
}

func (s *service) post(ctx context.Context, address string, what fields) (status int, body []byte, err error) {
	req, err := s.request(ctx, address, what)
	if err != nil {
		return 0, nil, err
	}
	client := s.client.Load()
	if client == nil {
		settings, err := trusting(s.CAFile)
		if err != nil {
			return 0, nil, err
		}
		client = outbound.HTTPClient(settings, s.requests)
		s.client.Store(client)
	}
	answer, err := client.Do(req)
	if err != nil {
		s.client.Store(nil)
		client.CloseIdleConnections()
		return 0, nil, errors.Unwrap(err) // without the URL, whose query may be secret
	}
	defer answer.Body.Close()
	if body, err = io.ReadAll(io.LimitReader(answer.Body, maxAnswer+1)); len(body) > maxAnswer {
		err = fmt.Errorf("its answer has more than %d bytes: give users roles in the place of so many rules", maxAnswer)
	}
	return answer.StatusCode, body, err
}

func (s *service) request(ctx context.Context, address string, what fields) (*http.Request, error) {
	body, err := json.Marshal(what)
	if err != nil {
		return nil, err
	}
	kind := "application/json"
	if s.Form {
		form := url.Values{}
		for key, value := range what {
			form.Set(key, fmt.Sprint(value))
		}
		kind, body = "application/x-www-form-urlencoded", []byte(form.Encode())
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", kind)
	req.Header.Set("User-Agent", "mqcluster")
	token, err := secretIn(s.TokenFile)
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	return req, err
}
