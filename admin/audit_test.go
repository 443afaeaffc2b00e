package admin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
)

// auditBook keeps what it is told.
type auditBook struct {
	mu   sync.Mutex
	told []string
}

func (b *auditBook) Audited(_ context.Context, a *api.Asked, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.told = append(b.told, fmt.Sprintf("%s|%s|%s|%s|%v", a.Actor, a.Operation, a.Subject, a.Detail, err))
}

// TestAudited: each change that is asked for is told with who asked, as the kernel
// says, whether it is made or not, and with no secret in it; questions are not.
func TestAudited(t *testing.T) {
	book := &auditBook{}
	no := errors.New("no")
	_, client, _ := open(t, Deps{Auditor: book, Operations: api.Operations{Security: api.Security{
		AddUser:     func(context.Context, api.UserAdd) (api.Change, error) { return api.Change{}, nil },
		SetUser:     func(context.Context, api.UserSet) (api.Change, error) { return api.Change{}, no },
		RemoveUser:  func(context.Context, string) (api.Change, error) { return api.Change{}, no },
		ImportUsers: func(context.Context, api.UserImport) (api.UserImportResult, error) { return api.UserImportResult{}, no },
		ListBans:    func(context.Context) ([]api.Ban, error) { return nil, nil },
	}}})
	disabled, roles := true, []string{"a", "b"}
	ctx := t.Context()
	_, _ = client.AddUser(ctx, api.UserAdd{Name: "dev1", Password: []byte("very secret"), Roles: []string{"r"}})
	_, _ = client.SetUser(ctx, api.UserSet{Name: "dev1", Password: []byte("very secret"), Disabled: &disabled, Roles: &roles})
	_, _ = client.RemoveUser(ctx, "dev1")
	_, _ = client.ListBans(ctx)
	_, _ = client.ImportUsers(ctx, api.UserImport{Users: []api.UserEntry{{Name: "x", Hash: "very secret"}}})
	actor := fmt.Sprintf("uid %d", os.Getuid())
	if runtime.GOOS != "linux" {
		actor = "unknown"
	}
	book.mu.Lock()
	defer book.mu.Unlock()
	for i, line := range book.told {
		who, rest, _ := strings.Cut(line, "|")
		if !strings.HasPrefix(who, actor) {
			t.Errorf("the actor is %q, want %q", who, actor)
		}
		if strings.Contains(line, "very secret") {
			t.Errorf("a secret is in the audit: %s", line)
		}
		book.told[i] = rest
	}
	want := []string{
		"user/add|dev1|password, roles r|<nil>",
		"user/set|dev1|password, disabled true, roles a,b|no",
		"user/remove|dev1||no",
		"user/import|1 users||no",
	}
	if diff := cmp.Diff(want, book.told); diff != "" {
		t.Error(diff)
	}
}

// TestAuditedOverTheNetwork: the actor is who the token or the certificate proves,
// whichever way the change is asked for, and it is called the same both ways.
func TestAuditedOverTheNetwork(t *testing.T) {
	s := openSecured(t)
	token, _ := s.tokens.add("ci", api.RoleAdmin)
	anna := s.issue("anna")
	for _, a := range []ask{
		{method: "POST", path: "/v1/user/add", body: `{"name":"x","roles":["r"]}`, token: token},
		{method: "PUT", path: "/v1/users/y", body: `{"password":"dmVyeSBzZWNyZXQ=","roles":["r"]}`, token: token},
		{method: "GET", path: "/v1/users", token: token},
		{method: "POST", path: "/v1/publish", body: `{"topic":"a","text":"x"}`, token: token},
		{method: "POST", path: "/v1/api-tokens", body: `{"name":"deploy","role":"viewer"}`, token: token},
		{method: "PUT", path: "/v1/nodes/a/drain", body: `{"rate":5}`, cert: &anna},
		{method: "DELETE", path: "/v1/nodes/a/drain", cert: &anna},
		{method: "DELETE", path: "/v1/clients/c", cert: &anna},
		{method: "DELETE", path: "/v1/clients/-?client=c", cert: &anna},
	} {
		if got := s.status(a); got != 200 {
			t.Fatalf("%s %s: %d", a.method, a.path, got)
		}
	}
	s.book.mu.Lock()
	defer s.book.mu.Unlock()
	want := []string{
		"token ci|user/add|x|roles r|<nil>",
		"token ci|user/set|y|password, roles r|<nil>",
		"token ci|publish|a|QoS 0, 1 bytes, token ID " + api.APITokenID(token) + "|<nil>",
		"token ci|api-token/create|deploy|viewer for 0s|<nil>",
		"certificate anna|drain|a|5 clients a second, within 0 s|<nil>",
		"certificate anna|drain|a|off true, stop false|<nil>",
		"certificate anna|session/kick|c||<nil>",
		"certificate anna|session/kick|c||<nil>",
	}
	if diff := cmp.Diff(want, s.book.told); diff != "" {
		t.Error(diff)
	}
}
