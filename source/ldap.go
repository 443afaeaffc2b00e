package source

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/configuration"
	"github.com/mqcluster/mqcluster/outbound"
)

// directory is an LDAP server. Each login has a connection of its own, because a bind changes
// whose the connection is.
type directory struct{ configuration.LDAPSource }

const maxGroups = 1000

func (d directory) check(ctx context.Context, l Login) (g auth.Grant, err error) {
	if len(l.Password) == 0 {
		return g, ErrDenied // such a bind succeeds, as nobody [RFC 4513, 5.1.2]
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := d.connect(ctx)
	if err != nil {
		return g, err
	}
	defer conn.Close()
	itself := strings.Contains(d.BindDN, "%u")
	if itself {
		err = bindUser(conn, strings.ReplaceAll(d.BindDN, "%u", ldap.EscapeDN(l.User)), l.Password)
	} else {
		err = d.bindAccount(conn)
	}
	if err != nil {
		return g, err
	}
	dn, err := d.find(conn, l.User)
	if err != nil {
		return g, err
	}
	// Also after a bind by name: what was found need not be who was bound.
	if err := bindUser(conn, dn, l.Password); err != nil || d.GroupBaseDN == "" {
		return g, err
	}
	if err := d.bindAccount(conn); err != nil {
		return g, err
	}
	g.Roles, err = d.groups(conn, dn, l.User)
	return g, err
}

// connect returns an encrypted connection, which ends with ctx.
func (d directory) connect(ctx context.Context) (*ldap.Conn, error) {
	u, err := url.Parse(d.URL)
	if err != nil {
		return nil, err
	}
	settings, err := trusting(d.CAFile)
	if err != nil {
		return nil, err
	}
	settings.ServerName = u.Hostname()
	first, port := settings, "636"
	if u.Scheme == "ldap" {
		first, port = nil, "389"
	}
	raw, err := outbound.DialTLS(ctx, net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port)), first)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = raw.Close() })
	conn := ldap.NewConn(raw, first != nil)
	if end, ok := ctx.Deadline(); ok {
		conn.SetTimeout(time.Until(end) + time.Second)
	}
	if conn.Start(); first == nil {
		if err := conn.StartTLS(settings); err != nil {
			_ = conn.Close()
			return nil, fmt.Errorf("StartTLS fails, check ca_file: %w", err)
		}
	}
	return conn, nil
}

func (d directory) bindAccount(conn *ldap.Conn) error {
	password, err := secretIn(d.PasswordFile)
	if err != nil || d.PasswordFile == "" {
		return err
	}
	if err := conn.Bind(d.BindDN, password); err != nil {
		return fmt.Errorf("bind_dn cannot log in, check it and password_file: %w", err)
	}
	return nil
}

func bindUser(conn *ldap.Conn, dn string, password []byte) error {
	err := conn.Bind(dn, string(password))
	// Some servers tell of a locked account by one of the latter.
	if ldap.IsErrorAnyOf(err, ldap.LDAPResultInvalidCredentials, ldap.LDAPResultInappropriateAuthentication, ldap.LDAPResultNoSuchObject,
		ldap.LDAPResultConstraintViolation, ldap.LDAPResultUnwillingToPerform) {
		return ErrDenied
	}
	return err
}

func search(conn *ldap.Conn, base, filter, attribute string) ([]*ldap.Entry, error) {
	r, err := conn.Search(&ldap.SearchRequest{BaseDN: base, Scope: ldap.ScopeWholeSubtree, Filter: filter, Attributes: []string{attribute}, SizeLimit: maxGroups, EnforceSizeLimit: true})
	if err != nil {
		return nil, fmt.Errorf("search below %s: %w", base, err)
	}
	return r.Entries, nil
}

// find returns the DN of a user. A directory ignores case and blanks, and bans and rules here do
// not: so only the name as the directory writes it counts.
func (d directory) find(conn *ldap.Conn, user string) (string, error) {
	found, err := search(conn, d.BaseDN, fmt.Sprintf("(&(%s=%s)%s)", d.UserAttribute, ldap.EscapeFilter(user), d.UserFilter), d.UserAttribute)
	switch {
	case err != nil:
		return "", err
	case len(found) != 1:
		return "", fmt.Errorf("%w (%d entries have that name)", ErrDenied, len(found))
	case !slices.Contains(found[0].GetEqualFoldAttributeValues(d.UserAttribute), user):
		return "", fmt.Errorf("%w (the directory writes the name %q)", ErrDenied, found[0].GetEqualFoldAttributeValue(d.UserAttribute))
	}
	return found[0].DN, nil
}

// groups returns the names of the user's groups and of the groups that those are in: the nearest
// first, because the first rule that matches decides. Each level is one search.
func (d directory) groups(conn *ldap.Conn, dn, user string) (roles []string, err error) {
	has := func(dn string) string { return fmt.Sprintf("(member=%s)(uniqueMember=%[1]s)", ldap.EscapeFilter(dn)) }
	seen := map[string]bool{}
	for next := []string{has(dn), "(memberUid=" + ldap.EscapeFilter(user) + ")"}; len(next) > 0 && len(seen) <= maxGroups; {
		found, err := search(conn, d.GroupBaseDN, "(|"+strings.Join(next, "")+")", "cn")
		if err != nil {
			return nil, err
		}
		next = nil
		before := len(roles)
		for _, e := range found {
			if !seen[e.DN] {
				seen[e.DN], next, roles = true, append(next, has(e.DN)), append(roles, e.GetEqualFoldAttributeValue("cn"))
			}
		}
		slices.Sort(roles[before:])
	}
	return roles, auth.ValidRoles(roles)
}
