//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"testing"

	"github.com/go-ldap/ldap/v3"
)

// peopleSite is a cluster whose dashboard accepts local users and a directory.
type peopleSite struct {
	*Cluster
	web  map[*Node]string
	root *ldap.Conn
}

func newPeopleSite(t *testing.T) *peopleSite {
	s := &peopleSite{Cluster: emptyCluster(t, Options{}), web: map[*Node]string{}}
	s.launch(3, func(n *Node) []string {
		s.web[n] = freeAddress(t)
		return n.settings(append([]string{"--api.listen", s.web[n], "--abuse.user-failures", "4", "--abuse.window", "24h"}, cheap...))
	})
	s.prepare()
	d := startSlapdWith(t, s.Cluster, "overlay ppolicy\nppolicy_default cn=policy,"+ldapSuffix+"\n", office())
	var err error
	s.root, err = ldap.DialURL("ldaps://"+d.secure, ldap.DialWithTLSConfig(s.ClientTLS))
	s.must(err)
	t.Cleanup(func() { _ = s.root.Close() })
	s.must(s.root.Bind("cn=mqcluster,"+ldapSuffix, "secret"))
	for _, n := range s.Nodes {
		n.edit(func(file keys) {
			file["auth"].(keys)["sources"] = keys{"remember": "0s", "timeout": "15s", "ldap": keys{
				"url": "ldaps://" + d.secure, "ca_file": d.ca, "base_dn": ldapPeople, "group_base_dn": ldapGroups,
				"bind_dn": "uid=svc," + ldapPeople, "password_file": s.file("svc.password", "pw-svc"),
			}}
			file["api"].(keys)["login"] = keys{"local": true, "ldap": keys{"operator_groups": []string{"ring"}, "viewer_groups": []string{"primary"}}}
		})
		n.apply()
	}
	return s
}

// visitor is a browser. Cookies ignore ports, so it sends them to every node, as behind a load balancer.
type visitor struct {
	*peopleSite
	http *http.Client
}

func (s *peopleSite) visitor() visitor {
	v := visitor{s, httpClient(s.t, s.ClientTLS)}
	v.http.Transport.(*http.Transport).DisableKeepAlives = true
	v.http.Jar, _ = cookiejar.New(nil)
	return v
}

// ask returns the status and the body.
func (v visitor) ask(n *Node, method, path string, body any) string {
	v.t.Helper()
	text, err := json.Marshal(body)
	v.must(err)
	if body == nil {
		text = nil
	}
	r, err := http.NewRequestWithContext(v.t.Context(), method, "https://"+v.web[n]+"/v1/"+path, strings.NewReader(string(text)))
	v.must(err)
	r.Header.Set("Sec-Fetch-Site", "same-origin")
	answer, err := v.http.Do(r)
	v.must(err)
	defer answer.Body.Close()
	text, err = io.ReadAll(answer.Body)
	v.must(err)
	return fmt.Sprintf("status %d: %s", answer.StatusCode, text)
}

func (s *peopleSite) tryLogin(n *Node, name, password string) string {
	s.t.Helper()
	return s.visitor().ask(n, "POST", "session", keys{"user": name, "password": password})
}

func (s *peopleSite) logIn(name, password, role string) visitor {
	s.t.Helper()
	v := s.visitor()
	says(s.t, v.ask(s.Nodes[0], "POST", "session", keys{"user": name, "password": password}), "status 200", `"role":"`+role+`"`)
	v.everywhere("after the login of "+name, "status 200")
	return v
}

func (v visitor) everywhere(when, want string) {
	v.t.Helper()
	for _, n := range v.Running() {
		if got := v.ask(n, "GET", "session", nil); !strings.Contains(got, want) {
			v.t.Errorf("%s, node %s responds with %s, want %s", when, n.ID, got, want)
		}
	}
}

func (s *peopleSite) addPerson(name, role string) {
	s.t.Helper()
	_, err := s.Nodes[0].TryCLI("pw-"+name+"\n", "user", "add", name, "--stdin", "--role", role)
	s.must(err)
}

func TestPeopleLogIn(t *testing.T) {
	t.Parallel()
	s := newPeopleSite(t)
	for _, part := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"revocation", s.testRevocation}, {"devices", s.testDevices}, {"directory", s.testDirectory},
		{"unmapping", s.testUnmapping}, {"lockout", s.testLockout}, {"guessing", s.testGuessing}, {"outage", s.testOutage},
	} {
		t.Log(part.name)
		part.run(t)
	}
}

func (s *peopleSite) testRevocation(t *testing.T) {
	n := s.Nodes[1]
	for name, end := range map[string]func(name string){
		"disabled": func(name string) { n.CLI("user", "disable", name); n.CLI("user", "enable", name) },
		"removed":  func(name string) { n.CLI("user", "rm", name) },
		"demoted":  func(name string) { n.CLI("user", "roles", name, "api-viewer") },
		"expired":  func(name string) { n.CLI("user", "expire", name, "2020-01-01") },
		"ended":    func(name string) { n.CLI("login", "end", name) },
		"password": func(name string) { n.CLI("user", "passwd", name, "--password-file", s.file("new", "new")) },
	} {
		s.addPerson(name, "api-admin")
		v := s.logIn(name, "pw-"+name, "admin")
		end(name)
		v.everywhere(name, "status 401")
	}

	s.addPerson("dora", "api-admin")
	v := s.logIn("dora", "pw-dora", "admin")
	says(t, v.ask(s.Nodes[2], "PUT", "users/meter", keys{}), "status 200")
	says(t, n.CLI("login", "list"), "dora", "user", "admin")
	// A copy of the cookie is neither an API token nor valid after the logout.
	r, err := http.NewRequestWithContext(t.Context(), "GET", "https://"+s.web[n]+"/v1/session", nil)
	s.must(err)
	cookies, copied := v.http.Jar.Cookies(r.URL), s.visitor()
	r.Header.Set("Authorization", "Bearer MQA1."+cookies[0].Value)
	answer, err := copied.http.Do(r)
	s.must(err)
	if _ = answer.Body.Close(); answer.StatusCode != http.StatusUnauthorized {
		t.Errorf("a cookie as an API token: %s", answer.Status)
	}
	copied.http.Jar.SetCookies(r.URL, cookies)
	copied.everywhere("before the logout", "status 200")
	says(t, v.ask(s.Nodes[2], "DELETE", "session", nil), "status 204")
	copied.everywhere("after the logout", "status 401")
	var audit []struct{ Operation string }
	n.decodeCLI(&audit, "audit", "list", "--actor", "user dora")
	if got := fmt.Sprint(audit); got != "[{logout} {user/set} {login}]" {
		t.Errorf("the audit log has %s", got)
	}
}

func (s *peopleSite) testDevices(t *testing.T) {
	n := s.Nodes[0]
	unknown := s.tryLogin(n, "nobody", "wrong")
	says(t, unknown, "status 401")
	for name, password := range map[string]string{user: password, "dora": "wrong", "anna": "wrong", "locked": "pw-locked", "expired": "pw-expired"} {
		if got := s.tryLogin(n, name, password); got != unknown {
			t.Errorf("%s gets %s, but an unknown name gets %s", name, got, unknown)
		}
	}
	sheet := s.file("sheet.csv", "name,password,roles\nmeter-1,pw-meter-1,api-admin\n")
	out, err := n.TryCLI("", "user", "import", sheet)
	says(t, fmt.Sprint(out, err), "access to the dashboard")
	admin := s.logIn("dora", "pw-dora", "admin")
	says(t, admin.ask(n, "POST", "import", keys{"users": []keys{{"name": "meter-1", "roles": []string{"api-admin"}}}}), "access to the dashboard")
	says(t, admin.ask(n, "POST", "user/list", keys{"name": "meter-1"}), "status 404")
}

func (s *peopleSite) testDirectory(t *testing.T) {
	n := s.Nodes[2]
	says(t, s.tryLogin(n, "carl", "pw-carl"), "status 403", "api.login.ldap")
	says(t, n.CLI("login", "test", "bob"), "accepts", "operator", `Bob is in the group "ring"`)
	change := func(dn string, do func(*ldap.ModifyRequest)) {
		request := ldap.NewModifyRequest(dn, nil)
		do(request)
		s.must(s.root.Modify(request))
	}
	bob := "uid=Bob," + ldapPeople

	v := s.logIn("bob", "pw-Bob", "operator") // through a nested group
	v.everywhere("with another spelling", `"name":"Bob"`)
	if strings.Contains(n.CLI("user", "list"), "Bob") {
		t.Error("a dashboard login has created an MQTT user")
	}
	change("cn=unique,"+ldapGroups, func(r *ldap.ModifyRequest) { r.Delete("uniqueMember", []string{bob}) })
	v.everywhere("after a demotion", "status 401")

	v = s.logIn("Bob", "pw-Bob", "viewer")
	change(bob, func(r *ldap.ModifyRequest) { r.Replace("userPassword", []string{"changed"}) })
	v.everywhere("after a change of the password", "status 401")

	v = s.logIn("Bob", "changed", "viewer")
	n.CLI("ban", "add", "user", "bob")
	v.everywhere("after a ban of another spelling", "status 401")
	checks, _ := n.TryCLI("", "login", "test", "Bob", "-o", "json")
	says(t, checks, "banned")
	n.CLI("ban", "rm", "user", "bob")

	v = s.logIn("Bob", "changed", "viewer")
	change(bob, func(r *ldap.ModifyRequest) { r.Replace("pwdAccountLockedTime", []string{"000001010000Z"}) })
	// Nobody uses this session, so only the review in the background can end it.
	logouts := func() string { return n.CLI("audit", "list", "--operation", "logout") }
	await(t, patience, func() bool { return strings.Contains(logouts(), "locked") }, logouts)
	says(t, logouts(), "groups in the directory have changed", "password in the directory has changed")
	if list := n.CLI("login", "list"); strings.Contains(list, "Bob") {
		t.Errorf("after a lock, the sessions are %s", list)
	}
	v.everywhere("after a lock", "status 401")

	n.edit(func(file keys) {
		file["api"].(keys)["login"].(keys)["ldap"].(keys)["admin_groups"] = []string{"Listed", "missing"}
	})
	n.apply()
	says(t, fmt.Sprint(n.doctor()), "login ldap failure", `spells the group "Listed" as "listed"`, `the group "missing" is not below`)
}

// A session survives while one node grants its role, and does not return after none did.
func (s *peopleSite) testUnmapping(t *testing.T) {
	s.addPerson("finn", "api-admin")
	v := s.logIn("finn", "pw-finn", "admin")
	allow := func(on bool, nodes ...*Node) {
		for _, n := range nodes {
			n.edit(func(file keys) { file["api"].(keys)["login"].(keys)["local"] = on })
			n.apply()
		}
	}
	allow(false, s.Nodes[0])
	says(t, v.ask(s.Nodes[0], "GET", "session", nil), "status 401")
	says(t, v.ask(s.Nodes[1], "GET", "session", nil), "status 200")
	allow(false, s.Nodes[1:]...)
	allow(true, s.Nodes...)
	v.everywhere("after the configuration was restored", "status 401")
	says(t, s.Nodes[0].CLI("audit", "list", "--operation", "logout"), "no longer grants")
}

func (s *peopleSite) testLockout(t *testing.T) {
	request := ldap.NewModifyRequest("cn=listed,"+ldapGroups, nil)
	request.Add("memberUid", []string{"old"})
	s.must(s.root.Modify(request))
	for _, n := range s.Nodes {
		n.edit(func(file keys) {
			file["api"].(keys)["login"].(keys)["ldap"].(keys)["admin_groups"] = []string{"listed"}
		})
		n.apply()
	}
	n := s.Nodes[1]
	wrong := s.tryLogin(n, "old", "typo")
	for i := range 2 {
		s.tryLogin(n, "old", fmt.Sprint("typo", i))
	}
	if got := s.tryLogin(n, "old", "pw-old"); got != wrong {
		t.Errorf("the limit shows that the account exists: %s", got)
	}
	says(t, n.Log(), "protect the directory account from lockout")
	password := s.file("old.password", "pw-old")
	for _, n := range s.Nodes {
		for _, command := range [][]string{{"login", "test", "old"}, {"source", "test", "old", "--password-file", password}} {
			out, _ := commandBoth(t, append(command, "--data-dir", n.Dir)...) // the exit code is 1
			says(t, out, "refuses", "no new password is tried until", "max_failures to 0 on node")
		}
	}
}

// Wrong passwords over MQTT on one node use up the dashboard's budget on another.
func (s *peopleSite) testGuessing(t *testing.T) {
	s.addPerson("erik", "api-admin")
	guess := s.Nodes[0].as("erik")
	for i := range 4 {
		guess.pass = fmt.Sprint("guess", i)
		guess.hears(t, 0x86)
	}
	// Each attempt differs from the last: a mere retry would be paid for by the reserve.
	tries := 0
	await(t, patience, func() bool {
		tries++
		return strings.Contains(s.tryLogin(s.Nodes[1], "erik", fmt.Sprint("more", tries)), "too many failed logins for this user")
	}, func() string { return "guessing is not limited" })
	if tries > 4 {
		t.Errorf("the dashboard has a budget of its own: it refused only attempt %d", tries)
	}
	says(t, s.tryLogin(s.Nodes[1], "erik", "pw-erik"), "status 429")
}

func (s *peopleSite) testOutage(t *testing.T) {
	n := s.Nodes[0]
	v := s.logIn("dora", "pw-dora", "admin")
	token := strings.TrimSpace(n.CLI("api-token", "create", "--name", "duty", "--quiet"))
	byToken := s.visitor()
	says(t, byToken.ask(n, "POST", "session", keys{"token": token}), "status 200")
	byToken.everywhere("with an API token", `"name":"duty"`)

	s.killAll()
	n.Start()
	await(t, patience, func() bool { // The admin socket answers before the dashboard's port is open.
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", s.web[n])
		return err == nil && conn.Close() == nil
	}, func() string { return "the dashboard does not start" })
	v.everywhere("after a restart without a quorum", `"name":"dora"`)
	for _, credentials := range []keys{{"token": token}, {"user": "dora", "password": "pw-dora"}} {
		late := s.visitor()
		says(t, late.ask(n, "POST", "session", credentials), "status 200", `"local":true`)
		says(t, late.ask(n, "GET", "overview", nil), "status 200")
	}

	late := s.visitor()
	says(t, late.ask(n, "POST", "session", keys{"user": "finn", "password": "pw-finn"}), "status 200", `"local":true`)
	other := s.Nodes[1]
	other.Start()
	await(t, patience, func() bool {
		list, _ := other.TryCLI("", "login", "list")
		return strings.Contains(list, "finn")
	}, func() string { return "the session of one node is not listed on another" })
	out, err := commandBoth(t, "login", "end", "finn", "--data-dir", other.Dir)
	s.must(err)
	says(t, out, "finn is logged out", "node "+s.Nodes[2].ID+" did not answer")
	says(t, late.ask(n, "GET", "session", nil), "status 401")
}
