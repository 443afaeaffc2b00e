package login

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/redact"
	"github.com/mqcluster/mqcluster/login/backend"
	"github.com/mqcluster/mqcluster/login/openid"
)

// TestLogin diagnoses each enabled dashboard login method, and whether q.User, if set, could log in with it.
// It needs no password and creates no session.
func (a *Authenticator) TestLogin(ctx context.Context, q api.LoginTest) ([]api.LoginCheck, error) {
	if q.User != "" {
		if err := auth.ValidUser(q.User); err != nil {
			return nil, fault.As(fault.Invalid, err)
		}
	}
	c, out := &a.cfg().API.Login, []api.LoginCheck{}
	if c.Local {
		out = append(out, a.Dashboard.testLocalLogin(q.User))
	}
	if s := a.Backends.dashboardBackend(); s != nil {
		found, err := a.Dashboard.testLDAPConfig(ctx, s)
		out = append(out, newLoginCheck("ldap", found, err))
		if q.User != "" && s.DownReason() == nil {
			out = append(out, a.Dashboard.testLDAPUser(ctx, s, q.User))
		}
	}
	if c.OIDC.On() {
		found, err := openid.Check(ctx, &c.OIDC)
		out = append(out, newLoginCheck("oidc", found, err))
	}
	return out, nil
}

func newLoginCheck(method, detail string, err error) api.LoginCheck {
	if err != nil {
		return api.LoginCheck{Method: method, Result: api.LoginFails, Detail: redact.Text(err.Error())}
	}
	return api.LoginCheck{Method: method, Result: api.LoginWorks, Detail: detail}
}

func (d *Dashboard) testLocalLogin(name string) api.LoginCheck {
	if name == "" {
		return newLoginCheck("local", "users with the role api-viewer, api-operator or api-admin can log in with their password", nil)
	}
	_, role, err := d.localUser(name)
	if err != nil {
		return api.LoginCheck{Method: "local", Result: api.LoginRefuses, Detail: redact.Text(err.Error())}
	}
	return api.LoginCheck{Method: "local", Result: api.LoginAccepts, Role: role, Detail: "the user has the role api-" + string(role)}
}

func (d *Dashboard) testLDAPConfig(ctx context.Context, s *backend.Backend) (string, error) {
	if err := s.Probe(context.WithoutCancel(ctx)); err != nil {
		return "", fmt.Errorf("the directory cannot be queried (%w): check auth.sources.ldap", err)
	}
	mapped := d.cfg().API.Login.LDAP.Groups().All()
	found, err := s.FindGroups(ctx, mapped)
	if err != nil {
		return "", err
	}
	var wrong []string
	for _, group := range mapped {
		switch i := slices.IndexFunc(found, func(name string) bool { return strings.EqualFold(name, group) }); {
		case i < 0:
			wrong = append(wrong, fmt.Sprintf("the group %q is not below auth.sources.ldap.group_base_dn, or group_filter excludes it", group))
		case !slices.Contains(found, group):
			wrong = append(wrong, fmt.Sprintf("the directory spells the group %q as %q", group, found[i]))
		}
	}
	if len(wrong) > 0 {
		return "", fmt.Errorf("%s: correct api.login.ldap", strings.Join(wrong, "; "))
	}
	return fmt.Sprintf("the directory responds and has the groups %q", mapped), nil
}

func (d *Dashboard) testLDAPUser(ctx context.Context, s *backend.Backend, name string) api.LoginCheck {
	account, err := s.Lookup(ctx, name)
	if err != nil && !errors.Is(err, backend.ErrDenied) {
		return newLoginCheck("ldap", "", err)
	}
	if err == nil {
		err = cmp.Or(d.checkLocalRestrictions(account.Name), d.checkOwnedByPark(account.Roles))
	}
	role, group := highestRole(d.cfg().API.Login.LDAP.Groups(), account.Roles...)
	if err == nil && role == "" {
		err = errNoRole("api.login.ldap", account.Roles)
	}
	if err != nil {
		return api.LoginCheck{Method: "ldap", Result: api.LoginRefuses, Detail: redact.Text(err.Error())}
	}
	detail := fmt.Sprintf("%s is in the group %q", account.Name, group)
	switch h := d.backends.lockoutStatus(ctx, backend.Login{User: name}); {
	case h.Exempt:
		detail += ", but only the password that last succeeded works, because " + h.Reason
	case h.Reason != "":
		return api.LoginCheck{Method: "ldap", Result: api.LoginRefuses, Detail: h.Reason}
	}
	return api.LoginCheck{Method: "ldap", Result: api.LoginAccepts, Role: role, Detail: detail}
}
