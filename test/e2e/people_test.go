//go:build linux

package e2e

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/test/harness"
)

func newPeopleSite(t *testing.T) *harness.PeopleSite {
	s := &harness.PeopleSite{Cluster: harness.EmptyCluster(t, harness.Options{}), Web: map[*harness.Node]string{}}
	s.Launch(3, func(n *harness.Node) []string {
		s.Web[n] = harness.FreeAddress(t)
		return n.Settings(append([]string{"--api.listen", s.Web[n], "--abuse.user-failures", "4", "--abuse.window", "24h"}, harness.CheapHashes...))
	})
	s.Prepare()
	d := startSlapdWith(t, s.Cluster, "overlay ppolicy\nppolicy_default cn=policy,"+harness.LDAPSuffix+"\n", office())
	var err error
	s.Root, err = ldap.DialURL("ldaps://"+d.secure, ldap.DialWithTLSConfig(s.ClientTLS))
	s.Must(err)
	t.Cleanup(func() { _ = s.Root.Close() })
	s.Must(s.Root.Bind("cn=mqcluster,"+harness.LDAPSuffix, "secret"))
	for _, n := range s.Nodes {
		n.Edit(func(file harness.Fields) {
			file["auth"].(harness.Fields)["sources"] = harness.Fields{"remember": "0s", "timeout": "15s", "ldap": harness.Fields{
				"url": "ldaps://" + d.secure, "ca_file": d.ca, "base_dn": harness.LDAPPeople, "group_base_dn": harness.LDAPGroups,
				"bind_dn": "uid=svc," + harness.LDAPPeople, "password_file": s.File("svc.password", "pw-svc"),
			}}
			file["api"].(harness.Fields)["login"] = harness.Fields{"local": true, "ldap": harness.Fields{"operator_groups": []string{"ring"}, "viewer_groups": []string{"primary"}}}
		})
		n.Apply()
	}
	return s
}

func TestPeopleLogIn(t *testing.T) {
	t.Parallel()
	s := newPeopleSite(t)
	for _, part := range []struct {
		name string
		run  func(*testing.T, *harness.PeopleSite)
	}{
		{"revocation", testPeopleRevocation}, {"devices", testPeopleDevices}, {"directory", testPeopleDirectory},
		{"unmapping", testPeopleUnmapping}, {"lockout", testPeopleLockout}, {"guessing", testPeopleGuessing}, {"outage", testPeopleOutage},
	} {
		t.Log(part.name)
		part.run(t, s)
	}
}

func testPeopleRevocation(t *testing.T, s *harness.PeopleSite) {
	n := s.Nodes[1]
	for name, end := range map[string]func(name string){
		"disabled": func(name string) { n.CLI("user", "disable", name); n.CLI("user", "enable", name) },
		"removed":  func(name string) { n.CLI("user", "rm", name) },
		"demoted":  func(name string) { n.CLI("user", "roles", name, "api-viewer") },
		"expired":  func(name string) { n.CLI("user", "expire", name, "2020-01-01") },
		"ended":    func(name string) { n.CLI("login", "end", name) },
		"password": func(name string) { n.CLI("user", "passwd", name, "--password-file", s.File("new", "new")) },
	} {
		s.AddPerson(name, "api-admin")
		v := s.LogIn(name, "pw-"+name, "admin")
		end(name)
		v.Everywhere(name, "status 401")
	}

	s.AddPerson("dora", "api-admin")
	v := s.LogIn("dora", "pw-dora", "admin")
	harness.Says(t, v.Ask(s.Nodes[2], "PUT", "users/meter", harness.Fields{}), "status 200")
	harness.Says(t, n.CLI("login", "list"), "dora", "user", "admin")
	// A copy of the cookie is neither an API token nor valid after the logout.
	r, err := http.NewRequestWithContext(t.Context(), "GET", "https://"+s.Web[n]+"/v1/session", nil)
	s.Must(err)
	cookies, copied := v.HTTP.Jar.Cookies(r.URL), s.Visitor()
	r.Header.Set("Authorization", "Bearer MQA1."+cookies[0].Value)
	answer, err := copied.HTTP.Do(r)
	s.Must(err)
	if _ = answer.Body.Close(); answer.StatusCode != http.StatusUnauthorized {
		t.Errorf("a cookie as an API token: %s", answer.Status)
	}
	copied.HTTP.Jar.SetCookies(r.URL, cookies)
	copied.Everywhere("before the logout", "status 200")
	harness.Says(t, v.Ask(s.Nodes[2], "DELETE", "session", nil), "status 204")
	copied.Everywhere("after the logout", "status 401")
	var audit []struct{ Operation string }
	n.DecodeCLI(&audit, "audit", "list", "--actor", "user dora")
	if got := fmt.Sprint(audit); got != "[{logout} {user/set} {login}]" {
		t.Errorf("the audit log has %s", got)
	}
}

func testPeopleDevices(t *testing.T, s *harness.PeopleSite) {
	n := s.Nodes[0]
	unknown := s.TryLogin(n, "nobody", "wrong")
	harness.Says(t, unknown, "status 401")
	for name, password := range map[string]string{harness.User: harness.Password, "dora": "wrong", "anna": "wrong", "locked": "pw-locked", "expired": "pw-expired"} {
		if got := s.TryLogin(n, name, password); got != unknown {
			t.Errorf("%s gets %s, but an unknown name gets %s", name, got, unknown)
		}
	}
	sheet := s.File("sheet.csv", "name,password,roles\nmeter-1,pw-meter-1,api-admin\n")
	out, err := n.TryCLI("", "user", "import", sheet)
	harness.Says(t, fmt.Sprint(out, err), "access to the dashboard")
	admin := s.LogIn("dora", "pw-dora", "admin")
	harness.Says(t, admin.Ask(n, "POST", "import", harness.Fields{"users": []harness.Fields{{"name": "meter-1", "roles": []string{"api-admin"}}}}), "access to the dashboard")
	harness.Says(t, admin.Ask(n, "GET", "users/meter-1", nil), "status 404")
}

func testPeopleDirectory(t *testing.T, s *harness.PeopleSite) {
	n := s.Nodes[2]
	harness.Says(t, s.TryLogin(n, "carl", "pw-carl"), "status 403", "api.login.ldap")
	harness.Says(t, n.CLI("login", "test", "bob"), "accepts", "operator", `Bob is in the group "ring"`)
	change := func(dn string, do func(*ldap.ModifyRequest)) {
		request := ldap.NewModifyRequest(dn, nil)
		do(request)
		s.Must(s.Root.Modify(request))
	}
	bob := "uid=Bob," + harness.LDAPPeople

	v := s.LogIn("bob", "pw-Bob", "operator") // through a nested group
	v.Everywhere("with another spelling", `"name":"Bob"`)
	if strings.Contains(n.CLI("user", "list"), "Bob") {
		t.Error("a dashboard login has created an MQTT user")
	}
	change("cn=unique,"+harness.LDAPGroups, func(r *ldap.ModifyRequest) { r.Delete("uniqueMember", []string{bob}) })
	v.Everywhere("after a demotion", "status 401")

	v = s.LogIn("Bob", "pw-Bob", "viewer")
	change(bob, func(r *ldap.ModifyRequest) { r.Replace("userPassword", []string{"changed"}) })
	v.Everywhere("after a change of the password", "status 401")

	v = s.LogIn("Bob", "changed", "viewer")
	n.CLI("ban", "add", "user", "bob")
	v.Everywhere("after a ban of another spelling", "status 401")
	checks, _ := n.TryCLI("", "login", "test", "Bob", "-o", "json")
	harness.Says(t, checks, "banned")
	n.CLI("ban", "rm", "user", "bob")

	v = s.LogIn("Bob", "changed", "viewer")
	change(bob, func(r *ldap.ModifyRequest) { r.Replace("pwdAccountLockedTime", []string{"000001010000Z"}) })
	// Nobody uses this session, so only the review in the background can end it.
	logouts := func() string { return n.CLI("audit", "list", "--operation", "logout") }
	harness.Await(t, harness.Patience, func() bool { return strings.Contains(logouts(), "locked") }, logouts)
	harness.Says(t, logouts(), "groups in the directory have changed", "password in the directory has changed")
	if list := n.CLI("login", "list"); strings.Contains(list, "Bob") {
		t.Errorf("after a lock, the sessions are %s", list)
	}
	v.Everywhere("after a lock", "status 401")

	n.Edit(func(file harness.Fields) {
		file["api"].(harness.Fields)["login"].(harness.Fields)["ldap"].(harness.Fields)["admin_groups"] = []string{"Listed", "missing"}
	})
	n.Apply()
	harness.Says(t, fmt.Sprint(n.Doctor()), "login ldap failure", `spells the group "Listed" as "listed"`, `the group "missing" is not below`)
}

// A session survives while one node grants its role, and does not return after none did.
func testPeopleUnmapping(t *testing.T, s *harness.PeopleSite) {
	s.AddPerson("finn", "api-admin")
	v := s.LogIn("finn", "pw-finn", "admin")
	allow := func(on bool, nodes ...*harness.Node) {
		for _, n := range nodes {
			n.Edit(func(file harness.Fields) { file["api"].(harness.Fields)["login"].(harness.Fields)["local"] = on })
			n.Apply()
		}
	}
	allow(false, s.Nodes[0])
	harness.Says(t, v.Ask(s.Nodes[0], "GET", "session", nil), "status 401")
	harness.Says(t, v.Ask(s.Nodes[1], "GET", "session", nil), "status 200")
	allow(false, s.Nodes[1:]...)
	allow(true, s.Nodes...)
	v.Everywhere("after the configuration was restored", "status 401")
	harness.Says(t, s.Nodes[0].CLI("audit", "list", "--operation", "logout"), "no longer grants")
}

func testPeopleLockout(t *testing.T, s *harness.PeopleSite) {
	request := ldap.NewModifyRequest("cn=listed,"+harness.LDAPGroups, nil)
	request.Add("memberUid", []string{"old"})
	s.Must(s.Root.Modify(request))
	for _, n := range s.Nodes {
		n.Edit(func(file harness.Fields) {
			file["api"].(harness.Fields)["login"].(harness.Fields)["ldap"].(harness.Fields)["admin_groups"] = []string{"listed"}
		})
		n.Apply()
	}
	n := s.Nodes[1]
	wrong := s.TryLogin(n, "old", "typo")
	for i := range 2 {
		s.TryLogin(n, "old", fmt.Sprint("typo", i))
	}
	if got := s.TryLogin(n, "old", "pw-old"); got != wrong {
		t.Errorf("the limit shows that the account exists: %s", got)
	}
	harness.Says(t, n.Log(), "protect the directory account from lockout")
	password := s.File("old.password", "pw-old")
	for _, n := range s.Nodes {
		for _, command := range [][]string{{"login", "test", "old"}, {"source", "test", "old", "--password-file", password}} {
			out, _ := harness.CommandBoth(t, append(command, "--data-dir", n.Dir)...) // the exit code is 1
			harness.Says(t, out, "refuses", "no new password is tried until", "max_failures to 0 on node")
		}
	}
}

// Wrong passwords over MQTT on one node use up the dashboard's budget on another.
func testPeopleGuessing(t *testing.T, s *harness.PeopleSite) {
	s.AddPerson("erik", "api-admin")
	guess := s.Nodes[0].As("erik")
	for i := range 4 {
		guess.Pass = fmt.Sprint("guess", i)
		guess.Hears(t, 0x86)
	}
	// Each attempt differs from the last: a mere retry would be paid for by the reserve.
	tries := 0
	harness.Await(t, harness.Patience, func() bool {
		tries++
		return strings.Contains(s.TryLogin(s.Nodes[1], "erik", fmt.Sprint("more", tries)), "too many failed logins for this user")
	}, func() string { return "guessing is not limited" })
	if tries > 4 {
		t.Errorf("the dashboard has a budget of its own: it refused only attempt %d", tries)
	}
	harness.Says(t, s.TryLogin(s.Nodes[1], "erik", "pw-erik"), "status 429")
}

func testPeopleOutage(t *testing.T, s *harness.PeopleSite) {
	n := s.Nodes[0]
	v := s.LogIn("dora", "pw-dora", "admin")
	token := strings.TrimSpace(n.CLI("api-token", "create", "--name", "duty", "--quiet"))
	byToken := s.Visitor()
	harness.Says(t, byToken.Ask(n, "POST", "session", harness.Fields{"token": token}), "status 200")
	byToken.Everywhere("with an API token", `"name":"duty"`)

	s.KillAll()
	n.Start()
	harness.Await(t, harness.Patience, func() bool { // The admin socket answers before the dashboard's port is open.
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", s.Web[n])
		return err == nil && conn.Close() == nil
	}, func() string { return "the dashboard does not start" })
	v.Everywhere("after a restart without a quorum", `"name":"dora"`)
	for _, credentials := range []harness.Fields{{"token": token}, {"user": "dora", "password": "pw-dora"}} {
		late := s.Visitor()
		harness.Says(t, late.Ask(n, "POST", "session", credentials), "status 200", `"local":true`)
		harness.Says(t, late.Ask(n, "GET", "overview", nil), "status 200")
	}

	late := s.Visitor()
	harness.Says(t, late.Ask(n, "POST", "session", harness.Fields{"user": "finn", "password": "pw-finn"}), "status 200", `"local":true`)
	other := s.Nodes[1]
	other.Start()
	harness.Await(t, harness.Patience, func() bool {
		list, _ := other.TryCLI("", "login", "list")
		return strings.Contains(list, "finn")
	}, func() string { return "the session of one node is not listed on another" })
	out, err := harness.CommandBoth(t, "login", "end", "finn", "--data-dir", other.Dir)
	s.Must(err)
	harness.Says(t, out, "finn is logged out", "node "+s.Nodes[2].ID+" did not answer")
	harness.Says(t, late.Ask(n, "GET", "session", nil), "status 401")
}
