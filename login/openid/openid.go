// Package openid is an OpenID Connect client for the authorization code flow with PKCE. It keeps no state
// between the start of a login and its callback, so the two requests may reach different nodes.
package openid

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"golang.org/x/sync/singleflight"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/mechanism"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/textfile"
	mtls "github.com/mqcluster/mqcluster/tls"
)

var (
	// ErrState means that a callback does not belong to the login that this browser started.
	ErrState = errors.New("the state of the callback does not match the login that this browser started")
	// ErrRejected means a refused login or an invalid token. Other errors mean that a request failed.
	ErrRejected = errors.New("the login was rejected")
)

const (
	requestTimeout = 10 * time.Second
	// maxDiscoveryAge is how long the provider's endpoints and keys, and ca_file, are cached.
	maxDiscoveryAge  = 10 * time.Minute
	maxResponseBytes = 1 << 20
)

// Client authenticates dashboard users at an OpenID Connect provider. The zero value is ready for concurrent
// use. Each call takes the current configuration.
type Client struct {
	cached    atomic.Pointer[provider]
	discovery singleflight.Group
}

type provider struct {
	*oidc.Provider
	cacheKey     string // the issuer and ca_file that it was discovered with
	discoveredAt time.Time
	http         *http.Client
	meta         struct {
		Keys        string   `json:"jwks_uri"`
		AuthMethods []string `json:"token_endpoint_auth_methods_supported"`
	}
}

func (c *Client) cachedProvider(ctx context.Context, o *config.OIDCLogin) (*provider, error) {
	key := o.Issuer + "\x00" + o.CAFile
	if p := c.cached.Load(); p != nil && p.cacheKey == key && time.Since(p.discoveredAt) < maxDiscoveryAge {
		return p, nil
	}
	p, err, _ := c.discovery.Do(key, func() (any, error) {
		p, err := discoverProvider(context.WithoutCancel(ctx), o) // other logins share the request
		if err == nil {
			p.cacheKey = key
			c.cached.Store(p)
		}
		return p, err
	})
	return p.(*provider), err
}

func discoverProvider(ctx context.Context, o *config.OIDCLogin) (_ *provider, err error) {
	trust := &tls.Config{MinVersion: tls.VersionTLS12}
	if o.CAFile != "" {
		if trust.RootCAs, err = mtls.ReadPool(o.CAFile); err != nil {
			return nil, fmt.Errorf("cannot use api.login.oidc.ca_file: %w", err)
		}
	}
	p := &provider{discoveredAt: time.Now(), http: &http.Client{
		Timeout:   requestTimeout,
		Transport: safeTransport{&http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: trust, DisableKeepAlives: true}},
	}}
	p.Provider, err = oidc.NewProvider(oidc.ClientContext(ctx, p.http), o.Issuer)
	if other, is := errors.AsType[*oidc.IssuerMismatchError](err); is && strings.Contains(other.Discovered, "{tenantid}") {
		return nil, fmt.Errorf("%q serves many tenants: set api.login.oidc.issuer to %.200q, with your tenant's ID in place of {tenantid}",
			o.Issuer, other.Discovered)
	} else if is {
		return nil, fmt.Errorf("the provider's issuer is %.200q, not %q: set api.login.oidc.issuer to exactly that value", other.Discovered, o.Issuer)
	}
	if err == nil {
		err = p.Claims(&p.meta)
	}
	if err == nil {
		err = mechanism.ValidKeysURL(p.Endpoint().AuthURL)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot use the discovery document of %s (%s): check api.login.oidc.issuer and ca_file", o.Issuer, shortError(err))
	}
	return p, nil
}

// safeTransport refuses plain HTTP to another machine, also after a redirect, and limits response sizes.
type safeTransport struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper with the checks of safeTransport.
func (g safeTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := mechanism.ValidKeysURL(r.URL.String()); err != nil {
		return nil, err
	}
	response, err := g.next.RoundTrip(r)
	if err == nil {
		response.Body = http.MaxBytesReader(nil, response.Body, maxResponseBytes)
	}
	return response, err
}

// shortError returns err's text on one line and truncated, because it may quote a whole error page.
func shortError(err error) string {
	return auth.Shorten(strings.Join(strings.Fields(strings.ToValidUTF8(err.Error(), "?")), " "), 300)
}

func (p *provider) oauthConfig(o *config.OIDCLogin) *oauth2.Config {
	scopes := o.Scopes
	if len(scopes) == 0 {
		scopes = []string{"profile", "email"}
	}
	if !slices.Contains(scopes, oidc.ScopeOpenID) {
		scopes = append([]string{oidc.ScopeOpenID}, scopes...)
	}
	return &oauth2.Config{ClientID: o.ClientID, Endpoint: p.Endpoint(), RedirectURL: o.RedirectURL, Scopes: scopes}
}

// deriveParam derives a login's state, nonce or PKCE verifier by hashing its secret. The first two appear in
// URLs and reveal neither the secret nor the verifier.
func deriveParam(purpose, secret string) string {
	sum := sha256.Sum256([]byte(purpose + "\x00" + secret))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// Start returns the provider's login URL for the browser. secret is random and kept by the browser.
func (c *Client) Start(ctx context.Context, o *config.OIDCLogin, secret string) (string, error) {
	p, err := c.cachedProvider(ctx, o)
	if err != nil {
		return "", err
	}
	return p.oauthConfig(o).AuthCodeURL(deriveParam("state", secret), oidc.Nonce(deriveParam("nonce", secret)), oauth2.S256ChallengeOption(deriveParam("verifier", secret))), nil
}

// Finish verifies the callback of the login that began with secret, redeems its code, and returns the user.
func (c *Client) Finish(ctx context.Context, o *config.OIDCLogin, secret string, callback url.Values) (Person, error) {
	switch issuer := callback.Get("iss"); {
	case subtle.ConstantTimeCompare([]byte(callback.Get("state")), []byte(deriveParam("state", secret))) != 1:
		return Person{}, ErrState
	case issuer != "" && issuer != o.Issuer: // RFC 9207
		return Person{}, fmt.Errorf("%w: the callback comes from the issuer %.200q", ErrRejected, issuer)
	case callback.Has("error"):
		return Person{}, fmt.Errorf("%w: the provider reports %.60q: %.300q", ErrRejected, callback.Get("error"), callback.Get("error_description"))
	}
	p, err := c.cachedProvider(ctx, o)
	if err != nil {
		return Person{}, err
	}
	ctx = oidc.ClientContext(ctx, p.http)
	tokens, err := p.redeemCode(ctx, o, callback.Get("code"), secret)
	if asTokenRefusal(err) != nil {
		return Person{}, fmt.Errorf("%w: the provider did not redeem the code: %s", ErrRejected, shortError(err))
	} else if err != nil {
		return Person{}, fmt.Errorf("cannot redeem the code: %s", shortError(err))
	}
	subject, all, err := p.verifyIDToken(ctx, o, tokens, deriveParam("nonce", secret))
	if err != nil {
		return Person{}, fmt.Errorf("%w: invalid ID token: %s", ErrRejected, shortError(err))
	}
	if err := p.addUserInfoClaims(ctx, o, tokens, subject, all); err != nil {
		return Person{}, err
	}
	if usesEmail(o) && all.emailVerified() == "false" { // anyone could have entered that address
		return Person{}, fmt.Errorf("%w: the provider has not verified the email address %.200q of the subject %q: verify it there", ErrRejected, all.text(emailClaim), subject)
	}
	return all.toPerson(o, subject), nil
}

// asTokenRefusal returns the token endpoint's error response in err, or nil if there is none or it is a 5xx.
func asTokenRefusal(err error) *oauth2.RetrieveError {
	if e, is := errors.AsType[*oauth2.RetrieveError](err); is && e.Response.StatusCode < http.StatusInternalServerError {
		return e
	}
	return nil
}

// redeemCode exchanges a code for tokens. It rereads the client secret, so replacing it needs no restart.
func (p *provider) redeemCode(ctx context.Context, o *config.OIDCLogin, code, secret string) (*oauth2.Token, error) {
	s := p.oauthConfig(o)
	// The library's own detection of the style would send a code twice, and report the wrong error.
	s.Endpoint.AuthStyle = oauth2.AuthStyleInParams
	if o.ClientSecretFile != "" {
		text, err := textfile.Read(o.ClientSecretFile, 64<<10)
		if err != nil {
			return nil, fmt.Errorf("cannot read api.login.oidc.client_secret_file: %w", err)
		}
		s.ClientSecret = strings.TrimSpace(string(text))
		if methods := p.meta.AuthMethods; len(methods) == 0 || slices.Contains(methods, "client_secret_basic") {
			s.Endpoint.AuthStyle = oauth2.AuthStyleInHeader
		}
	}
	return s.Exchange(ctx, code, oauth2.VerifierOption(deriveParam("verifier", secret)))
}

func (p *provider) verifyIDToken(ctx context.Context, o *config.OIDCLogin, tokens *oauth2.Token, nonce string) (subject string, all claims, err error) {
	raw, _ := tokens.Extra("id_token").(string)
	token, err := p.Verifier(&oidc.Config{ClientID: o.ClientID}).Verify(ctx, raw)
	if err == nil {
		err = token.Claims(&all)
	}
	if err != nil {
		return "", nil, err
	}
	switch party := cmp.Or(all.text("azp"), o.ClientID); {
	case subtle.ConstantTimeCompare([]byte(token.Nonce), []byte(nonce)) != 1:
		err = errors.New("its nonce belongs to another login")
	case party != o.ClientID:
		err = fmt.Errorf("it was issued to the client %q", party)
	case auth.ValidUser(token.Subject) != nil:
		err = errors.New("its sub claim is missing or invalid")
	}
	return token.Subject, all, err
}

// addUserInfoClaims fills in missing claims from the UserInfo endpoint, where some providers put the groups.
func (p *provider) addUserInfoClaims(ctx context.Context, o *config.OIDCLogin, tokens *oauth2.Token, subject string, all claims) error {
	hasGroups := mechanism.Claims(all).Find(o.GroupsClaim) != nil || all.isDistributed(o.GroupsClaim)
	if hasGroups && all.text(o.NameClaim) != "" && (!usesEmail(o) || all.emailVerified() != "") || p.UserInfoEndpoint() == "" {
		return nil
	}
	var more claims
	info, err := p.UserInfo(ctx, oauth2.StaticTokenSource(tokens))
	if err == nil {
		err = info.Claims(&more)
	}
	switch {
	case err != nil && hasGroups:
		return nil // the ID token suffices
	case err != nil:
		return fmt.Errorf("the ID token has no claim %q, and the UserInfo endpoint failed: %s", o.GroupsClaim, shortError(err))
	case info.Subject != subject:
		return fmt.Errorf("%w: the UserInfo endpoint describes another person than the ID token", ErrRejected)
	}
	if email := all.text(emailClaim); email != "" && !strings.EqualFold(email, more.text(emailClaim)) {
		delete(more, verifiedClaim) // it is about another address
	}
	for name, value := range more {
		if all[name] == nil {
			all[name] = value
		}
	}
	return nil
}

// Check tests a provider's configuration without a login: the discovery document, the signing keys and the
// client's credentials. On success it returns a summary for the operator.
func Check(ctx context.Context, o *config.OIDCLogin) (string, error) {
	p, err := discoverProvider(ctx, o)
	if err != nil {
		return "", err
	}
	if err := p.checkSigningKeys(ctx); err != nil {
		return "", fmt.Errorf("cannot read the provider's signing keys at %.200q: %s", p.meta.Keys, shortError(err))
	}
	// Most providers authenticate the client before they look at the code.
	_, err = p.redeemCode(oidc.ClientContext(ctx, p.http), o, "mqcluster-login-test", rand.Text())
	switch answer := asTokenRefusal(err); {
	case err == nil:
		return "", errors.New("the provider redeems a made-up code, so it cannot authenticate anyone")
	case answer == nil:
		return "", fmt.Errorf("cannot use the provider's token endpoint: %s", shortError(err))
	case answer.ErrorCode == "invalid_client" || answer.ErrorCode == "unauthorized_client" || answer.Response.StatusCode == http.StatusUnauthorized:
		return "", fmt.Errorf("the provider rejects the client (%s): check api.login.oidc.client_id and client_secret_file", shortError(err))
	}
	return fmt.Sprintf("the issuer %s responds and does not reject the client %s; its redirect URI must be %s", o.Issuer, o.ClientID, o.RedirectURL), nil
}

func (p *provider) checkSigningKeys(ctx context.Context) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.meta.Keys, nil)
	if err != nil {
		return err
	}
	response, err := p.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	var set struct{ Keys []json.RawMessage }
	if json.NewDecoder(response.Body).Decode(&set) != nil || len(set.Keys) == 0 {
		return fmt.Errorf("the response (%s) contains no keys", response.Status)
	}
	return nil
}

// Person is a user that the provider has authenticated.
type Person struct {
	Subject, Name string
	Groups        []string
	// NoGroups explains to an administrator why the groups claim is missing; it is empty otherwise.
	NoGroups string
}

type claims map[string]any

func (c claims) text(name string) string { return mechanism.Claims(c).Text(name) }

// isDistributed reports whether a claim was replaced by a link, as Entra ID does with over 200 groups.
func (c claims) isDistributed(name string) bool {
	return mechanism.Claims(c).Find("_claim_names."+name) != nil
}

const (
	emailClaim    = "email"
	verifiedClaim = "email_verified"
)

// emailVerified returns the email_verified claim, a boolean or a string, as "true", "false", or "" if absent.
func (c claims) emailVerified() string {
	if value, ok := c[verifiedClaim].(bool); ok {
		return strconv.FormatBool(value)
	}
	return strings.ToLower(c.text(verifiedClaim))
}

func usesEmail(o *config.OIDCLogin) bool {
	return o.GroupsClaim == emailClaim || o.NameClaim == emailClaim
}

func (c claims) toPerson(o *config.OIDCLogin, subject string) Person {
	p := Person{Subject: subject, Name: c.text(o.NameClaim)}
	if auth.ValidUser(p.Name) != nil && c.emailVerified() == "true" {
		p.Name = c.text(emailClaim)
	}
	if auth.ValidUser(p.Name) != nil {
		p.Name = subject
	}
	var ok bool
	if p.Groups, ok = mechanism.Claims(c).List(o.GroupsClaim); !ok && len(p.Groups) == 0 {
		p.NoGroups = fmt.Sprintf("the provider sent no list in the claim %q; it sent the claims %q", o.GroupsClaim, slices.Sorted(maps.Keys(c)))
		if c.isDistributed(o.GroupsClaim) {
			p.NoGroups = fmt.Sprintf("the provider left out the claim %q because the person has too many groups: use app roles, or send only the groups that are assigned to the application", o.GroupsClaim)
		}
	}
	return p
}
