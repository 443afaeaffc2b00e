package login

import (
	"context"
	"errors"
	"fmt"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/mechanism"
	"github.com/mqcluster/mqcluster/broker"
)

func (a *Authenticator) openJWTVerifier(ctx context.Context) error {
	j := a.cfg().Auth.JWT
	if !j.On() {
		return nil
	}
	cas, err := j.CAs()
	if err != nil {
		return err
	}
	source := mechanism.KeySetConfig{URL: j.JWKSURL, File: j.JWKSFile, CAs: cas, Refresh: j.Refresh, OnWithdrawn: a.PolicyChanged}
	keys, err := mechanism.OpenKeySet(ctx, source, a.log)
	if err != nil {
		return err
	}
	a.jwtKeys, a.jwtNamesTenant = keys, j.TenantClaim != ""
	a.jwtVerifier = mechanism.NewTokenVerifier(mechanism.TokenConfig{
		Issuer: j.Issuer, Audience: j.Audience, Leeway: j.Leeway, UserClaim: j.UserClaim,
		RulesClaim: j.RulesClaim, RolesClaim: j.RolesClaim, TenantClaim: j.TenantClaim, Algorithms: j.Algorithms,
	}, keys)
	return nil
}

func (a *Authenticator) verifyJWT(ctx context.Context, c broker.Credentials) (authResult, error) {
	token, err := a.jwtVerifier.Verify(ctx, c.Password)
	switch {
	case errors.Is(err, mechanism.ErrNoKeys), errors.Is(err, mechanism.ErrKeyPending):
		return authResult{}, fmt.Errorf("%w: %w", auth.ErrUnavailable, err)
	case err != nil:
		return authResult{}, err
	case c.Username != "" && c.Username != token.User:
		return authResult{}, fmt.Errorf("%w: the JWT is for user %q but the CONNECT is for user %q: use the same name in both, or omit it from the CONNECT", auth.ErrProof, token.User, c.Username)
	}
	return authResult{user: token.User, token: &token}, nil
}
