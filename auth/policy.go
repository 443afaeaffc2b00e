package auth

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// Policy is an immutable snapshot of all users and ACL rules, and is safe for concurrent use. Users and rules
// are split by name into 1,024 shards, so that a change copies only one shard and the list of shards.
//
// Rules are evaluated in this order: the user's own, its token's, those of its roles, those granted by its
// authentication backend, those of the token's roles, and those of "*". The first match decides, and access
// is denied if nothing matches, except for Join.
type Policy struct {
	version    uint64
	users      shards[*User]
	aliases    shards[string] // maps an alias to the user's name
	restricted shards[string] // backend users that are disabled or have an expiry: lower-case name to name
	acls       shards[*ruleset]
	sparkplugAware

	clientLogins shards[*ClientLogin]
	validClients shards[int] // by user: how many of its clientLogins have a valid password

	tenants map[string]Tenant
	former  shards[string] // the tenants of removed users, by user name
	// These are set by Within.
	isView bool
	viewOf string
}

// NewPolicy builds a policy from users and ACLs, either of which may be nil. If a name occurs twice, the
// last one wins. Invalid rules match nothing; callers validate input with ValidSubject and ParseRule. If the
// result replaces an earlier Policy, version must be greater than that one's.
func NewPolicy(version uint64, users iter.Seq[User], acls iter.Seq[ACL]) *Policy {
	aliases, restricted := map[string]string{}, map[string]string{}
	p := &Policy{
		version: version,
		users: newShards(func(yield func(string, *User) bool) {
			if users == nil {
				return
			}
			for u := range users {
				for _, alias := range u.Aliases {
					aliases[alias] = u.Name
				}
				if u.isRestrictedBackendUser() {
					restricted[strings.ToLower(u.Name)] = u.Name
				}
				if !yield(u.Name, u.clone()) {
					return
				}
			}
		}),
		acls: newShards(func(yield func(string, *ruleset) bool) {
			if acls == nil {
				return
			}
			for a := range acls {
				if len(a.Rules) > 0 && !yield(a.Subject, newRuleset(a)) {
					return
				}
			}
		}),
	}
	p.aliases, p.restricted = newShards(maps.All(aliases)), newShards(maps.All(restricted))
	return p
}

// Version returns a number that increases with every change to the policy.
func (p *Policy) Version() uint64 { return p.version }

// WithUser returns the next version of the policy, in which u is added or replaces the user of that name.
func (p *Policy) WithUser(u User) *Policy {
	aliases := p.aliasesWithout(u.Name)
	for _, alias := range u.Aliases {
		aliases = withEntry(aliases, alias, u.Name)
	}
	restricted := p.restrictedWithout(u.Name)
	if u.isRestrictedBackendUser() {
		restricted = withEntry(restricted, strings.ToLower(u.Name), u.Name)
	}
	next := *p
	next.version, next.users, next.aliases, next.restricted = p.version+1, withEntry(p.users, u.Name, u.clone()), aliases, restricted
	return &next
}

// WithoutUser returns the next version of the policy, without that user. The user's ACL rules are kept.
func (p *Policy) WithoutUser(name string) *Policy {
	next := *p
	next.version, next.users = p.version+1, withoutEntry(p.users, name)
	next.aliases, next.restricted = p.aliasesWithout(name), p.restrictedWithout(name)
	return &next
}

// isRestrictedBackendUser reports whether u is from LDAP or HTTP, and is disabled or has an expiry date.
func (u User) isRestrictedBackendUser() bool {
	return u.Borrowed() && (u.Disabled || !u.Expires.IsZero())
}

// restrictedWithout returns the index of disabled or expiring backend users, without the named user.
func (p *Policy) restrictedWithout(name string) shards[string] {
	if owner, _ := lookup(p.restricted, strings.ToLower(name)); owner == name {
		return withoutEntry(p.restricted, strings.ToLower(name))
	}
	return p.restricted
}

// Namesake looks up name, ignoring case, among the users from an authentication backend that are disabled or
// have an expiry date. A backend may treat both spellings as the same account.
func (p *Policy) Namesake(name string) (User, bool) {
	owner, ok := lookup(p.restricted, strings.ToLower(name))
	if !ok {
		return User{}, false
	}
	return p.User(owner)
}

// aliasesWithout returns the index of login aliases, without those of the named user.
func (p *Policy) aliasesWithout(name string) shards[string] {
	aliases := p.aliases
	u, _ := p.User(name)
	for _, alias := range u.Aliases {
		if owner, _ := lookup(aliases, alias); owner == name {
			aliases = withoutEntry(aliases, alias)
		}
	}
	return aliases
}

// WithACL returns the next version of the policy, in which a replaces its subject's rules. An ACL without
// rules removes the subject.
func (p *Policy) WithACL(a ACL) *Policy {
	next := new(*p)
	next.version, a.Subject = p.version+1, tenancy.Subject(p.viewOf, a.Subject)
	if len(a.Rules) == 0 {
		next.acls = withoutEntry(p.acls, a.Subject)
	} else {
		next.acls = withEntry(p.acls, a.Subject, newRuleset(a))
	}
	return next
}

// User returns the user of that name. Its Roles are read-only.
func (p *Policy) User(name string) (User, bool) {
	u, ok := lookup(p.users, name)
	if !ok || !p.shows(u.Tenant) {
		return User{}, false
	}
	return *u, true
}

// Find returns the user that a login name refers to: the one with that name, or else with that alias.
func (p *Policy) Find(name string) (User, bool) {
	if u, ok := p.User(name); ok {
		return u, true
	}
	if owner, ok := lookup(p.aliases, strings.ToLower(name)); ok {
		return p.User(owner)
	}
	return User{}, false
}

// EachUser yields all users, in no particular order. Their Roles are read-only.
func (p *Policy) EachUser(yield func(User) bool) {
	eachEntry(p.users, func(_ string, u *User) bool { return !p.shows(u.Tenant) || yield(*u) })
}

// EachSubject yields the subjects that have rules, in no particular order.
func (p *Policy) EachSubject(yield func(string) bool) {
	eachEntry(p.acls, func(subject string, _ *ruleset) bool {
		if !p.isView {
			return yield(subject)
		}
		tenant, short := tenancy.SplitSubject(subject)
		return tenant != p.viewOf || yield(short)
	})
}

// ACL returns the subject's rules, which are read-only.
func (p *Policy) ACL(subject string) (ACL, bool) {
	s, ok := lookup(p.acls, tenancy.Subject(p.viewOf, subject))
	if !ok {
		return ACL{}, false
	}
	return ACL{Subject: subject, Rules: s.acl.Rules}, true
}

func (u User) clone() *User {
	u.Roles = slices.Clone(u.Roles)
	return &u
}

// TokenSubject is the subject under which the ACL rules carried in a JWT are reported.
const TokenSubject = "token"

// rulesetsFor returns the ACLs that apply to a client, in evaluation order. A client without a user name gets
// those of Anonymous and Everyone. A disabled user gets none.
func (p *Policy) rulesetsFor(w *Who) (sets []*ruleset, disabled bool) {
	u, known := lookup(p.users, w.User)
	if known = known && p.shows(u.Tenant); known && u.Disabled {
		return nil, true
	}
	add := func(subject string) {
		if s, ok := lookup(p.acls, tenancy.Subject(p.viewOf, subject)); ok {
			sets = append(sets, s)
		}
	}
	if w.User == "" {
		add(Anonymous)
	} else {
		add(UserSubject(w.User))
	}
	if w.Grant != nil && len(w.Grant.Rules) > 0 {
		sets = append(sets, w.Grant.rulesetAs(TokenSubject))
	}
	if known {
		for _, role := range u.Roles {
			add(RoleSubject(role))
		}
	}
	// The backend's grant comes after the user's own rules and roles, so that an operator can override it.
	grant, source := w.Answer, FromHTTP
	if grant == nil && known {
		grant, source = u.Grant, u.Source
		if l := p.clientLoginOf(u, w.ClientID); l != nil {
			grant = l.Grant
		}
	}
	if grant != nil {
		if len(grant.Rules) > 0 {
			sets = append(sets, grant.rulesetAs("source:"+source))
		}
		for _, role := range grant.Roles {
			add(RoleSubject(role))
		}
	}
	if w.Grant != nil {
		for _, role := range w.Grant.Roles {
			add(RoleSubject(role))
		}
	}
	add(Everyone)
	return sets, false
}
