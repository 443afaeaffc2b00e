//go:build linux

package access

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

func TestRevokeByIDNameOrText(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		root := n.NewAPIToken("root", "admin")
		var secrets []string
		idOf := func(token string) string { return strings.Split(token, ".")[1] }
		mustFail := func(words string, args ...string) {
			t.Helper()
			n.RefusesCLI(args, words)
		}

		for via, remove := range map[string]func(string){
			"command": func(which string) { n.CLI("api-token", "rm", which) },
			"api":     func(which string) { harness.Says(t, s.AskAs(root, "DELETE", "api-tokens/"+which, nil), "status 200") },
		} {
			for _, by := range []string{"id", "name", "text"} {
				name := via + "-" + by
				token := n.NewAPIToken(name, "admin")
				secrets = append(secrets, token)
				harness.Says(t, s.AskAs(token, "GET", "session", nil), "status 200")
				which := map[string]string{"id": idOf(token), "name": name, "text": token}[by]
				remove(which)
				harness.Says(t, s.AskAs(token, "GET", "session", nil), "status 401")
				remove(which) // a repetition succeeds
				harness.Says(t, n.AuditOf(""), "api-token/remove|"+idOf(token)+"|"+name+"|true")
			}
		}

		first, second := n.NewAPIToken("monitoring", "viewer"), n.NewAPIToken("monitoring", "viewer")
		mustFail(idOf(second), "api-token", "rm", "monitoring")
		// Both of these have the form of an ID.
		for _, misspelt := range []string{"monitroing", "a2a2a2a2a2"} {
			mustFail("nothing was revoked", "api-token", "rm", misspelt)
			harness.Says(t, s.AskAs(root, "DELETE", "api-tokens/"+misspelt, nil), "status 409")
		}
		mustFail("api-token rm", "token", "revoke", first)
		harness.Says(t, s.AskAs(first, "GET", "session", nil)+s.AskAs(second, "GET", "session", nil), "status 200", "}\nstatus 200")

		var join, code struct{ ID, Token, Code string }
		n.DecodeCLI(&join, "token", "create")
		n.DecodeCLI(&code, "enrolment", "create", "sensors")
		mustFail("token revoke", "api-token", "rm", join.Token)
		for _, tt := range []struct{ command, id, text string }{{"token", join.ID, join.Token}, {"enrolment", code.ID, code.Code}} {
			harness.Says(t, n.CLI(tt.command, "list"), tt.id)
			printed := n.CLI(tt.command, "revoke", tt.text)
			if list := n.CLI(tt.command, "list"); strings.Contains(list, tt.id) || strings.Contains(printed, tt.text) {
				t.Errorf("%s revoke printed %q and left %s", tt.command, printed, list)
			}
			harness.Says(t, n.AuditOf(""), "token/revoke|"+tt.id+"||true")
			mustFail("nothing was revoked", tt.command, "revoke", tt.text)
		}

		recorded := n.CLI("audit", "list", "-o", "json") + n.Log()
		for _, secret := range append(secrets, first, join.Token, code.Code) {
			if strings.Contains(recorded, secret[len(secret)-20:]) {
				t.Errorf("the audit log or the server log has %s", secret)
			}
		}
	})
}
