// Package access implements the operations on users, ACLs, bans and certificates, and user imports.
package access

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/login"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/listing"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	ACLs() []*logpb.Acl
	Cert(serial string) *logpb.Cert
	CertsOf(subject string) []*logpb.Cert
	Device(client string) (d fsm.Device, found bool, err error)
	EachDevice(yield func(fsm.Device) bool) error
	EachOfflineDevice(before int64, yield func(fsm.Device) bool) error
	IsSuperseded(d fsm.Device) bool
	Limits() fsm.Limits
	ListBans() []*logpb.Ban
	Objects() fsm.Objects
	ObjectsFor(one fsm.Object) fsm.Objects
	Policy() *auth.Policy
	Session(client string) *logpb.Session
	Tenants() fsm.Tenants
	User(name string) *logpb.User
	UserConnectedAt(user string) (time.Time, error)
	Versions() []*logpb.AclVersion
	Wall(stamp int64) time.Time
}

// Broker is the part of broker.Broker that the service uses.
type Broker interface {
	Subscriptions(client string) []session.Subscription
}

// Service manages who may connect, and what they may do.
type Service struct {
	Config     func() *config.Config
	Generation string
	Cluster    *cluster.Cluster
	Store      State
	Broker     Broker
	Authority  *ca.Authority
	Auth       *login.Authenticator
	Changes    *change.Service
	// ExternalLogins reports whether a name can log in without a stored user.
	ExternalLogins func() bool

	lossesRPC   *cluster.RPC[[]byte, NodeLosses]
	aclTestSlot *semaphore.Weighted // held while rules are tested, so that one test runs at a time
}

// Register adds the operations to o and serves their RPCs.
func (s *Service) Register(o *api.Operations) {
	s.aclTestSlot = semaphore.NewWeighted(1)
	s.lossesRPC = cluster.Serve(s.Cluster, "/v1/losses", s.previewLocalLosses).WithSlowTimeout()
	o.AddUser, o.SetUser, o.RemoveUser = s.AddUser, s.SetUser, s.RemoveUser
	o.FindUsers, o.ShowUser = s.FindUsers, s.ShowUser
	o.ListRoles = s.ListRoles
	o.ImportUsers, o.PlanSheet, o.ImportSheet = s.ImportUsers, s.PlanSheet, s.ImportSheet
	o.AddAcl, o.SetAcl, o.EditAcl = s.AddAcl, s.SetAcl, s.EditAcl
	o.ListAcls, o.ListAclVersions, o.RollbackAcl = s.ListAcls, s.ListAclVersions, s.RollbackAcl
	o.ExplainAcl, o.TestAcl, o.PreviewAcl = s.ExplainAcl, s.TestAcl, s.PreviewAcl
	o.AddBan, o.PutBan, o.RemoveBan = s.AddBan, s.PutBan, s.RemoveBan
	o.ListBans, o.TestSources, o.FindCerts = s.ListBans, s.Auth.TestSources, s.FindCerts
	o.RevokeCert, o.RevokeUserCerts, o.IssueCert = s.RevokeCert, s.RevokeUserCerts, s.IssueCert
	o.ListCerts, o.RenewNode, o.CA = s.Authority.ListCerts, s.Authority.RenewNode, s.Authority.CA
	o.CAStatus, o.RotateCA, o.RetireCA = s.Authority.CAStatus, s.Authority.RotateCA, s.Authority.RetireCA
}

// AddUser creates a user. It fails if a user has the name. It is the only way to give a tenant's name to another owner.
func (s *Service) AddUser(ctx context.Context, r api.UserAdd) (api.Change, error) {
	if err := auth.ValidUser(r.Name); err != nil {
		return api.Change{}, fault.As(fault.Invalid, err)
	}
	put := &logpb.UserPut{Name: r.Name, Roles: r.Roles, SetRoles: true, Create: true}
	put.NoPassword = len(r.Password) == 0 && !r.Generate
	put.TakeName = !r.Implicit
	if r.Description != "" {
		put.Description = &r.Description
	}
	if err := setExpiry(put, r.Expires); err != nil {
		return api.Change{}, err
	}
	c, err := s.commitUser(ctx, put, api.UserSet{Password: r.Password, Generate: r.Generate, Hash: r.Hash})
	for _, t := range s.Store.Tenants().List() {
		if prefix := tenancy.UserPrefix(t.Name); t.Name != api.TenantFrom(ctx) && strings.HasPrefix(r.Name, prefix) {
			c.Warn(fault.UserOutsideTenant.New(prefix, t.Name))
		}
	}
	return c, err
}

// SetUser changes those fields of an existing user that the request has.
func (s *Service) SetUser(ctx context.Context, r api.UserSet) (api.Change, error) {
	put := &logpb.UserPut{Name: r.Name, Disabled: r.Disabled, Description: r.Description, Update: true}
	if r.Roles != nil {
		put.Roles, put.SetRoles = *r.Roles, true
	}
	if err := setExpiry(put, r.Expires); err != nil {
		return api.Change{}, err
	}
	if r.Quota != nil {
		if err := SetQuota(put, *r.Quota); err != nil {
			return api.Change{}, err
		}
	}
	return s.commitUser(ctx, put, r)
}

// setPassword puts the hash of r's password into put. If r asks for a generated password, it returns that.
func (s *Service) setPassword(put *logpb.UserPut, r api.UserSet) (generated string, err error) {
	switch {
	case r.Hash != "" && !r.Generate:
		return "", s.setGeneratedPassword(put, r.Password, r.Hash)
	case !r.Generate:
		return "", s.Auth.SetPassword(put, r.Password)
	case len(r.Password) > 0 || r.Hash != "":
		return "", fault.Errorf(fault.Invalid, "a password and generate_password are both set: specify only one")
	}
	stored, _ := s.Store.Policy().User(put.Name)
	minLength := minLengthFor(slices.Concat(stored.Roles, put.Roles), s.Store.Limits().PasswordMinLength)
	var u sheet.User
	u.GeneratePassword(minLength)
	return string(u.Password), s.setGeneratedPassword(put, u.Password, u.Hash)
}

// setGeneratedPassword puts the fast hash of a generated password into put.
func (s *Service) setGeneratedPassword(put *logpb.UserPut, password []byte, hash string) error {
	matches := false
	if auth.IsFastHash(hash) && len(password) >= sheet.PasswordLength {
		matches, _ = auth.Verify(hash, password) // A damaged hash matches nothing.
	}
	if !matches {
		return fault.Errorf(fault.Invalid, "hash is not the fast hash of a generated password: omit it")
	}
	put.Hash = &hash
	s.Auth.AddScramIfEnabled(put, password)
	return fault.As(fault.Invalid, auth.ValidPassword(password))
}

func setExpiry(put *logpb.UserPut, text string) (err error) {
	put.ExpiresAt, err = parseExpiry(text)
	return fault.As(fault.Invalid, err)
}

// parseExpiry returns a user's expiry in Unix milliseconds: 0 for never, and nil if text is empty.
func parseExpiry(text string) (*int64, error) {
	if text == "" {
		return nil, nil
	}
	at, err := auth.ParseExpiry(text, time.UTC)
	if at.IsZero() {
		return new(int64), err
	}
	return new(at.UnixMilli()), nil
}

// SetQuota validates a user's limits and sets them in put. The zero Quota removes them.
func SetQuota(put *logpb.UserPut, q api.Quota) error {
	if err := q.Check(); err != nil {
		return err
	}
	if put.SetQuota = true; q == (api.Quota{}) {
		return nil
	}
	put.Quota = &logpb.Quota{
		MessageRate: uint32(q.MessageRate), ByteRate: uint64(q.ByteRate), Connections: uint32(q.Connections), Subscriptions: uint32(q.Subscriptions),
		PacketSize: uint32(q.PacketSize), Inflight: uint32(q.Inflight), TopicLevels: uint32(q.TopicLevels),
	}
	return nil
}

// commitUser commits put, with the password and the version condition of r.
func (s *Service) commitUser(ctx context.Context, put *logpb.UserPut, r api.UserSet) (out api.Change, err error) {
	generated, err := s.setPassword(put, r)
	if err != nil {
		return out, err
	}
	if err := cmp.Or(auth.ValidRoles(put.Roles), auth.ValidDescription(put.GetDescription())); err != nil {
		return out, fault.As(fault.Invalid, err)
	}
	password := r.Password
	if r.Generate {
		password = []byte(generated)
	}
	weak, err := s.checkUserPassword(put, password)
	if err != nil {
		return out, err
	}
	if put.Update {
		q := resource.Request{Name: put.Name, IfVersion: r.IfVersion, Overwrite: r.IfVersion == ""}
		out, err = UserKind.Update(ctx, s.Changes, q, UserItem(put))
	} else {
		out, err = s.Changes.Commit(ctx, UserItem(put))
	}
	if err == nil {
		out.GeneratedPassword = generated
		out.Warn(append(userWarnings(s.policyOfUser(ctx, put.Name), put, s.Store.ListBans, time.Now()), weak...)...)
	}
	return out, err
}

// policyOfUser returns the users and rules of the request's tenant, or else of the user's. Warnings suggest similar
// names, and must not reveal those of other tenants.
func (s *Service) policyOfUser(ctx context.Context, name string) *auth.Policy {
	u, _ := s.Store.Policy().User(name)
	return s.Store.Policy().Within(cmp.Or(api.TenantFrom(ctx), u.Tenant))
}

// RemoveUser removes a user and revokes its certificates.
func (s *Service) RemoveUser(ctx context.Context, name string) (api.Change, error) {
	change, err := UserKind.Update(ctx, s.Changes, resource.Request{Name: name, Overwrite: true}, UserKind.Remove(name))
	if fault.KindOf(err) == fault.NotFound {
		return change, cmp.Or(s.revokeLostUserCerts(ctx, name), err)
	}
	if s.Config().AllowsUnknownUsers() && s.Store.Policy().TenantOfName(name) == "" {
		change.Warn(fault.RemovedUserCertificateWorks.New())
	}
	if s.Config().Auth.JWT.On() {
		change.Warn(fault.RemovedUserJWTWorks.New())
	}
	return change, err
}

// FindUsers returns the users in no particular order.
func (s *Service) FindUsers(_ context.Context, q api.UserQuery) ([]api.User, error) {
	if err := listing.CheckChoice("state", q.State, api.UserEnabled, api.UserDisabled, api.UserExpired, api.UserExpiring); err != nil {
		return nil, err
	}
	// Unlike Users, Objects does not sort while it holds the store's lock, which would delay Raft apply.
	objects, now := s.Store.Objects(), time.Now()
	found, roles := make([]api.User, 0, len(objects.Users)), objects.Policy.Roles()
	for name, rec := range objects.Users {
		if !listing.MatchesTenant(q.Tenant, rec.Tenant) {
			continue
		}
		if u, _ := objects.Policy.User(name); (q.Role == "" || roles.Has(u, q.Role)) && isUserInState(u, q.State, now) {
			found = append(found, s.toAPIUser(rec, u, roles))
		}
	}
	return found, nil
}

func isUserInState(u auth.User, state string, now time.Time) bool {
	switch state {
	case api.UserEnabled:
		return !u.Disabled && !u.Expired(now)
	case api.UserExpiring:
		return !u.Disabled && !u.Expired(now) && !u.Expires.IsZero()
	case api.UserDisabled:
		return u.Disabled
	case api.UserExpired:
		return u.Expired(now)
	}
	return true
}

func (s *Service) toAPIUser(rec *logpb.User, u auth.User, roles *auth.RoleIndex) api.User {
	shown := api.User{Name: rec.Name, Disabled: rec.Disabled, Scram: rec.Scram != "", Roles: rec.Roles, Quota: QuotaOf(rec.Quota), Description: rec.Description}
	shown.Tenant, shown.HasPassword = rec.Tenant, rec.Hash != "" || u.Borrowed() && s.Store.Policy().HasPassword(u)
	if u.Grant != nil {
		shown.Origin = &api.Origin{
			Source: u.Source, Roles: roles.Granted(u), Rules: u.Grant.RuleTexts(),
			CheckedAt: s.Store.Wall(rec.CheckedAt), Refusal: u.Refusal,
		}
	}
	shown.Expires = moment.FromMillis(rec.ExpiresAt)
	return shown
}

// ShowUser returns a user with its version, its owner and the time of its last connection.
func (s *Service) ShowUser(_ context.Context, name string) (api.UserDetail, error) {
	now, err := UserKind.Load(s.Store, name)
	if err != nil {
		return api.UserDetail{}, err
	}
	u, _ := now.Policy.User(name)
	object := UserKind.Object(name)
	detail := api.UserDetail{User: s.toAPIUser(now.Users[name], u, now.Policy.Roles()), Version: now.Version(object), Owner: now.Owners[object]}
	at, err := s.Store.UserConnectedAt(name)
	detail.LastConnect = at.UTC()
	return detail, err
}

func QuotaOf(q *logpb.Quota) (out api.Quota) {
	if q == nil {
		return out
	}
	return api.Quota{
		MessageRate: int(q.MessageRate), ByteRate: int(min(q.ByteRate, math.MaxInt)), Connections: int(q.Connections), Subscriptions: int(q.Subscriptions),
		PacketSize: int(q.PacketSize), Inflight: int(q.Inflight), TopicLevels: int(q.TopicLevels),
	}
}

func UserItem(put *logpb.UserPut) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: put}}
}
