// Package tokens implements the operations on join tokens, enrolment codes and API tokens.
package tokens

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster/ca/est"
	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/listing"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	APIToken(id string) *logpb.ApiToken
	APITokens() []*logpb.ApiToken
	Audit(f func(*logpb.Audit) bool) error
	Login(id string) *logpb.ApiToken
	Tokens() []*logpb.Token
	Wall(stamp int64) time.Time
}

// Service creates, lists and revokes tokens.
type Service struct {
	Config   func() *config.Config
	Store    State
	Identity *mtls.Identity
	Changes  *change.Service
}

// Register adds the operations to o.
func (s *Service) Register(o *api.Operations) {
	o.CreateToken, o.ListTokens, o.RevokeToken = s.CreateToken, s.ListTokens, s.RevokeToken
	o.CreateAPIToken, o.ListAPITokens, o.RemoveAPIToken = s.CreateAPIToken, s.ListAPITokens, s.RemoveAPIToken
	o.CreateCode, o.ListCodes = s.CreateCode, s.ListCodes
}

const (
	defaultJoinTokenUses = 1
	defaultJoinTokenTTL  = time.Hour
)

// CreateToken stores a new join token, and returns it with the command that joins a node to the cluster.
func (s *Service) CreateToken(ctx context.Context, r api.TokenRequest) (api.Token, error) {
	r.Uses = cmp.Or(r.Uses, defaultJoinTokenUses)
	r.TTL = cmp.Or(r.TTL, defaultJoinTokenTTL)
	if r.Uses < 0 || r.Uses > 1000 || r.TTL < 0 || r.TTL > 366*24*time.Hour {
		return api.Token{}, fault.Errorf(fault.Invalid, "a join token must allow 1 to 1000 uses and be valid for at most a year")
	}
	token, err := mtls.NewToken(s.Identity.Pin())
	if err != nil {
		return api.Token{}, err
	}
	created := s.Changes.ClusterTime()
	until := created + r.TTL.Milliseconds()
	c, err := s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_TokenPut{TokenPut: &logpb.TokenPut{
		Id: token.ID(), Hash: token.Hash(), ExpiresAt: until, Uses: uint32(r.Uses),
	}}})
	if err != nil {
		return api.Token{}, err
	}
	return api.Token{
		TokenInfo: api.TokenInfo{ID: token.ID(), CreatedAt: s.Store.Wall(created), ExpiresAt: s.Store.Wall(until), Uses: r.Uses},
		Token:     token.String(), JoinCommand: membership.JoinCommand(s.Config().Mesh.Advertise, token), Change: c,
	}, nil
}

// ListTokens returns the join tokens, without their secrets.
func (s *Service) ListTokens(context.Context) ([]api.TokenInfo, error) {
	var out []api.TokenInfo
	for _, t := range s.Store.Tokens() {
		if t.Enrolment != nil {
			continue
		}
		out = append(out, api.TokenInfo{
			ID: t.Id, CreatedAt: s.Store.Wall(t.CreatedAt), ExpiresAt: s.Store.Wall(t.ExpiresAt),
			Uses: int(t.Uses), Used: len(t.KeyHashes),
		})
	}
	return out, nil
}

// CreateCode stores a new enrolment code, with which devices obtain certificates, and returns its secret.
func (s *Service) CreateCode(ctx context.Context, q api.CodeRequest) (api.Code, error) {
	secret, put, err := est.NewCode(q, s.Changes.ClusterTime())
	if err != nil {
		return api.Code{}, err
	}
	_, err = s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_TokenPut{TokenPut: put}})
	return api.Code{ID: put.Id, Secret: secret, Group: q.Group, Prefix: put.Enrolment.Prefix, Uses: q.Uses, ExpiresAt: s.Store.Wall(put.ExpiresAt)}, err
}

// ListCodes returns the certificate enrolment codes, without their secrets.
func (s *Service) ListCodes(ctx context.Context) (all []api.Code, _ error) {
	for _, t := range listable(ctx, s.Store.Tokens()) {
		if e := t.Enrolment; e != nil {
			all = append(all, api.Code{
				ID: t.Id, Group: e.Group, Prefix: e.Prefix, Tenant: t.Tenant,
				Uses: int(t.Uses), Used: len(t.KeyHashes), ExpiresAt: s.Store.Wall(t.ExpiresAt),
			})
		}
	}
	return all, nil
}

// listable removes the tokens that the request of ctx must not know of.
func listable[T interface{ GetTenant() string }](ctx context.Context, all []T) []T {
	return slices.DeleteFunc(all, func(t T) bool { return !listing.Includes(ctx, t.GetTenant()) })
}

const maxTokenNameBytes = 100

// CreateAPIToken stores the hash of a new admin API token, and returns its secret, which is shown only once.
func (s *Service) CreateAPIToken(ctx context.Context, r api.APITokenRequest) (api.APIToken, error) {
	switch {
	case !r.Role.Valid():
		return api.APIToken{}, fault.Errorf(fault.Invalid, "the role is %q: use viewer, operator or admin", r.Role)
	case r.Name == "" || len(r.Name) > maxTokenNameBytes || auth.ValidUser(r.Name) != nil:
		return api.APIToken{}, fault.APITokenNameInvalid.New(maxTokenNameBytes)
	case r.TTL < 0:
		return api.APIToken{}, fault.Errorf(fault.Invalid, "the lifetime of an API token must not be negative")
	}
	text, id, hash := api.NewAPIToken()
	now := s.Changes.ClusterTime()
	put := &logpb.ApiTokenPut{Id: id, Hash: hash, Name: r.Name, Role: string(r.Role)}
	if r.TTL > 0 {
		put.ExpiresAt = now + r.TTL.Milliseconds()
	}
	c, err := s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_ApiTokenPut{ApiTokenPut: put}})
	if err != nil {
		return api.APIToken{}, err
	}
	info := api.APITokenInfo{ID: id, Name: r.Name, Role: r.Role, CreatedAt: s.Store.Wall(now), ExpiresAt: s.Store.Wall(put.ExpiresAt)}
	info.Tenant = api.TenantFrom(ctx)
	return api.APIToken{APITokenInfo: info, Token: text, URL: dashboardURL(s.Config()), Change: c}, nil
}

// dashboardURL returns the URL of this node's dashboard, or "" if it serves none.
func dashboardURL(c *config.Config) string {
	host, port, err := net.SplitHostPort(c.API.Listen)
	if err != nil {
		return ""
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		// The node's certificate has this name, and it reaches this node, not a balancer.
		host, _, _ = net.SplitHostPort(c.Mesh.Advertise)
	}
	return "https://" + net.JoinHostPort(cmp.Or(host, "localhost"), port) + "/"
}

// ListAPITokens returns the admin API tokens, without their secrets.
func (s *Service) ListAPITokens(ctx context.Context) ([]api.APITokenInfo, error) {
	out := []api.APITokenInfo{}
	for _, t := range listable(ctx, s.Store.APITokens()) {
		out = append(out, api.APITokenInfo{
			ID: t.Id, Name: t.Name, Role: api.Role(t.Role), Tenant: t.Tenant,
			CreatedAt: s.Store.Wall(t.CreatedAt), ExpiresAt: s.Store.Wall(t.ExpiresAt),
		})
	}
	return out, nil
}

// A revocation first resolves its argument to an ID, and proposes and audits only that ID. If nothing matches,
// it fails with fault.Conflict, because a DELETE would report fault.NotFound as a success.

// RemoveAPIToken revokes an API token, given its ID, its text, or a name that no other token has.
func (s *Service) RemoveAPIToken(ctx context.Context, which string) (api.Change, error) {
	which = api.APITokenID(which)
	// An ID is unique on any node. A name, or the lack of a match, requires the latest state.
	if s.Store.APIToken(which) == nil {
		if err := s.Changes.CatchUp(ctx); err != nil {
			return api.Change{}, err
		}
	}
	// The park can name a tenant's token only by its ID. Tenants choose their names, and could make the park's ambiguous.
	candidates := slices.DeleteFunc(listable(ctx, s.Store.APITokens()), func(t *logpb.ApiToken) bool {
		return t.Tenant != api.TenantFrom(ctx) && t.Id != which
	})
	found := matchAPITokens(candidates, which)
	if login := s.Store.Login(which); login != nil && listing.Includes(ctx, login.Tenant) {
		found = []*logpb.ApiToken{login}
	}
	switch len(found) {
	case 0:
		return s.checkAlreadyRemoved(ctx, which)
	case 1:
		setAuditSubject(ctx, found[0].Id, tenancy.Subject(found[0].Tenant, found[0].Name))
		return s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_ApiTokenRemove{ApiTokenRemove: &logpb.ApiTokenRemove{Id: found[0].Id}}})
	}
	var ids []string
	for _, t := range found {
		ids = append(ids, t.Id)
	}
	return api.Change{}, fault.Errorf(fault.Conflict, "%d API tokens have the name %q, so none was removed: specify one of the IDs %s", len(ids), which, strings.Join(ids, ", "))
}

// matchAPITokens returns the token whose ID is which, or else all tokens with that name.
func matchAPITokens(all []*logpb.ApiToken, which string) []*logpb.ApiToken {
	if i := slices.IndexFunc(all, func(t *logpb.ApiToken) bool { return t.Id == which }); i >= 0 {
		return all[i : i+1]
	}
	return slices.DeleteFunc(all, func(t *logpb.ApiToken) bool { return t.Name != which })
}

// checkAlreadyRemoved succeeds only if the audit log shows that the API token was removed. The form of an ID
// proves nothing: a mistyped ID has it too, and so does a name such as "production".
func (s *Service) checkAlreadyRemoved(ctx context.Context, which string) (api.Change, error) {
	removed, stored := false, tenancy.Subject(api.TenantFrom(ctx), which)
	err := s.Store.Audit(func(r *logpb.Audit) bool {
		by := r.By
		removed = by.GetOperation() == "api-token/remove" && r.Outcome == "" && which != "" && (by.Subject == stored || by.Detail == stored)
		return !removed && ctx.Err() == nil
	})
	if err == nil && !removed {
		err = fault.Errorf(fault.Conflict, "no API token has the ID or name %.100q, so nothing was revoked: see mqcluster api-token list, or use mqcluster token revoke for a join token or an enrolment code", which)
	}
	return api.Change{NotApplied: []string{}}, err
}

// RevokeToken revokes a join token or an enrolment code, given its ID or its text.
func (s *Service) RevokeToken(ctx context.Context, which string) (api.Change, error) {
	id := findTokenID(listable(ctx, s.Store.Tokens()), which)
	if id == "" {
		if err := s.Changes.CatchUp(ctx); err != nil {
			return api.Change{}, err
		}
		id = findTokenID(listable(ctx, s.Store.Tokens()), which)
	}
	if id == "" {
		return api.Change{}, fault.Errorf(fault.Conflict, "there is no token or enrolment code %.100q, so nothing was revoked: see mqcluster token list and mqcluster enrolment list, or use mqcluster api-token rm for an API token", which)
	}
	setAuditSubject(ctx, id, "")
	return s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_TokenRevoke{TokenRevoke: &logpb.TokenRevoke{Id: id}}})
}

// findTokenID returns the ID of the join token or enrolment code that has this ID or text, or "".
func findTokenID(all []*logpb.Token, which string) string {
	which = strings.TrimSpace(which)
	if token, err := mtls.ParseToken(which); err == nil {
		which = token.ID()
	}
	code := sha256.Sum256([]byte(which))
	for _, t := range all {
		if t.Id == which || t.Enrolment != nil && bytes.Equal(t.Hash, code[:]) {
			return t.Id
		}
	}
	return ""
}

// setAuditSubject overwrites the subject and detail of the current request's audit record.
func setAuditSubject(ctx context.Context, subject, detail string) {
	a := api.AskedFrom(ctx)
	a.Subject, a.Detail = tenancy.Subject(api.TenantFrom(ctx), subject), detail
}
