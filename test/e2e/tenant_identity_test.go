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
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// identitySite is a node with two tenants and every way to log in.
type identitySite struct {
	*harness.Node
	issuer *harness.TokenIssuer
	site   *harness.PeopleSite
	viewer string // an API token
	// These listeners take the user from a certificate, and require a certificate beside the password.
	named, beside string
	only          map[string]string // listeners by their key tenant
	logins        int
}

func TestTenantOfALogin(t *testing.T) {
	t.Parallel()
	s := &identitySite{
		issuer: &harness.TokenIssuer{File: filepath.Join(t.TempDir(), "keys.json")},
		named:  harness.FreeAddress(t), beside: harness.FreeAddress(t), only: map[string]string{},
	}
	s.issuer.Rotate(t)
	flags := []string{
		"--auth.jwt.jwks-file", s.issuer.File, "--auth.jwt.issuer", "https://login.example.org",
		"--auth.jwt.audience", "mqtt", "--auth.jwt.tenant-claim", "company", "--abuse.flap-limit", "9",
		"--abuse.address-failures", "0", "--abuse.user-failures", "0", "--abuse.scan-limit", "0",
		"--listener", "tls,require_client_cert=true,identity=cn,address=" + s.named,
		"--listener", "tls,require_client_cert=true,identity=none,allow_anonymous=true,address=" + s.beside,
	}
	for _, tenant := range []string{"acme", "park", "unknown"} {
		s.only[tenant] = harness.FreeAddress(t)
		flags = append(flags, "--listener", "tls,allow_anonymous=true,tenant="+tenant+",address="+s.only[tenant])
	}
	s.site, s.Node = harness.NewAPISite(t, flags...)
	s.viewer = s.NewAPIToken("problems", "viewer")
	s.CLI("setting", "set", "auth.scram", "on")
	s.AddTenants("acme", "borealis")
	s.PutUser("", "park.device", "all")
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
func (s *identitySite) expect(l harness.Login, want string) {
	s.T.Helper()
	s.logins++
	id := fmt.Sprint("login-", 100+s.logins)
	_, ack, err := l.Connect(s.T, harness.Clean(id))
	switch {
	case err == nil && want != noTenant && ack.Reason == 0:
		s.expectSession(id, want)
	case err == nil && want == noTenant && ack.Reason == 0x86:
		harness.Says(s.T, s.site.AskAs(s.viewer, "GET", "problems?q="+id, nil), id, `"reason":"tenant"`)
	default:
		s.T.Errorf("user %q got %v, %v; want %s", l.User, ack, err, want)
	}
}

func (s *identitySite) expectSession(id, tenant string) {
	s.T.Helper()
	if tenant != "park" {
		id = "$tenant/" + tenant + "/" + id
	}
	if _, err := s.AdminOf("").ShowSession(inprocess.Context(s.T), id); err != nil {
		s.T.Errorf("the client is not in %s: %v", tenant, err)
	}
}

func (s *identitySite) checkUserRecord() {
	for owner, tenant := range map[string]string{"acme": "acme", "park": ""} {
		name := owner + ".device"
		s.expect(s.As(name), owner)
		s.ScramLogin(s.T, "scram-"+owner, name, "pw-"+name)
		s.expectSession("scram-"+owner, owner)
		certificate, _ := s.TenantCertificate(tenant, name)
		s.expect(harness.Login{Address: s.named, TLS: certificate}, owner)
		for _, other := range []string{"acme", "borealis", "park"} {
			if l := (harness.Login{Address: s.beside, TLS: certificate, User: other + ".device", Pass: "pw-" + other + ".device"}); other == owner {
				s.expect(l, owner)
			} else {
				s.expect(l, noTenant)
			}
		}
		if tenant != "" { // An anonymous client would be the park's.
			s.expect(harness.Login{Address: s.beside, TLS: certificate}, noTenant)
		}
	}
	_, err := s.AdminOf("unknown").AddUser(inprocess.Context(s.T), api.UserAdd{Name: "unknown.device"})
	harness.Says(s.T, harness.AsJSON(err), "tenant_not_found")
	_, err = s.AdminOf("borealis").PutUser(inprocess.Context(s.T), api.UserSet{Name: "acme.device", PasswordText: new("taken")})
	harness.Says(s.T, harness.AsJSON(err), "tenant_differs")
}

func (s *identitySite) checkListeners() {
	s.expect(harness.Login{Address: s.Plain}, "park")
	for _, c := range []struct{ listener, user, want string }{
		{"acme", "", "acme"}, {"acme", "acme.device", "acme"}, {"acme", "borealis.device", noTenant}, {"acme", "park.device", noTenant},
		{"park", "", "park"}, {"park", "park.device", "park"}, {"park", "acme.device", noTenant},
		{"unknown", "", noTenant}, {"unknown", "park.device", noTenant},
	} {
		l := s.As(c.user)
		if l.Address = s.only[c.listener]; c.user == "" {
			l.Pass = ""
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
		l, claims := s.As(c.user), harness.Fields{"sub": c.user}
		if c.claim != nil {
			claims["company"] = c.claim
		}
		l.Pass = s.issuer.Token(s.T, claims)
		s.expect(l, c.want)
	}
}

// enrol runs the commands of the enrolment guide, and returns the login with the new certificate.
func (s *identitySite) enrol(code, name string) (harness.Login, error) {
	page, err := os.ReadFile("../../docs/guides/enrolment.md")
	s.Cluster.Must(err)
	dir, script := s.T.TempDir(), regexp.MustCompile("(?s)```sh\n(.*?)```").FindSubmatch(page)[1]
	start := fmt.Sprintf("cd %s; cp %s ca.pem; NAME=%s CODE=%s API=https://%s\n", dir, s.Path("tls", "ca.crt"), name, code, s.site.Web[s.Node])
	if _, err := harness.Shell(s.T, harness.Patience, "sh", "-c", start+string(script)); err != nil {
		return harness.Login{}, err
	}
	_, _, pair := s.Cluster.LoadCertificate(filepath.Join(dir, "device.pem"), filepath.Join(dir, "device.key"))
	return harness.Login{Address: s.named, TLS: &tls.Config{RootCAs: s.Cluster.ClientTLS.RootCAs, Certificates: []tls.Certificate{pair}}}, nil
}

func (s *identitySite) checkEnrolment() {
	harness.Need(s.T, "curl", "openssl")
	request := api.CodeRequest{Group: "sensors", Prefix: "acme.s-", Uses: 1, TTL: time.Hour, Lifetime: time.Hour}
	_, err := s.AdminOf("unknown").CreateCode(inprocess.Context(s.T), request)
	harness.Says(s.T, harness.AsJSON(err), "tenant_not_found")
	newCode := func(tenant string) string {
		code, err := s.AdminOf(tenant).CreateCode(inprocess.Context(s.T), request)
		s.Cluster.Must(err)
		return code.Secret
	}
	if _, err := s.enrol(newCode(""), request.Prefix+"park"); err == nil {
		s.T.Error("a code of the park enrolled a name that belongs to a tenant")
	}
	// A device of the park has a tenant's prefix only if it is older than the tenant.
	for tenant, other := range map[string]string{"acme": "", "": "later"} {
		owner := cmp.Or(tenant, "park")
		request.Prefix = cmp.Or(tenant, other) + ".s-"
		name := request.Prefix + owner
		l, err := s.enrol(newCode(tenant), name)
		s.Cluster.Must(err)
		if s.expect(l, owner); other != "" {
			s.AddTenants(other)
		}
		// Without a valid certificate, only its tenant keeps the name from being enrolled with a new code.
		s.Cluster.Succeeds(s.AdminOf("").RevokeUserCerts(inprocess.Context(s.T), name))
		if _, err := s.enrol(newCode(other), name); err == nil {
			s.T.Errorf("a code of tenant %q enrolled a user of %s", other, owner)
		}
		s.Cluster.Succeeds(s.enrol(newCode(tenant), name))
	}
}

// useBackend makes a backend the only one, and has it asked at every login.
func (s *identitySite) useBackend(name string, settings harness.Fields) {
	s.Edit(func(file harness.Fields) {
		file["auth"].(harness.Fields)["sources"] = harness.Fields{"order": []string{name}, "remember": "0s", "timeout": "15s", name: settings}
	})
	s.Apply()
}

func (s *identitySite) checkHTTP() {
	var response atomic.Value
	service := harness.StartHTTPServer(s.T, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(response.Load()) // The login fails if this does.
	}))
	s.useBackend("http", harness.Fields{"url": service.URL, "tenant_field": "company"})
	for _, c := range []struct {
		user  string
		field any
		want  string
	}{
		{"http-right", "acme", "acme"}, {"http-park", "park", "park"}, {"http-missing", nil, noTenant}, {"http-empty", "", noTenant},
		{"http-unknown", "unknown", noTenant}, {"http-right", "borealis", noTenant}, {"http-right", "park", noTenant}, {"http-park", "acme", noTenant},
	} {
		account := harness.Fields{"user": c.user}
		if c.field != nil {
			account["company"] = c.field
		}
		response.Store(account)
		s.expect(s.As(c.user), c.want)
	}
}

func (s *identitySite) checkLDAP() {
	entries := []string{office()}
	for _, name := range []string{"right", "ofpark", "missing", "unknown", "twice"} {
		entries = append(entries, fmt.Sprintf("dn: uid=%s,%s\nobjectClass: account\nobjectClass: simpleSecurityObject\nuserPassword: pw-%[1]s\n", name, harness.LDAPPeople))
	}
	for group, members := range map[string][]string{
		"tenant-acme": {"right", "twice"}, "tenant-borealis": {"twice"}, "tenant-park": {"ofpark"}, "tenant-unknown": {"unknown"},
		"moved-borealis": {"right", "ofpark"},
	} {
		entries = append(entries, fmt.Sprintf("dn: cn=%s,%s\nobjectClass: posixGroup\ngidNumber: 600\nmemberUid: %s\n",
			group, harness.LDAPGroups, strings.Join(members, "\nmemberUid: ")))
	}
	d := startSlapdWith(s.T, s.Cluster, "overlay ppolicy\n", strings.Join(entries, "\n"))
	settings := harness.Fields{
		"url": "ldaps://" + d.secure, "ca_file": d.ca, "base_dn": harness.LDAPPeople, "group_base_dn": harness.LDAPGroups, "tenant_group_prefix": "tenant-",
		"bind_dn": "uid=svc," + harness.LDAPPeople, "password_file": s.Cluster.File("svc.password", "pw-svc"),
	}
	s.useBackend("ldap", settings)
	for name, want := range map[string]string{"right": "acme", "ofpark": "park", "missing": noTenant, "unknown": noTenant, "twice": noTenant} {
		s.expect(s.As(name), want)
	}
	settings["tenant_group_prefix"] = "moved-" // The directory now contradicts the users' records.
	s.useBackend("ldap", settings)
	s.expect(s.As("right"), noTenant)
	s.expect(s.As("ofpark"), noTenant)
}

func (s *identitySite) checkBans() {
	isBanned := func(tenant, id string) bool {
		_, ack, err := s.DeviceOf(tenant).Connect(s.T, harness.Clean(id))
		return err == nil && ack.Reason == 0x8A
	}
	for _, c := range []struct{ tenant, id, ban string }{{"acme", "d1", "$tenant/acme/d1"}, {"", "d2", "d2"}, {"acme", "flapping", ""}} {
		clients := map[string]*harness.Client{}
		for _, tenant := range []string{"acme", "borealis", ""} {
			clients[tenant] = s.DeviceOf(tenant).Must(s.T, harness.Clean(c.id))
		}
		if c.ban != "" {
			s.CLI("ban", "add", "client", c.ban)
			s.Cluster.Succeeds(clients[c.tenant].AwaitClose(harness.Patience))
			if !isBanned(c.tenant, c.id) {
				s.T.Errorf("%s connects in spite of its ban", c.ban)
			}
		}
		harness.Await(s.T, harness.Patience, func() bool { return isBanned(c.tenant, c.id) }, func() string { return c.id + " is not banned" })
		delete(clients, c.tenant)
		for tenant, client := range clients {
			s.Cluster.Must(client.Ping())
			s.DeviceOf(tenant).Must(s.T, harness.Clean(c.id))
		}
	}
}
