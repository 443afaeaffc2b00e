//go:build linux

package harness

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"strings"

	"github.com/go-ldap/ldap/v3"
)

// PeopleSite is a cluster whose dashboard accepts local users and a directory.
type PeopleSite struct {
	*Cluster
	Web  map[*Node]string
	Root *ldap.Conn
}

// Visitor is a browser. Cookies ignore ports, so it sends them to every node, as behind a load balancer.
type Visitor struct {
	*PeopleSite
	HTTP *http.Client
}

func (s *PeopleSite) Visitor() Visitor {
	v := Visitor{s, HTTPClient(s.T, s.ClientTLS)}
	v.HTTP.Transport.(*http.Transport).DisableKeepAlives = true
	v.HTTP.Jar, _ = cookiejar.New(nil)
	return v
}

// Ask returns the status and the body.
func (v Visitor) Ask(n *Node, method, path string, body any) string {
	v.T.Helper()
	text, err := json.Marshal(body)
	v.Must(err)
	if body == nil {
		text = nil
	}
	r, err := http.NewRequestWithContext(v.T.Context(), method, "https://"+v.Web[n]+"/v1/"+path, strings.NewReader(string(text)))
	v.Must(err)
	r.Header.Set("Sec-Fetch-Site", "same-origin")
	answer, err := v.HTTP.Do(r)
	v.Must(err)
	defer answer.Body.Close()
	text, err = io.ReadAll(answer.Body)
	v.Must(err)
	return fmt.Sprintf("status %d: %s", answer.StatusCode, text)
}

func (s *PeopleSite) TryLogin(n *Node, name, password string) string {
	s.T.Helper()
	return s.Visitor().Ask(n, "POST", "session", Fields{"user": name, "password": password})
}

func (s *PeopleSite) LogIn(name, password, role string) Visitor {
	s.T.Helper()
	v := s.Visitor()
	Says(s.T, v.Ask(s.Nodes[0], "POST", "session", Fields{"user": name, "password": password}), "status 200", `"role":"`+role+`"`)
	v.Everywhere("after the login of "+name, "status 200")
	return v
}

func (v Visitor) Everywhere(when, want string) {
	v.T.Helper()
	for _, n := range v.Running() {
		if got := v.Ask(n, "GET", "session", nil); !strings.Contains(got, want) {
			v.T.Errorf("%s, node %s responds with %s, want %s", when, n.ID, got, want)
		}
	}
}

func (s *PeopleSite) AddPerson(name, role string) {
	s.T.Helper()
	_, err := s.Nodes[0].TryCLI("pw-"+name+"\n", "user", "add", name, "--stdin", "--role", role)
	s.Must(err)
}
