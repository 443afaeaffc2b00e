//go:build linux

package e2e

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// identitySite is a node with two tenants and every way to log in.
type identitySite struct {
	*Node
	issuer *tokenIssuer
	site   *peopleSite
	viewer string // an API token
	// These listeners take the user from a certificate, and require a certificate beside the password.
	named, beside string
	only          map[string]string // listeners by their key tenant
	logins        int
}

func TestTenantOfALogin(t *testing.T) {
	t.Parallel()
	s := &identitySite{
		issuer: &tokenIssuer{file: filepath.Join(t.TempDir(), "keys.json")},
		named:  freeAddress(t), beside: freeAddress(t), only: map[string]string{},
	}
	s.issuer.rotate(t)
	flags := []string{
		"--auth.jwt.jwks-file", s.issuer.file, "--auth.jwt.issuer", "https://login.example.org",
		"--auth.jwt.audience", "mqtt", "--auth.jwt.tenant-claim", "company", "--abuse.flap-limit", "9",
		"--abuse.address-failures", "0", "--abuse.user-failures", "0", "--abuse.scan-limit", "0",
		"--listener", "tls,require_client_cert=true,identity=cn,address=" + s.named,
		"--listener", "tls,require_client_cert=true,identity=none,allow_anonymous=true,address=" + s.beside,
	}
	for _, tenant := range []string{"acme", "park", "unknown"} {
		s.only[tenant] = freeAddress(t)
		flags = append(flags, "--listener", "tls,allow_anonymous=true,tenant="+tenant+",address="+s.only[tenant])
	}
	s.site, s.Node = newAPISite(t, flags...)
	s.viewer = s.newAPIToken("problems", "viewer")
	s.CLI("setting", "set", "auth.scram", "on")
	s.addTenants("acme", "borealis")
	s.putUser("", "park.device", "all")
	for _, part := range []struct {
		name string
		run  func()
	}{
		{"user record", s.checkUserRecord}, {"listener", s.checkListeners}, {"JWT", s.checkJWT}, {"enrolment", s.checkEnrolment},
		{"bans", s.checkBans}, {"HTTP", s.checkHTTP}, {"LDAP", s.checkLDAP},
	} {
		t.Run(part.name, func(t *testing.T) { s.site.In(t); part.run() })
	}
}

// noTenant is the outcome of a login that is refused because of its tenant.
const noTenant = "refused"

// expect logs in with a new client ID. want is the name of a tenant, park or noTenant.
func (s *identitySite) expect(l login, want string) {
	s.t.Helper()
	s.logins++
	id := fmt.Sprint("login-", 100+s.logins)
	_, ack, err := l.connect(s.t, clean(id))
	switch {
	case err == nil && want != noTenant && ack.Reason == 0:
		s.expectSession(id, want)
	case err == nil && want == noTenant && ack.Reason == 0x86:
		says(s.t, s.site.askAs(s.viewer, "GET", "problems?q="+id, nil), id, `"reason":"tenant"`)
	default:
		s.t.Errorf("user %q got %v, %v; want %s", l.user, ack, err, want)
	}
}

func (s *identitySite) expectSession(id, tenant string) {
	s.t.Helper()
	if tenant != "park" {
		id = "$tenant/" + tenant + "/" + id
	}
	if _, err := s.adminOf("").ShowSession(inprocess.Context(s.t), id); err != nil {
		s.t.Errorf("the client is not in %s: %v", tenant, err)
	}
}

func (s *identitySite) checkUserRecord() {
	for owner, tenant := range map[string]string{"acme": "acme", "park": ""} {
		name := owner + ".device"
		s.expect(s.as(name), owner)
		s.scramLogin(s.t, "scram-"+owner, name, "pw-"+name)
		s.expectSession("scram-"+owner, owner)
		certificate, _ := s.tenantCertificate(tenant, name)
		s.expect(login{address: s.named, tls: certificate}, owner)
		for _, other := range []string{"acme", "borealis", "park"} {
			if l := (login{s.beside, certificate, other + ".device", "pw-" + other + ".device"}); other == owner {
				s.expect(l, owner)
			} else {
				s.expect(l, noTenant)
			}
		}
		if tenant != "" { // An anonymous client would be the park's.
			s.expect(login{address: s.beside, tls: certificate}, noTenant)
		}
	}
	_, err := s.adminOf("unknown").AddUser(inprocess.Context(s.t), api.UserAdd{Name: "unknown.device"})
	says(s.t, asJSON(err), "tenant_not_found")
	_, err = s.adminOf("borealis").PutUser(inprocess.Context(s.t), api.UserSet{Name: "acme.device", PasswordText: new("taken")})
	says(s.t, asJSON(err), "tenant_differs")
}

func (s *identitySite) checkListeners() {
	s.expect(login{address: s.Plain}, "park")
	for _, c := range []struct{ listener, user, want string }{
		{"acme", "", "acme"}, {"acme", "acme.device", "acme"}, {"acme", "borealis.device", noTenant}, {"acme", "park.device", noTenant},
		{"park", "", "park"}, {"park", "park.device", "park"}, {"park", "acme.device", noTenant},
		{"unknown", "", noTenant}, {"unknown", "park.device", noTenant},
	} {
		l := s.as(c.user)
		if l.address = s.only[c.listener]; c.user == "" {
			l.pass = ""
		}
		s.expect(l, c.want)
	}
}

func (s *identitySite) checkJWT() {
	for _, c := range []struct {
		user  string
		claim any
		want  string
	}{
		{"jwt-right", "acme", "acme"}, {"jwt-park", "park", "park"}, {"jwt-missing", nil, noTenant}, {"jwt-empty", "", noTenant},
		{"jwt-unknown", "unknown", noTenant}, {"jwt-list", []string{"acme", "borealis"}, noTenant},
		{"acme.device", "acme", "acme"}, {"acme.device", nil, "acme"}, {"acme.device", "", noTenant},
		{"acme.device", "borealis", noTenant}, {"acme.device", "park", noTenant}, {"park.device", "acme", noTenant},
	} {
		l, claims := s.as(c.user), keys{"sub": c.user}
		if c.claim != nil {
			claims["company"] = c.claim
		}
		l.pass = s.issuer.token(s.t, claims)
		s.expect(l, c.want)
	}
}

// enrol runs the commands of the enrolment guide, and returns the login with the new certificate.
func (s *identitySite) enrol(code, name string) (login, error) {
	page, err := os.ReadFile("../../docs/guides/enrolment.md")
	s.cluster.must(err)
	dir, script := s.t.TempDir(), regexp.MustCompile("(?s)```sh\n(.*?)```").FindSubmatch(page)[1]
	start := fmt.Sprintf("cd %s; cp %s ca.pem; NAME=%s CODE=%s API=https://%s\n", dir, s.path("tls", "ca.crt"), name, code, s.site.web[s.Node])
	if _, err := shell(s.t, patience, "sh", "-c", start+string(script)); err != nil {
		return login{}, err
	}
	_, _, pair := s.cluster.loadCertificate(filepath.Join(dir, "device.pem"), filepath.Join(dir, "device.key"))
	return login{address: s.named, tls: &tls.Config{RootCAs: s.cluster.ClientTLS.RootCAs, Certificates: []tls.Certificate{pair}}}, nil
}

func (s *identitySite) checkEnrolment() {
	need(s.t, "curl", "openssl")
	request := api.CodeRequest{Group: "sensors", Prefix: "acme.s-", Uses: 1, TTL: time.Hour, Lifetime: time.Hour}
	_, err := s.adminOf("unknown").CreateCode(inprocess.Context(s.t), request)
	says(s.t, asJSON(err), "tenant_not_found")
	newCode := func(tenant string) string {
		code, err := s.adminOf(tenant).CreateCode(inprocess.Context(s.t), request)
		s.cluster.must(err)
		return code.Secret
	}
	for tenant, other := range map[string]string{"acme": "", "": "acme"} {
		owner := cmp.Or(tenant, "park")
		name := request.Prefix + owner
		l, err := s.enrol(newCode(tenant), name)
		s.cluster.must(err)
		s.expect(l, owner)
		// Without a valid certificate, only its tenant keeps the name from being enrolled with a new code.
		s.cluster.succeeds(s.adminOf("").RevokeUserCerts(inprocess.Context(s.t), name))
		if _, err := s.enrol(newCode(other), name); err == nil {
			s.t.Errorf("a code of tenant %q enrolled a user of %s", other, owner)
		}
		s.cluster.succeeds(s.enrol(newCode(tenant), name))
	}
}

// useBackend makes a backend the only one, and has it asked at every login.
func (s *identitySite) useBackend(name string, settings keys) {
	s.edit(func(file keys) {
		file["auth"].(keys)["sources"] = keys{"order": []string{name}, "remember": "0s", "timeout": "15s", name: settings}
	})
	s.apply()
}

func (s *identitySite) checkHTTP() {
	var response atomic.Value
	service := startHTTPServer(s.t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(response.Load()) // The login fails if this does.
	}))
	s.useBackend("http", keys{"url": service.URL, "tenant_field": "company"})
	for _, c := range []struct {
		user  string
		field any
		want  string
	}{
		{"http-right", "acme", "acme"}, {"http-park", "park", "park"}, {"http-missing", nil, noTenant}, {"http-empty", "", noTenant},
		{"http-unknown", "unknown", noTenant}, {"http-right", "borealis", noTenant}, {"http-right", "park", noTenant}, {"http-park", "acme", noTenant},
	} {
		account := keys{"user": c.user}
		if c.field != nil {
			account["company"] = c.field
		}
		response.Store(account)
		s.expect(s.as(c.user), c.want)
	}
}

func (s *identitySite) checkLDAP() {
	entries := []string{office()}
	for _, name := range []string{"right", "ofpark", "missing", "unknown", "twice"} {
		entries = append(entries, fmt.Sprintf("dn: uid=%s,%s\nobjectClass: account\nobjectClass: simpleSecurityObject\nuserPassword: pw-%[1]s\n", name, ldapPeople))
	}
	for group, members := range map[string][]string{
		"tenant-acme": {"right", "twice"}, "tenant-borealis": {"twice"}, "tenant-park": {"ofpark"}, "tenant-unknown": {"unknown"},
		"moved-borealis": {"right", "ofpark"},
	} {
		entries = append(entries, fmt.Sprintf("dn: cn=%s,%s\nobjectClass: posixGroup\ngidNumber: 600\nmemberUid: %s\n",
			group, ldapGroups, strings.Join(members, "\nmemberUid: ")))
	}
	d := startSlapdWith(s.t, s.cluster, "overlay ppolicy\n", strings.Join(entries, "\n"))
	settings := keys{
		"url": "ldaps://" + d.secure, "ca_file": d.ca, "base_dn": ldapPeople, "group_base_dn": ldapGroups, "tenant_group_prefix": "tenant-",
		"bind_dn": "uid=svc," + ldapPeople, "password_file": s.cluster.file("svc.password", "pw-svc"),
	}
	s.useBackend("ldap", settings)
	for name, want := range map[string]string{"right": "acme", "ofpark": "park", "missing": noTenant, "unknown": noTenant, "twice": noTenant} {
		s.expect(s.as(name), want)
	}
	settings["tenant_group_prefix"] = "moved-" // The directory now contradicts the users' records.
	s.useBackend("ldap", settings)
	s.expect(s.as("right"), noTenant)
	s.expect(s.as("ofpark"), noTenant)
}

func (s *identitySite) checkBans() {
	isBanned := func(tenant, id string) bool {
		_, ack, err := s.deviceOf(tenant).connect(s.t, clean(id))
		return err == nil && ack.Reason == 0x8A
	}
	for _, c := range []struct{ tenant, id, ban string }{{"acme", "d1", "$tenant/acme/d1"}, {"", "d2", "d2"}, {"acme", "flapping", ""}} {
		clients := map[string]*Client{}
		for _, tenant := range []string{"acme", "borealis", ""} {
			clients[tenant] = s.deviceOf(tenant).must(s.t, clean(c.id))
		}
		if c.ban != "" {
			s.CLI("ban", "add", "client", c.ban)
			s.cluster.succeeds(clients[c.tenant].AwaitClose(patience))
			if !isBanned(c.tenant, c.id) {
				s.t.Errorf("%s connects in spite of its ban", c.ban)
			}
		}
		await(s.t, patience, func() bool { return isBanned(c.tenant, c.id) }, func() string { return c.id + " is not banned" })
		delete(clients, c.tenant)
		for tenant, client := range clients {
			s.cluster.must(client.Ping())
			s.deviceOf(tenant).must(s.t, clean(c.id))
		}
	}
}
