package backend

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"github.com/go-ldap/ldap/v3"
	"golang.org/x/text/unicode/norm"

	"github.com/mqcluster/mqcluster/auth"
)

// Bans, ACL rules and sessions use the exact user name, but a directory ignores case and has aliases. So
// every spelling of a user is mapped to one canonical name: the value of user_attribute in its entry.

// userEntry is a user's LDAP entry together with its canonical name.
type userEntry struct {
	*ldap.Entry
	name string
}

const unknownDomainMessage = "no such user in that domain; if the domain belongs to this directory, list it in auth.sources.ldap.domains"

// splitDomain splits DOMAIN\user or user@domain. The domain is "" for any other name.
func splitDomain(name string) (bare, domain string) {
	if domain, bare, ok := strings.Cut(name, `\`); ok && domain != "" && bare != "" {
		return bare, domain
	}
	if at := strings.LastIndex(name, "@"); at > 0 && at < len(name)-1 {
		return name[:at], name[at+1:]
	}
	return name, ""
}

func (d *ldapBackend) searchUsers(c ldapConn, filter string) ([]*ldap.Entry, error) {
	return searchSubtree(c, d.BaseDN, "(&"+filter+d.UserFilter+")", append(userAttributes(), d.UserAttribute)...)
}

// findUser returns the only user whose user_attribute is name, ignoring letter case.
func (d *ldapBackend) findUser(c ldapConn, name string) (userEntry, error) {
	found, err := d.searchUsers(c, eqFilter(d.UserAttribute, name))
	if err != nil {
		return userEntry{}, err
	}
	return d.singleUser(found, name)
}

// singleUser returns the only entry in found, or ErrDenied unless exactly one is there and has that name.
func (d *ldapBackend) singleUser(found []*ldap.Entry, name string) (userEntry, error) {
	switch {
	case len(found) == 0 && d.UserFilter != "":
		return userEntry{}, errorOfKind(errNoSuchUser, "no such user, or it does not match user_filter")
	case len(found) == 0:
		return userEntry{}, errorOfKind(errNoSuchUser, "no such user")
	case len(found) > 1:
		return userEntry{}, errorOfKind(ErrAccountDenied, "%d entries have that name", len(found))
	}
	// A directory also ignores spaces and accents, but that would allow too many spellings.
	written := found[0].GetEqualFoldAttributeValue(d.UserAttribute)
	u := userEntry{found[0], matchingValue(found[0], d.UserAttribute, name)}
	if auth.ValidUser(u.name) != nil {
		return userEntry{}, errorOfKind(ErrDenied, "the directory spells the name %q", written)
	}
	return u, nil
}

// matchingValue returns the attribute's value that equals name when letter case is ignored, or "".
func matchingValue(e *ldap.Entry, attribute, name string) string {
	values := e.GetEqualFoldAttributeValues(attribute)
	if slices.Contains(values, name) {
		return name
	}
	if i := slices.IndexFunc(values, func(v string) bool { return strings.EqualFold(v, name) }); i >= 0 {
		return values[i]
	}
	return ""
}

// resolveUser finds the user for a login name that may include a domain. A match of the whole name wins.
func (d *ldapBackend) resolveUser(c ldapConn, name string) (userEntry, error) {
	bare, domain := splitDomain(name)
	found, err := d.searchUsers(c, eqFilter(d.UserAttribute, name))
	if err != nil {
		return userEntry{}, err
	}
	if len(found) > 0 || domain == "" {
		return d.singleUser(found, name)
	}
	if found, err = d.searchUsers(c, eqFilter("userPrincipalName", name)); err == nil && len(found) == 0 {
		found, err = d.searchInDomain(c, bare, domain)
	}
	if err != nil {
		return userEntry{}, err
	}
	if len(found) != 1 {
		// This is not ErrAccountDenied, because it says nothing about a user of that name in our domain.
		return userEntry{}, errorOfKind(ErrDenied, unknownDomainMessage)
	}
	name = cmp.Or(matchingValue(found[0], d.UserAttribute, bare), found[0].GetEqualFoldAttributeValue(d.UserAttribute))
	// In a forest, two domains can have a user with that name, and those users must not be merged.
	u, err := d.findUser(c, name)
	if err == nil && u.DN != found[0].DN {
		return userEntry{}, errorOfKind(ErrDenied, "another entry has the name %q", name)
	}
	return u, err
}

// searchInDomain returns the entries with the user name bare that belong to domain. The password of a user
// with the same name in another domain must not be tried here.
func (d *ldapBackend) searchInDomain(c ldapConn, bare, domain string) (in []*ldap.Entry, err error) {
	found, err := d.searchUsers(c, "(|"+eqFilter(d.UserAttribute, bare)+eqFilter("sAMAccountName", bare)+")")
	if err != nil {
		return nil, err
	}
	for _, e := range found {
		ours := d.isOwnDomain(domain, e.DN)
		if !ours && e.GetEqualFoldAttributeValue("objectSid") != "" {
			if ours, err = isNetBIOSName(c, domain, e.DN); err != nil {
				return nil, err
			}
		}
		if ours && matchingValue(e, d.UserAttribute, bare)+matchingValue(e, "sAMAccountName", bare) != "" {
			in = append(in, e)
		}
	}
	return in, nil
}

// isOwnDomain reports whether domain is a configured domain, the DNS name in dn, or that name's first label.
func (d *ldapBackend) isOwnDomain(domain, dn string) bool {
	names := slices.Clone(d.Domains)
	if labels := domainLabels(dn); len(labels) > 0 {
		names = append(names, labels[0], strings.Join(labels, "."))
	}
	return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, domain) })
}

// domainLabels returns the values of the dc components at the end of a DN [RFC 2247].
func domainLabels(dn string) (labels []string) {
	parsed, err := ldap.ParseDN(dn)
	if err != nil {
		return nil
	}
	for _, rdn := range parsed.RDNs {
		if len(rdn.Attributes) == 1 && strings.EqualFold(rdn.Attributes[0].Type, "dc") {
			labels = append(labels, rdn.Attributes[0].Value)
		} else {
			labels = nil
		}
	}
	return labels
}

// domainDN returns the DN of the root of the Active Directory domain that contains dn.
func domainDN(dn string) string { return "DC=" + strings.Join(domainLabels(dn), ",DC=") }

// isNetBIOSName queries Active Directory to find out whether domain is the short name of dn's domain.
func isNetBIOSName(c ldapConn, domain, dn string) (bool, error) {
	const attribute = "configurationNamingContext"
	root, err := readEntry(c, "", attribute)
	if root == nil || root.GetEqualFoldAttributeValue(attribute) == "" {
		return false, err
	}
	found, err := searchSubtree(c, "CN=Partitions,"+root.GetEqualFoldAttributeValue(attribute), "(&"+eqFilter("nETBIOSName", domain)+eqFilter("nCName", domainDN(dn))+")", "cn")
	return len(found) > 0, err
}

// bindName is one candidate name for binding as a user whose entry is not known yet.
type bindName struct {
	bind    string // sent in the bind request
	user    string // searched for after the bind
	account string // the key under which failures are counted
}

// bindNames fills in the %u template in bind_dn and returns the names to try, or nil for a foreign domain.
func (d *ldapBackend) bindNames(name string) []bindName {
	fill := func(user string) bindName {
		return bindName{strings.ReplaceAll(d.BindDN, "%u", ldap.EscapeDN(user)), user, foldName(user)}
	}
	bare, domain := splitDomain(name)
	_, own := splitDomain(d.BindDN)
	ours := domain != "" && (d.isOwnDomain(domain, d.BaseDN) || strings.EqualFold(domain, own))
	isDN := strings.Contains(d.BindDN, "=")
	switch {
	case isDN && ours: // an entry's own name may contain an @
		return []bindName{fill(name), fill(bare)}
	case isDN, domain == "":
		return []bindName{fill(name)}
	case d.BindDN == "%u" && strings.Contains(name, `\`):
		return []bindName{{ldap.EscapeDN(domain) + `\` + ldap.EscapeDN(bare), name, foldName(bare)}}
	case d.BindDN == "%u":
		return []bindName{{ldap.EscapeDN(name), name, foldName(bare)}}
	case ours:
		return []bindName{fill(bare)}
	}
	return nil
}

// foldName removes what directories ignore when they compare names: case, width, spaces and accents.
func foldName(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || unicode.In(r, unicode.Mn, unicode.Cf) {
			return -1
		}
		return unicode.ToLower(unicode.ToUpper(r))
	}, norm.NFKD.String(name))
}
