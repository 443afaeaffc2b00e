// Package tenancy translates between the short names that a tenant's clients use and the stored names that the rest of
// the cluster uses. No other package joins or cuts a tenant's prefix.
//
// The park is everything outside the tenants. Its tenant name is "", and its Namespace is nil.
package tenancy

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/internal/fault"
)

const (
	// Park is the value with which a JWT or an authentication backend says that a user has no tenant.
	Park = "park"
	// Root begins the stored form of tenants' client IDs, and of their topics that begin with $.
	Root = "$tenant/"

	maxNameBytes    = 32
	maxPrefixBytes  = 128
	maxPrefixLevels = 8
)

// CheckName returns an error if no tenant can have this name.
func CheckName(name string) error {
	if !isName(name) {
		return fault.TenantNameInvalid.New(name, maxNameBytes)
	}
	return nil
}

func isName(name string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyz0123456789-"
	return name != "" && name != Park && len(name) <= maxNameBytes && strings.Trim(name, allowed) == ""
}

// ParseName reads the tenant that a JWT or an authentication backend names. It returns "" for Park.
func ParseName(value string) (tenant string, err error) {
	if value == Park {
		return "", nil
	}
	return value, CheckName(value)
}

// DefaultPrefix returns the topic prefix of a tenant that was created without one.
func DefaultPrefix(tenant string) string { return "tenants/" + tenant + "/" }

// CheckPrefix returns an error if no tenant can have this topic prefix.
func CheckPrefix(prefix string) error {
	isText := utf8.ValidString(prefix) && !strings.ContainsFunc(prefix, unicode.IsControl)
	fits := len(prefix) <= maxPrefixBytes && strings.Count(prefix, "/") <= maxPrefixLevels
	if !isText || !fits || !strings.HasSuffix(prefix, "/") || prefix[0] == '$' || strings.ContainsAny(prefix, "+#") {
		return fault.TenantPrefixInvalid.New(prefix, maxPrefixBytes, maxPrefixLevels)
	}
	return nil
}

// UserPrefix begins the names of the users that a tenant's administrator may create.
func UserPrefix(tenant string) string { return tenant + "." }

// ClientID returns the stored form of a client ID.
func ClientID(tenant, short string) string {
	if tenant == "" {
		return short
	}
	return Root + tenant + "/" + short
}

// SplitClientID is the inverse of ClientID.
func SplitClientID(stored string) (tenant, short string) {
	if rest, ok := strings.CutPrefix(stored, Root); ok {
		if tenant, short = SplitSubject(rest); tenant != "" {
			return tenant, short
		}
	}
	return "", stored
}

// Subject returns the stored form of an ACL subject, such as acme/role:meters.
func Subject(tenant, short string) string {
	if tenant == "" {
		return short
	}
	return tenant + "/" + short
}

// SplitSubject is the inverse of Subject. A subject of the park has a colon before any slash, which no tenant's name has.
func SplitSubject(stored string) (tenant, short string) {
	if tenant, short, ok := strings.Cut(stored, "/"); ok && isName(tenant) {
		return tenant, short
	}
	return "", stored
}

// Group returns the stored name of a tenant's share group.
func Group(tenant, short string) string { return "$" + tenant + ":" + short }

// SplitGroup is the inverse of Group. For a group of the park, tenant is "".
func SplitGroup(stored string) (tenant, short string) {
	if rest, ok := strings.CutPrefix(stored, "$"); ok {
		if tenant, short, ok := strings.Cut(rest, ":"); ok && isName(tenant) {
			return tenant, short
		}
	}
	return "", stored
}

// Prefixes maps topic prefixes, which must not overlap, to the names of their tenants.
type Prefixes map[string]string

// TenantOf returns the tenant in whose namespace a stored topic lies, or "".
func (p Prefixes) TenantOf(topic string) string {
	if tenant, _ := SplitClientID(topic); tenant != "" {
		return tenant
	}
	for i := range min(len(topic), maxPrefixBytes) {
		if topic[i] == '/' && p[topic[:i+1]] != "" {
			return p[topic[:i+1]]
		}
	}
	return ""
}
