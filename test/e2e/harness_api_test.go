//go:build linux

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// newAPISite starts one node whose API and dashboard accept tokens and local users.
func newAPISite(t *testing.T, flags ...string) (*peopleSite, *Node) {
	s := &peopleSite{Cluster: emptyCluster(t, Options{}), web: map[*Node]string{}}
	s.launch(1, func(n *Node) []string {
		s.web[n] = freeAddress(t)
		return n.settings(append(append([]string{"--api.listen", s.web[n], "--api.login.local=true"}, cheap...), flags...))
	})
	s.prepare()
	return s, s.Nodes[0]
}

func (n *Node) newAPIToken(name, role string) string {
	n.t.Helper()
	return strings.TrimSpace(n.CLI("api-token", "create", "--name", name, "--role", role, "--quiet"))
}

// open sends a request with an API token, if there is one. The caller closes the body.
func (v visitor) open(ctx context.Context, token, method, path string, body any) *http.Response {
	v.t.Helper()
	var text []byte
	if body != nil {
		var err error
		text, err = json.Marshal(body)
		v.must(err)
	}
	r, err := http.NewRequestWithContext(ctx, method, "https://"+v.web[v.Nodes[0]]+"/v1/"+path, strings.NewReader(string(text)))
	v.must(err)
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	answer, err := v.http.Do(r)
	v.must(err)
	return answer
}

// askAs returns the status and the body of a request with an API token.
func (s *peopleSite) askAs(token, method, path string, body any) string {
	s.t.Helper()
	answer := s.visitor().open(inprocess.Context(s.t), token, method, path, body)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	s.must(err)
	return fmt.Sprintf("status %d: %s", answer.StatusCode, text)
}

// auditOf returns the audit records of an actor, oldest first, one to a line.
func (n *Node) auditOf(actor string) string {
	n.t.Helper()
	var records []struct{ Operation, Subject, Detail, Refused string }
	n.decodeCLI(&records, "audit", "list", "--actor", actor)
	lines := ""
	for _, r := range records {
		lines = fmt.Sprintf("%s|%s|%s|%v\n", r.Operation, r.Subject, r.Detail, r.Refused == "") + lines
	}
	return lines
}
