package tenantapi

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

func (d Deps) addUsers(o *api.Operations) {
	o.AddUser, o.SetUser, o.ImportUsers = do(d, scope.addUser), do(d, scope.setUser), do(d, scope.importUsers)
	o.RemoveUser, o.ShowUser = ofUser(d, d.Park.RemoveUser), do(d, scope.showUser)
	o.FindUsers = do(d, scope.findUsers)
	o.AddAcl, o.SetAcl = ofSubject(d, d.Park.AddAcl), ofSubject(d, d.Park.SetAcl)
	o.EditAcl, o.PreviewAcl, o.ListAcls = do(d, scope.editACL), do(d, scope.previewACL), ask(d, scope.listACLs)

	// These work on a view of the policy that has only the tenant of the request.
	o.ListRoles = ask(d, func(s scope, ctx context.Context) ([]api.RoleUsage, error) { return s.Park.ListRoles(ctx) })
	o.ExplainAcl = unchanged(d, d.Park.ExplainAcl)
}

// ofUser adapts an operation whose request is the name of a user.
func ofUser[A any](d Deps, operation api.Do[string, A]) api.Do[string, A] {
	return do(d, func(s scope, ctx context.Context, name string) (none A, _ error) {
		if err := s.checkOwnUser(name); err != nil {
			return none, err
		}
		return operation(ctx, name)
	})
}

// checkOwnUser refuses a user of somebody else. Only the park learns that it exists.
func (s scope) checkOwnUser(name string) error {
	switch u, exists := s.Store.Policy().User(name); {
	case u.Tenant == s.Name:
		return nil
	case exists && s.byPark:
		return fault.TenantDiffers.New(name)
	}
	return fault.UserNotFound.New(name)
}

// checkNewName keeps a tenant's administrator from taking or probing the names of others.
func (s scope) checkNewName(name string) error {
	if prefix := tenancy.UserPrefix(s.Name); !s.byPark && !strings.HasPrefix(name, prefix) {
		return fault.TenantUserName.New(prefix)
	}
	return nil
}

func (s scope) addUser(ctx context.Context, r api.UserAdd) (api.Change, error) {
	if err := s.checkNewName(r.Name); err != nil {
		return api.Change{}, err
	}
	// The park can issue a certificate without a user. Adding a user with its common name would make it the tenant's.
	isValid := func(c *logpb.Cert) bool { return !c.Revoked && c.NotAfter >= time.Now().Unix() }
	if !s.byPark && !s.ownsUser(r.Name) && slices.ContainsFunc(s.Store.CertsOf(r.Name), isValid) {
		return api.Change{}, fault.TenantDiffers.New(r.Name)
	}
	return s.Park.AddUser(ctx, r)
}

func (s scope) setUser(ctx context.Context, r api.UserSet) (api.Change, error) {
	if r.Quota != nil && !s.byPark {
		return api.Change{}, s.requirePark("set a user's limits")
	}
	if err := s.checkOwnUser(r.Name); err != nil {
		return api.Change{}, err
	}
	return s.Park.SetUser(ctx, r)
}

func (s scope) importUsers(ctx context.Context, r api.UserImport) (none api.UserImportResult, _ error) {
	if err := s.requirePark("import users"); err != nil {
		return none, err
	}
	var added int64
	for _, e := range r.Users {
		if _, exists := s.Store.Policy().User(e.Name); !exists {
			added++
		}
	}
	if err := s.tenant.CheckUsers(added); err != nil {
		return none, err
	}
	return s.Park.ImportUsers(ctx, r)
}

func (s scope) findUsers(ctx context.Context, q api.UserQuery) ([]api.User, error) {
	q.Tenant = s.Name
	return s.Park.FindUsers(ctx, q)
}

// ofSubject adapts an operation that changes the rules of a subject.
func ofSubject(d Deps, operation api.Do[api.Acl, api.Change]) api.Do[api.Acl, api.Change] {
	return do(d, func(s scope, ctx context.Context, r api.Acl) (api.Change, error) {
		r.Subject = tenancy.Subject(s.Name, r.Subject)
		return operation(ctx, r)
	})
}

func (s scope) editACL(ctx context.Context, e api.AclEdit) (api.Change, error) {
	e.Subject = tenancy.Subject(s.Name, e.Subject)
	return s.Park.EditAcl(ctx, e)
}

func (s scope) previewACL(ctx context.Context, e api.AclEdit) (api.AclPreview, error) {
	e.Subject = tenancy.Subject(s.Name, e.Subject)
	p, err := s.Park.PreviewAcl(ctx, e)
	own := keep(p.Losses, func(l *api.AccessLoss) bool {
		for i, filter := range l.Subscribe {
			l.Subscribe[i], _ = s.Short(filter)
		}
		l.Client = s.shortClient(l.Client)
		return l.Client != "" // Any client that is being disconnected just now is among the losses.
	})
	p.Affected, p.Losses, p.Owner = p.Affected-len(p.Losses)+len(own), own, s.shownOwner(p.Owner)
	return p, err
}

// shownOwner hides the name of the park's file that manages an object.
func (s scope) shownOwner(owner string) string {
	if owner == "" || s.byPark {
		return owner
	}
	return tenancy.Park
}

func (s scope) showUser(ctx context.Context, name string) (api.UserDetail, error) {
	u, err := ofUser(s.Deps, s.Park.ShowUser)(ctx, name)
	u.Owner = s.shownOwner(u.Owner)
	return u, err
}

func (s scope) listACLs(ctx context.Context) ([]api.Acl, error) {
	all, err := s.Park.ListAcls(ctx)
	return keep(all, func(a *api.Acl) bool {
		tenant, short := tenancy.SplitSubject(a.Subject)
		a.Subject = short
		return tenant == s.Name
	}), err
}
