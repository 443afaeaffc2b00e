package mtls

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// uriScheme is the scheme of the URI SAN that states the purpose of a certificate from a cluster CA:
// mqcluster://<cluster>/<kind>/<name>.
const uriScheme = "mqcluster"

// tenantScheme is the scheme of a second URI SAN in the certificate of a tenant's user: mqcluster-tenant://<cluster>/<tenant>.
// The first URI has a fixed form, and ACL rules can refer to the subject's fields.
const tenantScheme = "mqcluster-tenant"

// TenantOf returns the tenant for whose user cert was issued, or "" if it names none. Any CA that a listener trusts can
// write that name, so it is a reason to refuse a client, and never to admit one to a tenant.
func TenantOf(cert *x509.Certificate) string {
	for _, u := range cert.URIs {
		if u.Scheme == tenantScheme {
			return strings.TrimPrefix(u.Path, "/")
		}
	}
	return ""
}

// These are the kinds of certificate that a cluster CA issues, including its own.
const (
	kindCA     = "ca"
	KindNode   = "node"
	KindClient = "client"
	KindServer = "server"
)

// entity is the owner of a certificate, as its mqcluster:// URI names it. The zero value means that the
// certificate has no such URI, and so is not from a cluster CA.
type entity struct {
	cluster, kind, name string
}

// uri returns the mqcluster://<cluster>/<kind>/<name> URI to write into a certificate.
func (e entity) uri() *url.URL {
	u := &url.URL{Scheme: uriScheme, Host: e.cluster, Path: "/" + e.kind}
	if e.kind != kindCA {
		u.RawPath = u.Path + "/" + url.PathEscape(e.name)
		u.Path += "/" + e.name
	}
	return u
}

// parseEntity parses and validates a URI of the form mqcluster://<cluster>/<kind>/<name>.
func parseEntity(u *url.URL) (entity, error) {
	bad := failf(ErrWrongKind, "the certificate's URI %q is not in the format that a cluster CA uses: issue the certificate with mqcluster cert issue", u)
	if u.Scheme != uriScheme || u.Opaque != "" || u.User != nil || u.RawQuery != "" || u.ForceQuery || u.Fragment != "" {
		return entity{}, bad
	}
	e := entity{cluster: u.Host}
	kind, rest, named := strings.Cut(strings.TrimPrefix(u.EscapedPath(), "/"), "/")
	e.kind = kind
	name, err := url.PathUnescape(rest)
	if err != nil || strings.Contains(rest, "/") {
		return entity{}, bad
	}
	e.name = name
	switch kind {
	case kindCA:
		if named {
			return entity{}, bad
		}
	case KindNode, KindClient, KindServer:
		if name == "" {
			return entity{}, bad
		}
	default:
		return entity{}, bad
	}
	if checkID("cluster ID", e.cluster) != nil {
		return entity{}, bad
	}
	return e, nil
}

// entityOf returns the cluster, kind and name in cert's mqcluster:// URI, or the zero entity if it has none.
// A malformed URI or a second one is an error, because guessing could let one kind pass as another.
func entityOf(cert *x509.Certificate) (entity, error) {
	var found entity
	for _, u := range cert.URIs {
		if u.Scheme != uriScheme {
			continue
		}
		e, err := parseEntity(u)
		if err != nil {
			return entity{}, err
		}
		if found != (entity{}) {
			return entity{}, failf(ErrWrongKind, "the certificate names both %s and %s: issue one certificate for each", found.uri(), u)
		}
		found = e
	}
	return found, nil
}

// checkID rejects a cluster or node ID that would need escaping in a URI, a file name or a log line.
func checkID(what, id string) error {
	ok := len(id) >= 1 && len(id) <= 63
	for i, r := range []byte(id) {
		alnum := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
		inner := i > 0 && i < len(id)-1 && (r == '-' || r == '_' || r == '.' && id[i-1] != '.')
		ok = ok && (alnum || inner)
	}
	if !ok {
		return fmt.Errorf("invalid %s %q: use 1 to 63 letters, digits, '-', '_' or '.', beginning and ending with a letter or digit", what, id)
	}
	return nil
}

// maxCommonName is the length limit of a certificate's common name, in characters (RFC 5280 appendix A).
const maxCommonName = 64

// checkUserName rejects a name that is not valid both as an MQTT user name and as a common name.
func checkUserName(name string) error {
	switch {
	case name == "":
		return failf(ErrWrongName, "the certificate has an empty name: specify a user name")
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return failf(ErrWrongName, "the name %q contains characters that are not allowed in a user name: use printable UTF-8", name)
	case utf8.RuneCountInString(name) > maxCommonName:
		return failf(ErrWrongName, "the name %.20q... exceeds the limit of 64 characters for a certificate name: choose a shorter one", name)
	}
	return nil
}

// ParseNames validates an operator's list of host names and IP addresses, and splits it into a certificate's
// DNS and IP subject alternative names, without duplicates.
func ParseNames(names []string) (dns []string, ips []net.IP, err error) {
	for _, n := range names {
		if ip := net.ParseIP(strings.Trim(n, "[]")); ip != nil {
			if !slices.ContainsFunc(ips, ip.Equal) {
				ips = append(ips, ip)
			}
			continue
		}
		n = strings.ToLower(strings.TrimSuffix(n, "."))
		if err := checkHostName(n); err != nil {
			return nil, nil, err
		}
		if !slices.Contains(dns, n) {
			dns = append(dns, n)
		}
	}
	return dns, ips, nil
}

// checkHostName validates a DNS name for a certificate. Its labels consist of letters, digits, '-' and '_',
// and the first may be "*".
func checkHostName(name string) error {
	bad := fmt.Errorf("%q is neither a host name nor an IP address: specify it without a scheme, port or spaces", name)
	if len(name) == 0 || len(name) > 253 {
		return bad
	}
	for i, label := range strings.Split(name, ".") {
		if label == "*" && i == 0 && strings.Contains(name, ".") {
			continue
		}
		if len(label) == 0 || len(label) > 63 || label[0] == '-' || label[len(label)-1] == '-' {
			return bad
		}
		for _, r := range label {
			if (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_' {
				return bad
			}
		}
	}
	return nil
}

// dnsNamesWithIPs returns the DNS SANs for a certificate: hosts, then ips as text. Mbed TLS 2 ignores IP SANs,
// and compares the dialled address with the DNS names. Addresses come last, because some verifiers stop at a
// name that they consider malformed. ::1 is omitted: no device dials it, and it would put a colon into every
// node's names.
func dnsNamesWithIPs(hosts []string, ips []net.IP) []string {
	names := slices.Clone(hosts)
	for _, ip := range ips {
		if !ip.Equal(net.IPv6loopback) {
			names = append(names, ip.String())
		}
	}
	return names
}

// hostNamesIn returns a certificate's DNS names, except those that repeat one of its IP addresses.
func hostNamesIn(cert *x509.Certificate) []string {
	return slices.DeleteFunc(append([]string{}, cert.DNSNames...), func(name string) bool {
		return slices.ContainsFunc(cert.IPAddresses, net.ParseIP(name).Equal)
	})
}

// namesIn returns the host names and IP addresses that a certificate is valid for.
func namesIn(cert *x509.Certificate) []string {
	names := hostNamesIn(cert)
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}

// CheckName returns an error unless cert is valid for name, a host name or an IP address. The error lists the
// names that the certificate does have.
func CheckName(cert *x509.Certificate, name string) error {
	if cert.VerifyHostname(name) == nil {
		return nil
	}
	have := namesIn(cert)
	if len(have) == 0 {
		return failf(ErrWrongName, "name %s is not in the certificate, which has no host names at all: issue one with subject alternative names", name)
	}
	return failf(ErrWrongName, "name %s is not among the certificate's names %s: connect using one of those names, or issue a certificate that includes it", name, strings.Join(have, ", "))
}
