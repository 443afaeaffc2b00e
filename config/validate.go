package config

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/mechanism"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Validate returns every invalid value in c as Problems, or nil. It reads no files; see CheckFiles.
func (c *Config) Validate() error {
	if p := c.findProblems(); len(p) > 0 {
		return p
	}
	return nil
}

type validator struct{ problems Problems }

// check records the formatted message as a problem unless ok is true.
func (v *validator) check(ok bool, format string, args ...any) {
	if !ok {
		v.problems = append(v.problems, fmt.Sprintf(format, args...))
	}
}

func (v *validator) checkOneOf(key, value string, allowed ...string) {
	v.check(slices.Contains(allowed, value), "%s is %q: use %s or %s", key, value,
		strings.Join(allowed[:len(allowed)-1], ", "), allowed[len(allowed)-1])
}

// checkAddress records a problem unless value has the form host:port. The host may be empty.
func (v *validator) checkAddress(key, value string) {
	_, port, err := net.SplitHostPort(value)
	if err != nil {
		v.check(false, "%s is %q: use host:port, such as 127.0.0.1:8883", key, value)
		return
	}
	_, err = strconv.ParseUint(port, 10, 16)
	v.check(err == nil, "%s is %q: the port must be a number from 0 to 65535", key, value)
}

func (c *Config) findProblems() Problems {
	v := &validator{}
	v.checkTags("", reflect.ValueOf(c).Elem())
	v.check(c.DataDir != "", "data_dir is empty: specify the directory in which the node stores its data")
	v.check(ValidNodeID(c.Node.ID),
		"node.id is %q: use 1 to 63 lower-case letters, digits and dashes, beginning and ending with a letter or digit", c.Node.ID)
	v.check(zonePattern.MatchString(c.Node.Zone) && utf8.RuneCountInString(c.Node.Zone) <= 63,
		"node.zone is %q: use at most 63 letters, digits, dots, dashes and underscores", c.Node.Zone)
	v.check(len(c.Cluster.Name) <= 63, "cluster.name is longer than 63 bytes: shorten it")
	v.checkAddress("mesh.listen", c.Mesh.Listen)
	if c.Mesh.Advertise != "" {
		v.checkAddress("mesh.advertise", c.Mesh.Advertise)
		host, _, _ := net.SplitHostPort(c.Mesh.Advertise)
		ip, err := netip.ParseAddr(host)
		v.check(host != "" && (err != nil || !ip.IsUnspecified()),
			"mesh.advertise is %q, which other nodes cannot connect to: use this node's own address", c.Mesh.Advertise)
	}
	for _, peer := range c.Mesh.Peers {
		node, address, ok := strings.Cut(peer, "=")
		v.check(ok && ValidNodeID(node), "mesh.peers contains %q: use NODE=HOST:PORT, such as b=10.0.0.2:7883", peer)
		if ok {
			v.checkAddress("mesh.peers of node "+node, address)
		}
	}
	if c.Health.Listen != "" {
		v.checkAddress("health.listen", c.Health.Listen)
	}
	if c.API.Listen != "" {
		v.checkAddress("api.listen", c.API.Listen)
	}
	for _, p := range c.API.ProxyFrom {
		v.check(p.IsValid() && !p.Addr().Is4In6(), "api.proxy_from contains %q: use a network such as 10.0.0.0/8", p)
	}
	v.check((c.API.CertFile == "") == (c.API.KeyFile == ""), "api has only one of cert_file and key_file: set both or neither")
	v.check(c.API.KeyPassFile == "" || c.API.KeyFile != "", "api.key_pass_file is set without api.key_file: set both")
	v.check(c.API.CertFile == "" || c.API.Listen != "", "api.cert_file is set without api.listen: set api.listen, or remove api.cert_file")
	v.check(len(c.Admin.Socket) <= maxSocketPath,
		"admin.socket is longer than the limit of %d bytes for a Unix socket path (%s): set a shorter path", maxSocketPath, c.Admin.Socket)
	for _, name := range c.ServerNames {
		v.check(name != "" && !strings.ContainsAny(name, ":/ ") || isIP(name),
			"server_names contains %q: use DNS names and IP addresses without ports", name)
	}
	c.API.Login.validate(v, &c.Auth.Sources.LDAP)
	c.Bootstrap.validate(v)
	c.Alarms.Webhook.validate(v)
	c.validateListeners(v)
	c.validatePorts(v)
	c.validateAuthAndAudit(v)
	c.validateRaftAndStorage(v)
	return v.problems
}

// maxSocketPath is the size of sun_path on Linux, without its final zero byte.
const maxSocketPath = 107

// These patterns do not limit the length, because counted repetitions take milliseconds to compile.
var (
	nodeIDPattern = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]*[a-z0-9])?$`)
	zonePattern   = regexp.MustCompile(`^[\pL\pN._-]*$`)
)

// ValidNodeID reports whether id is a valid node ID. It must be a DNS label, because certificates contain it.
func ValidNodeID(id string) bool {
	return nodeIDPattern.MatchString(id) && len(id) <= 63
}

func isIP(text string) bool {
	_, err := netip.ParseAddr(text)
	return err == nil
}

func (c *Config) validateListeners(v *validator) {
	v.check(len(c.Listeners) > 0, "listeners is empty: clients need at least one")
	names := map[string]bool{}
	for i := range c.Listeners {
		l := &c.Listeners[i]
		key := fmt.Sprintf("listeners[%d]", i)
		v.check(!names[l.Name], "two listeners have the name %s: give each a unique name", l.Name)
		names[l.Name] = true
		v.checkTags(key+".", reflect.ValueOf(l).Elem())
		l.validate(v, key)
	}
}

func (l *Listener) validate(v *validator, key string) {
	v.checkAddress(key+".address", l.Address)
	if l.Web() {
		v.check(strings.HasPrefix(l.Path, "/"), "%s.path is %q: it must start with /", key, l.Path)
		for _, origin := range l.AllowedOrigins {
			u, err := url.Parse(origin)
			v.check(origin == "*" || origin == "file://" || origin == "null" || err == nil && u.Scheme != "" && u.Host != "",
				`%s.allowed_origins contains %q: use a scheme and host, such as https://app.example.org, `+
					`or "file://", "null" or "*", with the quotes`, key, origin)
		}
	} else if l.Kind == KindTLS || l.Kind == KindTCP {
		v.check(l.Path == "", "%s.path is set but %s has no path: remove it or use ws or wss", key, l.Kind)
		v.check(len(l.AllowedOrigins) == 0, "%s.allowed_origins is set but %s has no origins: remove it", key, l.Kind)
	}
	l.validateLogin(v, key)
	if l.Secure() {
		l.TLS.validate(v, key+".tls")
		return
	}
	if l.Kind != KindTCP && l.Kind != KindWS {
		return // checkTags has reported the unknown kind
	}
	v.check(l.AllowPlaintext,
		"%s: %s sends passwords and messages in clear text: use tls or wss, or set allow_plaintext: true to accept this", key, l.Kind)
	v.check(reflect.ValueOf(l.TLS).IsZero(), "%s.tls is set but %s has no TLS: use tls or wss, or remove it", key, l.Kind)
	v.check(l.Identity == IdentityNone, "%s.identity is %s but %s has no client certificates: use tls or wss", key, l.Identity, l.Kind)
}

// validateLogin refuses login options that would have no effect, or that contradict each other.
func (l *Listener) validateLogin(v *validator, key string) {
	const needsIdentity = "%s.%s is set but user names are not taken from client certificates: " +
		"set identity to cn or san on a tls or wss listener, or remove it"
	v.check(!l.AllowUnknown || l.Identity != IdentityNone, needsIdentity, key, "allow_unknown_users")
	v.check(!l.IgnoreUsername || l.Identity != IdentityNone, needsIdentity, key, "ignore_username")
	_, err := tenancy.ParseName(cmp.Or(l.Tenant, tenancy.Park))
	v.check(err == nil, "%s.tenant: %v", key, err)
	v.check(!l.UsernameAsID || !l.AllowAnonymous,
		"%s has both username_as_client_id and allow_anonymous, but an anonymous client has no user name: keep only one", key)
}

func (t *ListenerTLS) validate(v *validator, key string) {
	v.check((t.CertFile == "") == (t.KeyFile == ""), "%s has only one of cert_file and key_file: set both or neither", key)
	v.check(t.KeyPassFile == "" || t.KeyFile != "", "%s.key_pass_file is set without key_file: set both", key)
	v.check(t.CRLFile == "" || t.ClientCAFile != "", "%s.crl_file is set without client_ca_file: set both; to revoke certificates issued by the cluster CA, use mqcluster cert revoke", key)
	v.checkOneOf(key+".min_version", t.MinVersion, "1.2", "1.3")
	v.check(len(t.Ciphers) == 0 || t.MinVersion != "1.3",
		"%s.ciphers is set but min_version is 1.3, whose cipher suites are fixed: remove one of them", key)
	var known []string
	for _, suite := range tls.CipherSuites() {
		if slices.Contains(suite.SupportedVersions, tls.VersionTLS12) {
			known = append(known, suite.Name)
		}
	}
	for _, cipher := range t.Ciphers {
		v.check(slices.Contains(known, cipher), "%s.ciphers contains %q, which is not a secure TLS 1.2 cipher suite: choose from %s",
			key, cipher, strings.Join(known, " "))
	}
}

func (c *Config) validateAuthAndAudit(v *validator) {
	a := &c.Auth
	v.check(a.Argon2Memory >= auth.MinMemory*KiB && a.Argon2Memory <= auth.MaxMemory*KiB, "auth.argon2_memory is %s: use %s to %s", a.Argon2Memory, auth.MinMemory*KiB, auth.MaxMemory*KiB)
	a.JWT.validate(v)
	a.Sources.validate(v)
	if _, _, err := c.Audit.SyslogAddress(); err != nil {
		v.check(false, "audit.syslog %s", err)
	}
}

func (j *JWT) validate(v *validator) {
	v.check(j.JWKSURL == "" || j.JWKSFile == "", "auth.jwt has both jwks_url and jwks_file: keep only one")
	if !j.On() {
		return
	}
	if j.JWKSURL != "" {
		err := mechanism.ValidKeysURL(j.JWKSURL)
		v.check(err == nil, "auth.jwt.jwks_url: %v", err)
	}
	v.check(j.CAFile == "" || j.JWKSURL != "", "auth.jwt.ca_file is set without jwks_url: remove it")
	v.check(j.Issuer != "", "auth.jwt.issuer is empty: set it to the iss claim of your JWTs; otherwise anyone who holds one of the keys could impersonate users")
	v.check(j.Audience != "", "auth.jwt.audience is empty: set it to a value in the aud claim of your JWTs; otherwise JWTs issued for other services would be accepted")
	v.check(j.Refresh >= time.Second && j.Refresh <= 24*time.Hour, "auth.jwt.refresh is %s: use 1s to 24h", units.FormatDuration(j.Refresh))
	v.check(j.Leeway >= 0 && j.Leeway <= 5*time.Minute, "auth.jwt.leeway is %s: use at most 5m", units.FormatDuration(j.Leeway))
	v.check(j.UserClaim != "", "auth.jwt.user_claim is empty: specify the claim that contains the user name, such as sub")
	for _, alg := range j.Algorithms {
		v.checkOneOf("auth.jwt.algorithms", alg, mechanism.Algorithms()...)
	}
}

func (c *Config) validateRaftAndStorage(v *validator) {
	r := &c.Raft
	v.check(r.Election >= r.Heartbeat, "raft.election is %s, less than raft.heartbeat (%s): raise it", units.FormatDuration(r.Election), units.FormatDuration(r.Heartbeat))
	v.check(r.Commit >= time.Millisecond && r.Commit < r.Heartbeat, "raft.commit is %s: use at least 1ms and less than raft.heartbeat (%s)",
		units.FormatDuration(r.Commit), units.FormatDuration(r.Heartbeat))
	v.check(r.Lease >= 2*r.Heartbeat, "raft.lease is %s: use at least twice raft.heartbeat (%s)", units.FormatDuration(r.Lease), units.FormatDuration(r.Heartbeat))
	s := c.Storage
	v.check(s.Low == 0 || s.Low >= s.Reserve, "storage.low is %s: use at least storage.reserve (%s)", s.Low, s.Reserve)
	v.check(c.Drain.IsolatedAfter > 0, "drain.isolated_after is 0: specify how long clients may stay connected to a node without quorum")
	c.validateBackup(v)
}

func (c *Config) validateBackup(v *validator) {
	b := &c.Backup
	b.S3.validate(v)
	v.check(b.Directory == "" || b.Recipient != "", "backup.directory is set without backup.recipient: specify the recipient to which backups are encrypted; mqcluster backup keygen generates a key")
	if b.Recipient != "" {
		_, err := backup.ParseRecipient(b.Recipient)
		v.check(err == nil, "backup.recipient %s", err)
	}
}

// warnings describes the values that are valid but probably unintended, such as an unencrypted listener.
func (c *Config) warnings() []string {
	warnings := c.backupDirWarnings()
	for _, l := range c.Listeners {
		if !l.Secure() {
			warnings = append(warnings, fmt.Sprintf("listener %s on %s is not encrypted: passwords and messages can be read in transit", l.Name, l.Address))
		}
		if l.AllowAnonymous {
			warnings = append(warnings, fmt.Sprintf("listener %s on %s accepts clients without a user name", l.Name, l.Address))
		}
	}
	if levels := c.Limits.TopicLevels; levels > topics.MaxLevels { // not an error: 0.6.0 accepts it
		warnings = append(warnings, fmt.Sprintf("limits.topic_levels is %d, but at most %d levels are supported, so %[2]d applies: lower the value or remove the key", levels, topics.MaxLevels))
	}
	host, _, err := net.SplitHostPort(c.Health.Listen)
	ip, notIP := netip.ParseAddr(host)
	// A load balancer must reach the port, so a private address is the normal case.
	if err == nil && host != "localhost" && (notIP != nil || !ip.IsLoopback() && !ip.IsPrivate()) {
		warnings = append(warnings, fmt.Sprintf("health.listen %s is reachable from other machines: metrics are served without authentication, so use a private address", c.Health.Listen))
	}
	return warnings
}

// validatePorts records a problem if two of the node's listeners use the same port on the same interface,
// because the second could not open. A wildcard address conflicts with every interface.
func (c *Config) validatePorts(v *validator) {
	type socket struct{ key, host, port string }
	var taken []socket
	add := func(key, address string) {
		host, port, err := net.SplitHostPort(address)
		if err != nil || port == "0" {
			return // reported elsewhere, or any free port
		}
		if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
			host = ""
		}
		for _, t := range taken {
			v.check(t.port != port || t.host != host && t.host != "" && host != "",
				"%s and %s have the same address %s: give each its own port", t.key, key, address)
		}
		taken = append(taken, socket{key, host, port})
	}
	add("mesh.listen", c.Mesh.Listen)
	add("health.listen", c.Health.Listen)
	add("api.listen", c.API.Listen)
	for i := range c.Listeners {
		add("listener "+c.Listeners[i].Name, c.Listeners[i].Address)
	}
}

var schemePattern = regexp.MustCompile(`^\s*[A-Za-z][A-Za-z0-9+.-]*://`)

// CheckPath rejects a URL where a file or directory is expected: s3://bucket would otherwise be a local
// directory named "s3:". The error text is meant to follow the name of the key. It omits the rest of the URL,
// which may hold a password.
func CheckPath(path string) error {
	if scheme := schemePattern.FindString(path); scheme != "" {
		return fmt.Errorf("is a URL (%s...), but only local paths are supported: specify a path on this machine, such as a mounted network share", scheme)
	}
	return nil
}

// backupDirWarnings warns if backup.directory looks remote, contains a ~ or is inside the data directory.
func (c *Config) backupDirWarnings() []string {
	dir, why := c.Backup.Directory, ""
	inside, err := filepath.Rel(c.DataDir, dir)
	switch {
	case dir == "", backup.IsS3(dir):
		return nil
	case regexp.MustCompile(`/[a-z][a-z0-9]+:/`).MatchString(dir): // a URL that was made into an absolute path
		why = "looks like a URL but is a local directory: nothing is uploaded"
	case regexp.MustCompile(`(^|/)([^/]+:(/|$)|[^/]+@[^/]+:)`).MatchString(dir):
		why = "looks like HOST:PATH but is a local directory: mount the share and specify its mount point"
	case regexp.MustCompile(`(^|/)~(/|$)`).MatchString(dir):
		why = "contains a ~, which is not expanded: specify the full path"
	case err == nil && filepath.IsLocal(inside):
		why = "is inside the data directory, so the backups are lost with it: use a share or another disk"
	default:
		return nil
	}
	return []string{fmt.Sprintf("backup.directory %s %s", dir, why)}
}
