//go:build linux

package harness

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

// NewAPISite starts one node whose API and dashboard accept tokens and local users.
func NewAPISite(t *testing.T, flags ...string) (*PeopleSite, *Node) {
	s := &PeopleSite{Cluster: EmptyCluster(t, Options{}), Web: map[*Node]string{}}
	s.Launch(1, func(n *Node) []string {
		s.Web[n] = FreeAddress(t)
		return n.Settings(append(append([]string{"--api.listen", s.Web[n], "--api.login.local=true"}, CheapHashes...), flags...))
	})
	s.Prepare()
	return s, s.Nodes[0]
}

func (n *Node) NewAPIToken(name, role string) string {
	n.T.Helper()
	return strings.TrimSpace(n.CLI("api-token", "create", "--name", name, "--role", role, "--quiet"))
}

// Open sends a request with an API token, if there is one. The caller closes the body.
func (v Visitor) Open(ctx context.Context, token, method, path string, body any) *http.Response {
	v.T.Helper()
	var text []byte
	if body != nil {
		var err error
		text, err = json.Marshal(body)
		v.Must(err)
	}
	r, err := http.NewRequestWithContext(ctx, method, "https://"+v.Web[v.Nodes[0]]+"/v1/"+path, strings.NewReader(string(text)))
	v.Must(err)
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	answer, err := v.HTTP.Do(r)
	v.Must(err)
	return answer
}

// AskAs returns the status and the body of a request with an API token.
func (s *PeopleSite) AskAs(token, method, path string, body any) string {
	s.T.Helper()
	answer := s.Visitor().Open(inprocess.Context(s.T), token, method, path, body)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	s.Must(err)
	return fmt.Sprintf("status %d: %s", answer.StatusCode, text)
}

// AuditOf returns the audit records of an actor, oldest first, one to a line.
func (n *Node) AuditOf(actor string) string {
	n.T.Helper()
	var records []struct{ Operation, Subject, Detail, Refused string }
	n.DecodeCLI(&records, "audit", "list", "--actor", actor)
	lines := ""
	for _, r := range records {
		lines = fmt.Sprintf("%s|%s|%s|%v\n", r.Operation, r.Subject, r.Detail, r.Refused == "") + lines
	}
	return lines
}
