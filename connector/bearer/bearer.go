// Package bearer provides a connector's bearer token, from its token_file or an OAuth 2.0 token endpoint.
package bearer

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/iolock"
)

const requestTimeout = 10 * time.Second

// Source provides and caches bearer tokens. It is safe for concurrent use. Each connection to a target gets a
// new Source, so that a token which the target refused is not reused.
type Source struct {
	fixed  string
	grant  *clientcredentials.Config // nil with a fixed token
	client *http.Client

	mu    iolock.Mutex
	token *oauth2.Token
}

// New returns a token source for a connector's credentials. It makes no request.
func New(l *spec.Login) (*Source, error) {
	o := l.OAuth
	if o == nil {
		return &Source{fixed: l.Secrets.Token}, nil
	}
	settings, err := (&spec.Login{CA: o.CA}).TLS()
	if err != nil {
		return nil, err
	}
	proxy, err := l.ParseProxy()
	if err != nil {
		return nil, err
	}
	s := &Source{
		grant:  &clientcredentials.Config{TokenURL: o.TokenURL, ClientID: o.ClientID, ClientSecret: l.Secrets.ClientSecret, Scopes: o.Scopes},
		client: proxy.HTTPClient(settings, 1),
	}
	if o.Audience != "" {
		s.grant.EndpointParams = url.Values{"audience": {o.Audience}}
	}
	return s, nil
}

// Token returns the current token, or "" if none is configured. Shortly before an OAuth token expires, it
// blocks to request a new one.
func (s *Source) Token(ctx context.Context) (string, error) {
	if s.grant == nil {
		return s.fixed, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.token.Valid() {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		defer s.client.CloseIdleConnections()
		token, err := s.grant.Token(context.WithValue(ctx, oauth2.HTTPClient, s.client))
		if err != nil {
			return "", s.explainError(err)
		}
		s.token = token
	}
	return s.token.AccessToken, nil
}

// explainError describes a failed token request. It omits the response body, which may echo the secret.
func (s *Source) explainError(err error) error {
	refusal, is := errors.AsType[*oauth2.RetrieveError](err)
	if !is {
		return fmt.Errorf("failed to get an access token from oauth.token_url: %w", err)
	}
	code := strings.ReplaceAll(refusal.ErrorCode, s.grant.ClientSecret, "")
	return fault.OAuthRefused.New(strings.TrimSpace(fmt.Sprintf("%d %.40s", refusal.Response.StatusCode, code)))
}
