//go:build samba && linux

package backend

import (
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/config"
)

const (
	realm     = "corp.example.org"
	domain    = "DC=corp,DC=example,DC=org"
	secret    = "Right-password-1"
	inOwnNet  = "SAMBA_TEST_IN_NAMESPACE"
	plantOU   = "OU=Plant," + domain
	security  = "-2147483646"
	mailGroup = "2"
)

// TestSamba runs the directory client against Samba as a domain controller: make proof NAME=samba. It starts
// itself again in namespaces of its own, where there is only a loopback and no process outlives it.
func TestSamba(t *testing.T) {
	if os.Getenv(inOwnNet) == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestSamba$", "-test.v", "-test.timeout=8m")
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), inOwnNet+"=1"), os.Stdout, os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL}
		if err := cmd.Run(); err != nil {
			t.Fatalf("in its own namespaces, which need root: %v", err)
		}
		return
	}
	dc := startSamba(t)
	for name, test := range map[string]func(*testing.T, *controller){
		"names": sambaNames, "groups": sambaGroups, "reasons": sambaReasons, "servers": sambaServers,
		"user lockout": sambaUserLockout, "service lockout": sambaServiceLockout,
	} {
		t.Run(name, func(t *testing.T) { test(t, dc) })
	}
}

type controller struct {
	admin *ldap.Conn
	ca    string
}

func run(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
}

// startSamba provisions the domain PLANT, which locks an account after 5 failures. It serves only
// LDAP: there is no DNS server, and so no forwarding.
func startSamba(t *testing.T) *controller {
	run(t, "ip", "link", "set", "lo", "up")
	dir := t.TempDir()
	cert, key := certificate(t, net.IPv4(127, 0, 0, 1))
	conf := filepath.Join(dir, "etc", "smb.conf")
	must(t, os.MkdirAll(filepath.Dir(conf), 0o755))
	must(t, os.WriteFile(conf, nil, 0o600))
	args := []string{
		"domain", "provision", "--configfile=" + conf, "--targetdir=" + dir, "--realm=" + realm, "--domain=PLANT", "--server-role=dc",
		"--dns-backend=NONE", "--host-name=dc1", "--host-ip=127.0.0.1", "--adminpass=" + secret,
	}
	for _, option := range []string{
		"server services=ldap", "dns forwarder=", "interfaces=127.0.0.1", "bind interfaces only=yes",
		"tls certfile=" + cert, "tls keyfile=" + key, "tls cafile=" + cert,
		"pid directory=" + dir, "ncalrpc dir=" + dir + "/rpc", "log file=" + dir + "/log",
		"vfs objects=dfs_samba4 acl_xattr xattr_tdb", "xattr_tdb:file=" + dir + "/xattr.tdb",
	} {
		args = append(args, "--option="+option)
	}
	run(t, "samba-tool", args...)
	server := exec.Command("samba", "--foreground", "--no-process-group", "--debug-stdout", "--model=single", "--configfile="+conf)
	server.Stdout, server.Stderr = os.Stdout, os.Stderr
	must(t, server.Start())
	t.Cleanup(func() {
		_ = server.Process.Kill()
		_ = server.Wait()
	})
	dc := &controller{ca: cert}
	trust, err := newTLSConfig(cert)
	must(t, err)
	dc.connect(t, trust)
	dc.change(t, domain, "lockoutThreshold", "5", "minPwdAge", "0")
	dc.add(t, plantOU, "objectClass", "organizationalUnit")
	dc.user(t, "svc")
	return dc
}

func (dc *controller) connect(t *testing.T, trust *tls.Config) {
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(200 * time.Millisecond) {
		var err error
		if dc.admin, err = ldap.DialURL("ldaps://127.0.0.1", ldap.DialWithTLSConfig(trust)); err == nil {
			break
		} else if time.Now().After(end) {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() { _ = dc.admin.Close() })
	must(t, dc.admin.Bind("Administrator@"+realm, secret))
}

func (dc *controller) add(t *testing.T, dn string, pairs ...string) string {
	t.Helper()
	q := ldap.NewAddRequest(dn, nil)
	for pair := range slices.Chunk(pairs, 2) {
		q.Attribute(pair[0], pair[1:])
	}
	must(t, dc.admin.Add(q))
	return dn
}

func (dc *controller) change(t *testing.T, dn string, pairs ...string) {
	t.Helper()
	q := ldap.NewModifyRequest(dn, nil)
	for pair := range slices.Chunk(pairs, 2) {
		q.Replace(pair[0], pair[1:])
	}
	must(t, dc.admin.Modify(q))
}

func (dc *controller) get(t *testing.T, dn, attribute string) string {
	t.Helper()
	e, err := readEntry(dc.admin, dn, attribute)
	must(t, err)
	return e.GetEqualFoldAttributeValue(attribute)
}

func unicodePwd(password string) string {
	b, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(`"`+password+`"`))) // a slice of uint16 has a size
	return string(b)
}

// user has a DN that needs escaping.
func (dc *controller) user(t *testing.T, name string, pairs ...string) string {
	t.Helper()
	return dc.add(t, `CN=Müller\, (`+name+"),CN=Users,"+domain,
		append(pairs, "objectClass", "user", "sAMAccountName", name, "unicodePwd", unicodePwd(secret), "userAccountControl", "512")...)
}

func (dc *controller) config(t *testing.T, bindDN string) *config.Sources {
	c := config.LDAPSource{
		URL: "ldaps://127.0.0.1", CAFile: dc.ca, BindDN: bindDN, BaseDN: domain, UserAttribute: "sAMAccountName",
		GroupBaseDN: domain, MaxFailures: 3, LockoutWindow: 30 * time.Minute,
	}
	if !strings.Contains(bindDN, "%u") {
		c.PasswordFile = filepath.Join(t.TempDir(), "password")
		must(t, os.WriteFile(c.PasswordFile, []byte(secret), 0o600))
	}
	return &config.Sources{LDAP: c, Requests: 8, Timeout: 20 * time.Second}
}

func (dc *controller) open(t *testing.T, bindDN string) *Backend {
	return new(BindTracker).NewBackend(auth.FromLDAP, dc.config(t, bindDN))
}

func sambaNames(t *testing.T, dc *controller) {
	dn := dc.user(t, "JMeier", "userPrincipalName", "j.meier@"+realm)
	names := []string{"JMeier", "jmeier", "jmeier@CORP.example.org", `plant\JMEIER`}
	for bindDN, names := range map[string][]string{
		"svc@" + realm: append(names, "jmeier@PLANT", "J.Meier@"+realm), `PLANT\%u`: names, "%u@" + realm: names[:3], "%u": names[2:],
	} {
		g := dc.open(t, bindDN)
		for _, name := range names {
			if got := expect(t, g, name, secret, "yes").Name; got != "JMeier" {
				t.Errorf("bind_dn %s: %s is %q", bindDN, name, got)
			}
		}
		expect(t, g, "jmeier@other.example", secret, "no")
	}
	g := dc.open(t, "svc@"+realm)
	expect(t, g, `OTHER\jmeier`, "wrong", "no")
	expect(t, g, "jm*", "wrong", "account")
	if count := dc.get(t, dn, "badPwdCount"); count != "0" {
		t.Errorf("other names caused %s failures", count)
	}
}

func sambaGroups(t *testing.T, dc *controller) {
	group := func(dn, name, kind string, more ...string) string {
		return dc.add(t, dn, append(more, "objectClass", "group", "sAMAccountName", name, "groupType", kind)...)
	}
	anna, bob := dc.user(t, "anna"), dc.user(t, "bob")
	group("CN=scada,"+plantOU, "scada", security)
	group("CN=scada,CN=Users,"+domain, "lab-scada", security, "member", anna)
	list := group("CN=scada,"+dc.add(t, "OU=Mail,"+domain, "objectClass", "organizationalUnit"), "mail-scada", mailGroup, "member", anna)
	group("CN=readers,"+plantOU, "readers", security, "member", list)
	group("CN=Night Shift,"+plantOU, "night", security, "member", anna)
	group("CN=all,"+plantOU, "all", security, "member", "CN=Domain Users,CN=Users,"+domain)
	contractors := group("CN=Contractors,"+plantOU, "Contractors", security, "member", bob)
	dc.change(t, bob, "primaryGroupID", dc.get(t, contractors, "primaryGroupToken"))

	for _, bindDN := range []string{"svc@" + realm, `PLANT\%u`} {
		c := dc.config(t, bindDN)
		wantRoles(t, new(BindTracker).NewBackend(auth.FromLDAP, c), "anna", secret, "Domain Users", "Night Shift", "lab-scada", "night", "Users", "all")
		c.LDAP.GroupBaseDN, c.LDAP.GroupAttribute = plantOU, "sAMAccountName"
		wantRoles(t, new(BindTracker).NewBackend(auth.FromLDAP, c), "anna", secret, "night", "all")
		c.LDAP.GroupFilter = "(cn=Contr*)"
		wantRoles(t, new(BindTracker).NewBackend(auth.FromLDAP, c), "bob", secret, "Contractors")
	}
	g := dc.open(t, "svc@"+realm)
	must(t, dc.admin.Del(ldap.NewDelRequest("CN=Night Shift,"+plantOU, nil)))
	if a, err := g.Lookup(t.Context(), "anna"); err != nil || !slices.Equal(a.Roles, []string{"Domain Users", "lab-scada", "Users", "all"}) {
		t.Errorf("lookup: %q, %v", a.Roles, err)
	}
}

func sambaReasons(t *testing.T, dc *controller) {
	withAccount, byName := dc.open(t, "svc@"+realm), dc.open(t, `PLANT\%u`)
	for code, c := range map[string]struct{ reason, attribute, value string }{
		"533": {accountDisabled, "userAccountControl", "514"},
		"701": {accountExpired, "accountExpires", asFileTime(time.Now().Add(-time.Hour))},
		"773": {passwordReset, "pwdLastSet", "0"},
		"775": {reason: accountLocked},
	} {
		name := "user" + code
		dn := dc.user(t, name)
		if _, err := withAccount.Lookup(t.Context(), name); err != nil {
			t.Error(err)
		}
		if c.attribute != "" {
			dc.change(t, dn, c.attribute, c.value)
		} else {
			unlimited := dc.config(t, `PLANT\%u`)
			unlimited.LDAP.MaxFailures = 0
			for i := range 5 {
				expect(t, new(BindTracker).NewBackend(auth.FromLDAP, unlimited), name, fmt.Sprint(i), "no")
			}
		}
		expect(t, withAccount, name, secret, "account", c.reason)
		expect(t, byName, name, secret, "account", c.reason, "data "+code)
		if _, err := withAccount.Lookup(t.Context(), name); verdict(err) != "account" || !strings.Contains(err.Error(), c.reason) {
			t.Errorf("lookup of %s: %v", name, err)
		}
	}
}

func sambaServers(t *testing.T, dc *controller) {
	c := dc.config(t, "svc@"+realm)
	c.Timeout, c.LDAP.URL, c.LDAP.FallbackURLs = 6*time.Second, "ldaps://"+silentServer(t, "", ""), []string{"ldaps://127.0.0.1:1", "ldap://127.0.0.1"}
	expect(t, new(BindTracker).NewBackend(auth.FromLDAP, c), "svc", secret, "yes")
	c.LDAP.URL, c.LDAP.FallbackURLs = "ldaps://127.0.0.1:3269", nil // the global catalog
	wantRoles(t, new(BindTracker).NewBackend(auth.FromLDAP, c), `PLANT\svc`, secret, expect(t, dc.open(t, "svc@"+realm), "svc", secret, "yes").Roles...)
}

func sambaUserLockout(t *testing.T, dc *controller) {
	for i, bindDN := range []string{"svc@" + realm, `PLANT\%u`} {
		name := fmt.Sprint("device", i)
		dn, g := dc.user(t, name), dc.open(t, bindDN)
		expect(t, g, name, secret, "yes")
		spellings := []string{name, strings.ToUpper(name), name + "@" + realm, `PLANT\` + name}
		for n := range 12 {
			expect(t, g, spellings[n%4], "Next-password-2", "no")
		}
		if count := dc.get(t, dn, "badPwdCount"); count != "1" {
			t.Errorf("bind_dn %s: one stale password caused %s failures", bindDN, count)
		}
		for n := range 12 {
			at := g
			if g.CanLookup() {
				at = dc.open(t, bindDN) // another node each time
			}
			_, _ = ask(t, at, spellings[n%4], fmt.Sprint("guess", n))
		}
		if count := dc.get(t, dn, "badPwdCount"); count != "3" {
			t.Errorf("bind_dn %s: guesses caused %s failures", bindDN, count)
		}
		if expect(t, g, name, secret, "yes"); g.CanLookup() {
			dc.change(t, dn, "unicodePwd", unicodePwd("Next-password-2"))
			expect(t, g, name, "Next-password-2", "yes")
		}
	}
}

func sambaServiceLockout(t *testing.T, dc *controller) {
	dn, c := dc.user(t, "rotated"), dc.config(t, "rotated@"+realm)
	must(t, os.WriteFile(c.LDAP.PasswordFile, []byte("stale"), 0o600))
	g := new(BindTracker).NewBackend(auth.FromLDAP, c)
	for range 12 {
		if err := g.Probe(t.Context()); err == nil || !strings.Contains(err.Error(), "password_file") {
			t.Errorf("probe: %v", err)
		}
	}
	if count := dc.get(t, dn, "badPwdCount"); count != "1" {
		t.Errorf("the probes caused %s failures", count)
	}
	must(t, os.WriteFile(c.LDAP.PasswordFile, []byte(secret), 0o600))
	must(t, g.Probe(t.Context()))
}
