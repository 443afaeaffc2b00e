package doctor

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// checkAuthBackends has the node test that its authentication backends respond or, if q names a user, try
// that login. It adds no finding if the request fails.
func (f *findings) checkAuthBackends(ctx context.Context, c *api.Client, q api.SourceTest) {
	all, _ := c.TestSources(ctx, q)
	for _, a := range all {
		check := "source " + a.Source
		switch {
		case a.Result == api.Fails && a.InForce:
			f.fail(check, a.Detail, "fix the authentication backend or auth.sources; until then, only users that the cluster already knows can log in")
		case a.Result == api.Fails:
			f.warn(check, a.Detail, "fix the authentication backend before adding it to auth.sources.order")
		case a.Result == api.Accepts && !a.InForce:
			f.warn(check, fmt.Sprintf("the backend would accept the user, with roles %q", a.Roles), "add it to auth.sources.order")
		case a.Result == api.Accepts:
			f.ok(check, "the backend accepts the user, with roles %q", a.Roles)
		default:
			f.ok(check, "%s", cmp.Or(a.Detail, "the backend is reachable"))
		}
	}
}

// checkLoginTime reports how long password hashing delays the users after an outage of all nodes, which empties
// the password cache.
func (f *findings) checkLoginTime(users int, wait time.Duration) {
	const remedy = "use client certificates or generated passwords (for new users, mqcluster user import --generate-passwords; " +
		"for existing ones, mqcluster user passwd --generate-password), " +
		"add cores or raise auth.workers, or lower auth.argon2_memory and change the passwords"
	found := fmt.Sprintf("after an outage of all nodes, the %d users with a slow password hash need about %v to log in",
		users, max(wait.Round(time.Second), time.Second))
	if wait > 5*time.Minute {
		f.warn("passwords", found, remedy)
	} else if users > 0 {
		f.ok("passwords", "%s; to shorten that, %s", found, remedy)
	}
}

// checkDashboardLogins has the node test its dashboard login methods.
func (f *findings) checkDashboardLogins(ctx context.Context, c *api.Client) {
	all, _ := c.TestLogin(ctx, api.LoginTest{})
	for _, l := range all {
		if l.Result == api.LoginFails {
			f.fail("login "+l.Method, l.Detail, "fix this and run mqcluster config apply; until then, people can log in to the dashboard with an API token")
		} else {
			f.ok("login "+l.Method, "%s", l.Detail)
		}
	}
}

func (f *findings) checkUnusedACLs(ctx context.Context, c *api.Client, cfg *config.Loaded) {
	users, err := c.FindUsers(ctx, api.UserQuery{})
	if err != nil {
		f.warn("rights", "cannot read the users: "+err.Error(), "try again")
		return
	}
	acls, err := c.ListAcls(ctx)
	if err != nil {
		f.warn("rights", "cannot read the ACL rules: "+err.Error(), "try again")
		return
	}
	open := slices.ContainsFunc(cfg.Listeners, func(l config.Listener) bool { return l.AllowAnonymous })
	unused := 0
	for _, acl := range acls {
		if tenant, _ := tenancy.SplitSubject(acl.Subject); tenant != "" || mayComeFromOutside(acl.Subject, &cfg.Config) {
			continue // A tenant's rules are its own business.
		}
		if why := whyUnused(acl.Subject, users, open); why != "" {
			unused++
			f.warn("rights", why, "remove the rules with mqcluster acl set "+cli.ShellQuote(acl.Subject)+" --clear, or correct the name")
		}
	}
	if unused == 0 {
		f.ok("rights", "%d users, and ACL rules for %d subjects, none of them known to be unused", len(users), len(acls))
	}
}

// mayComeFromOutside reports whether a certificate, a JWT or an authentication backend can give a client the name or
// the role of an ACL subject, although no stored user has it.
func mayComeFromOutside(subject string, cfg *config.Config) bool {
	jwt, hasBackends := &cfg.Auth.JWT, len(cfg.Auth.Sources.Order) > 0
	switch kind, _, _ := strings.Cut(subject, ":"); kind {
	case "user":
		return hasBackends || jwt.On() || cfg.AllowsUnknownUsers()
	case "role":
		return hasBackends || jwt.On() && jwt.RolesClaim != ""
	}
	return false
}

// whyUnused explains why an ACL subject matches no client, or returns "" if it can match one.
func whyUnused(subject string, users []api.User, allowsAnonymous bool) string {
	kind, name, named := strings.Cut(subject, ":")
	switch {
	case subject == "anonymous" && !allowsAnonymous:
		return "there are ACL rules for anonymous, but no listener on this node allows anonymous clients"
	case named && kind == "user" && !slices.ContainsFunc(users, func(u api.User) bool { return u.Name == name }):
		return fmt.Sprintf("there are ACL rules for user %q, which does not exist", name)
	case named && kind == "role" && !slices.ContainsFunc(users, func(u api.User) bool {
		return slices.Contains(u.Roles, name) || u.Origin != nil && slices.Contains(u.Origin.Roles, name)
	}):
		return fmt.Sprintf("there are ACL rules for role %q, which no user has", name)
	}
	return ""
}
