package mechanism

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// These are the limits on a JWT.
const (
	maxTokenSize  = 16 << 10 // bytes
	maxTokenRules = 100
)

// Algorithms returns the supported JWT signature algorithms. All of them use public keys.
func Algorithms() []string { return []string{"RS256", "ES256", "EdDSA"} }

// ed25519Name is the name that RFC 9864 gives to the only supported variant of EdDSA.
const ed25519Name = "Ed25519"

// TokenConfig specifies which JWTs are accepted, and which of their claims are used.
type TokenConfig struct {
	// Issuer must equal the iss claim, and Audience must be in the aud claim. Both are required, so that a token
	// issued for another service is not accepted.
	Issuer, Audience string
	// Leeway is the tolerated clock skew.
	Leeway time.Duration
	// UserClaim is the claim that holds the user name. The default is "sub".
	UserClaim string
	// RulesClaim and RolesClaim are the claims that hold ACL rules and roles. An empty name means none.
	RulesClaim, RolesClaim string
	// Algorithms is a subset of Algorithms(). nil means all.
	Algorithms []string
	// TenantClaim is the claim that names the user's tenant. With an empty name, all tokens are the park's.
	TenantClaim string
}

// Token holds the user name, expiry and permissions of a verified JWT.
type Token struct {
	User string
	// Expires is when the token expires, including the leeway.
	Expires time.Time
	Grant   *auth.Grant // nil if the token has no rules or roles
	// Tenant is "" for the park. TenantMissing means that the token lacks the claim that should name it.
	Tenant        string
	TenantMissing bool
	// Key is the issuer's key that verified the signature.
	Key crypto.PublicKey
}

// TokenVerifier verifies JWTs. It is safe for concurrent use.
type TokenVerifier struct {
	cfg    TokenConfig
	keys   *KeySet
	parser *jwt.Parser
}

// NewTokenVerifier returns a JWT verifier that checks signatures against keys.
func NewTokenVerifier(cfg TokenConfig, keys *KeySet) *TokenVerifier {
	return newTokenVerifier(cfg, keys, time.Now)
}

func newTokenVerifier(cfg TokenConfig, keys *KeySet, now func() time.Time) *TokenVerifier {
	cfg.UserClaim = cmp.Or(cfg.UserClaim, "sub")
	if cfg.Algorithms == nil {
		cfg.Algorithms = Algorithms()
	}
	jwt.RegisterSigningMethod(ed25519Name, func() jwt.SigningMethod { return jwt.SigningMethodEdDSA })
	return &TokenVerifier{cfg: cfg, keys: keys, parser: jwt.NewParser(
		jwt.WithValidMethods(cfg.Algorithms), jwt.WithIssuer(cfg.Issuer), jwt.WithAudience(cfg.Audience),
		jwt.WithExpirationRequired(), jwt.WithLeeway(cfg.Leeway), jwt.WithIssuedAt(), jwt.WithTimeFunc(now),
	)}
}

// IsToken reports whether a password has the form of a JWT: three base64url parts separated by dots, the
// first of which begins like a JSON object.
func IsToken(password []byte) bool {
	if !bytes.HasPrefix(password, []byte("eyJ")) || bytes.Count(password, []byte{'.'}) != 2 {
		return false
	}
	for _, b := range password {
		switch {
		case b >= 'a' && b <= 'z', b >= 'A' && b <= 'Z', b >= '0' && b <= '9', b == '-', b == '_', b == '.':
		default:
			return false
		}
	}
	return true
}

// Verify checks a JWT's signature, issuer, audience and validity period, and returns its contents. It may
// block on a reload of the keys until ctx ends. An error is auth.ErrProof, ErrNoKeys or ErrKeyPending.
func (t *TokenVerifier) Verify(ctx context.Context, token []byte) (Token, error) {
	if len(token) > maxTokenSize {
		return Token{}, fmt.Errorf("%w: the JWT is %d bytes long, but the limit is %d", auth.ErrProof, len(token), maxTokenSize)
	}
	claims := jwt.MapClaims{}
	var candidates jwt.VerificationKeySet
	parsed, err := t.parser.ParseWithClaims(string(token), claims, func(tok *jwt.Token) (_ any, err error) {
		kid, _ := tok.Header["kid"].(string)
		candidates, err = t.keys.findOrReload(ctx, kid, tok.Method.Alg())
		return candidates, err
	})
	switch {
	case errors.Is(err, ErrNoKeys):
		return Token{}, ErrNoKeys
	case errors.Is(err, ErrKeyPending):
		return Token{}, ErrKeyPending
	case err != nil:
		return Token{}, fmt.Errorf("%w: the JWT was rejected: %w", auth.ErrProof, err)
	}
	out, err := t.tokenFromClaims(claims)
	if err != nil {
		return Token{}, fmt.Errorf("%w: the JWT was rejected: %w", auth.ErrProof, err)
	}
	out.Key = signerOf(parsed, candidates.Keys)
	return out, nil
}

// signerOf returns the one of several keys with the same ID that has signed a verified token.
func signerOf(token *jwt.Token, keys []jwt.VerificationKey) crypto.PublicKey {
	signed := token.Raw[:strings.LastIndexByte(token.Raw, '.')]
	for _, key := range keys[1:] {
		if token.Method.Verify(signed, token.Signature, key) == nil {
			return key
		}
	}
	return keys[0]
}

// tokenFromClaims extracts the user, expiry, rules and roles from claims whose signature has been verified.
func (t *TokenVerifier) tokenFromClaims(claims jwt.MapClaims) (out Token, err error) {
	exp, err := claims.GetExpirationTime()
	if err != nil || exp == nil {
		return out, errors.New("it has no expiry time (exp)")
	}
	out.Expires = exp.Add(t.cfg.Leeway)
	out.User = Claims(claims).Text(t.cfg.UserClaim)
	if err := auth.ValidUser(out.User); err != nil {
		return out, fmt.Errorf("claim %s: %w", t.cfg.UserClaim, err)
	}
	if claim := t.cfg.TenantClaim; claim != "" {
		if Claims(claims).Find(claim) == nil {
			out.TenantMissing = true
		} else if out.Tenant, err = tenancy.ParseName(Claims(claims).Text(claim)); err != nil {
			return out, fmt.Errorf("%w: claim %s: %w", auth.ErrTenant, claim, err)
		}
	}
	grant, err := t.grantFromClaims(Claims(claims))
	if len(grant.Rules)+len(grant.Roles) > 0 {
		out.Grant = grant.Shared()
	}
	return out, err
}

// grantFromClaims returns the ACL rules and roles in the claims. A malformed claim is an error, because
// omitting a rule or a role that denies something would widen access.
func (t *TokenVerifier) grantFromClaims(c Claims) (g auth.Grant, err error) {
	rules, ok := c.List(t.cfg.RulesClaim)
	if c.Find(t.cfg.RulesClaim) != nil && !ok || c.Text(t.cfg.RulesClaim) != "" || len(rules) > maxTokenRules {
		return g, fmt.Errorf("claim %s must be a list of at most %d strings", t.cfg.RulesClaim, maxTokenRules)
	}
	for _, text := range rules {
		rule, err := auth.ParseRule(text)
		if err != nil {
			return g, fmt.Errorf("claim %s: %w", t.cfg.RulesClaim, err)
		}
		g.Rules = append(g.Rules, rule)
	}
	if g.Roles, ok = c.List(t.cfg.RolesClaim); c.Find(t.cfg.RolesClaim) != nil && !ok {
		return g, fmt.Errorf("claim %s must be a string or a list of strings", t.cfg.RolesClaim)
	}
	if err := auth.ValidRoles(g.Roles); err != nil {
		return g, fmt.Errorf("claim %s: %w", t.cfg.RolesClaim, err)
	}
	return g, nil
}
