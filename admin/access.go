package admin

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// Access looks up the API tokens and client certificates that authenticate requests to the network API.
type Access interface {
	// APIToken returns the token with this ID, if it is valid. It must not block.
	APIToken(id string) (APITokenRecord, bool)
	// CertUser returns the user and API role of a verified client certificate, or why it grants no access.
	// It may wait for an LDAP lookup.
	CertUser(leaf *x509.Certificate) (name string, role api.Role, err error)
	// OwnerOfCaller returns the owner of an authenticated caller. It is not valid if that is unknown.
	OwnerOfCaller(p api.Principal) tenancy.Owner
}

// APITokenRecord is the stored form of an API token.
type APITokenRecord struct {
	Name string
	Role api.Role
	Hash []byte // SHA-256 of its secret
}

// errInvalidToken deliberately does not reveal whether the token's ID exists.
var errInvalidToken = fault.Errorf(fault.Unauthenticated, "the API token is unknown or no longer valid: create one with mqcluster api-token create")

func authenticateToken(a Access, text string) (api.Principal, error) {
	id, secret, hash, ok := api.ParseAPIToken(text)
	clear(secret)
	if !ok {
		return api.Principal{}, errInvalidToken
	}
	known, found := a.APIToken(id)
	if !found {
		known.Hash = make([]byte, sha256.Size) // compare anyway, so that timing reveals nothing
	}
	if subtle.ConstantTimeCompare(known.Hash, hash) != 1 || !found {
		return api.Principal{}, errInvalidToken
	}
	return api.Principal{Name: known.Name, Role: known.Role, Via: "token", ID: id}, nil
}

var errNoCredentials = fault.Errorf(fault.Unauthenticated, "the request has no credentials: send an API token as Authorization: Bearer MQA1.…, or the client certificate of a user with the role api-viewer, api-operator or api-admin")

var errSessionEnded = fault.Errorf(fault.Unauthenticated, "the session has ended: log in again")

// authenticate returns the caller with its tenant. cookie is true for a session.
func (s *networkAPI) authenticate(r *http.Request) (p api.Principal, cookie bool, err error) {
	if p, cookie, err = s.identify(r); err == nil {
		p, err = s.withTenant(p)
	}
	return p, cookie, err
}

// identify recognises the caller by a bearer token, else a session cookie, else a client certificate. If
// the first credential that is present is wrong, the others are not tried.
func (s *networkAPI) identify(r *http.Request) (p api.Principal, cookie bool, err error) {
	if header := r.Header.Get("Authorization"); header != "" {
		scheme, text, _ := strings.Cut(header, " ")
		if !strings.EqualFold(scheme, "Bearer") {
			return p, false, fault.Errorf(fault.Unauthenticated, "unsupported type of credentials: send Authorization: Bearer MQA1.…")
		}
		p, err = authenticateToken(s.access, strings.TrimSpace(text))
		return p, false, err
	}
	if p, err := s.sessions.authenticate(r); !errors.Is(err, errNoCredentials) {
		return p, true, err
	}
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
		leaf := r.TLS.PeerCertificates[0]
		name, role, err := s.access.CertUser(leaf)
		// The name is returned with an error too, so that the refusal can be audited.
		return api.Principal{Name: cmp.Or(name, leaf.Subject.CommonName), Role: role, Via: "certificate", ID: leaf.SerialNumber.Text(16)}, false, err
	}
	return p, false, errNoCredentials
}

// isStillAuthorized authenticates a long-running request again, and reports whether it is still p with role.
func (s *networkAPI) isStillAuthorized(p api.Principal, role api.Role, r *http.Request) bool {
	now, _, err := s.authenticate(r)
	return err == nil && now.Key() == p.Key() && now.Tenant == p.Tenant && now.Role.Includes(role)
}

var errMissingTLSOrAccess = errors.New("the API listener requires TLS and an API token authenticator")

// certVerifier verifies client certificates for each request instead of in the TLS handshake. A device that
// enrols may present its maker's certificate, or its own expired one, and the handshake does not know the path
// yet. If settings.GetConfigForClient supplies a VerifyConnection, that must verify the whole chain.
type certVerifier struct{ settings *tls.Config }

// listenerConfig returns TLS settings whose handshake only proves that the client has its certificate's key.
func (c certVerifier) listenerConfig() *tls.Config {
	if c.settings.GetConfigForClient == nil {
		return c.settings
	}
	outer := c.settings.Clone()
	outer.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		config, err := c.settings.GetConfigForClient(hello)
		if err != nil || config == nil {
			return config, err
		}
		config = config.Clone()
		// strongSwan gives up if the last part of a response arrives in a later TLS record.
		config.DynamicRecordSizingDisabled = true
		if config.VerifyConnection != nil {
			config.ClientAuth, config.VerifyConnection = tls.RequestClientCert, nil
		}
		return config, nil
	}
	return outer
}

// verify returns an error if the request has a client certificate that is not trusted now.
func (c certVerifier) verify(r *http.Request) error {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 || c.settings.GetConfigForClient == nil {
		return nil
	}
	config, err := c.settings.GetConfigForClient(&tls.ClientHelloInfo{ServerName: r.TLS.ServerName})
	if err == nil && config != nil && config.VerifyConnection != nil {
		err = config.VerifyConnection(*r.TLS)
	}
	if err != nil {
		return fault.Errorf(fault.Unauthenticated, "the client certificate was rejected: %w", err)
	}
	return nil
}

func withoutCertificate(r *http.Request) *http.Request {
	state := *r.TLS
	state.PeerCertificates = nil
	r = r.WithContext(r.Context())
	r.TLS = &state
	return r
}
