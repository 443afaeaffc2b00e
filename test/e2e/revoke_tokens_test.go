//go:build linux

package e2e

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

func TestRevokeByIDNameOrText(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		root := n.newAPIToken("root", "admin")
		var secrets []string
		idOf := func(token string) string { return strings.Split(token, ".")[1] }
		mustFail := func(words string, args ...string) {
			t.Helper()
			n.refusesCLI(args, words)
		}

		for via, remove := range map[string]func(string){
			"command": func(which string) { n.CLI("api-token", "rm", which) },
			"api":     func(which string) { says(t, s.askAs(root, "DELETE", "api-tokens/"+which, nil), "status 200") },
		} {
			for _, by := range []string{"id", "name", "text"} {
				name := via + "-" + by
				token := n.newAPIToken(name, "admin")
				secrets = append(secrets, token)
				says(t, s.askAs(token, "GET", "session", nil), "status 200")
				which := map[string]string{"id": idOf(token), "name": name, "text": token}[by]
				remove(which)
				says(t, s.askAs(token, "GET", "session", nil), "status 401")
				remove(which) // a repetition succeeds
				says(t, n.auditOf(""), "api-token/remove|"+idOf(token)+"|"+name+"|true")
			}
		}

		first, second := n.newAPIToken("monitoring", "viewer"), n.newAPIToken("monitoring", "viewer")
		mustFail(idOf(second), "api-token", "rm", "monitoring")
		// Both of these have the form of an ID.
		for _, misspelt := range []string{"monitroing", "a2a2a2a2a2"} {
			mustFail("nothing was revoked", "api-token", "rm", misspelt)
			says(t, s.askAs(root, "DELETE", "api-tokens/"+misspelt, nil), "status 409")
		}
		mustFail("api-token rm", "token", "revoke", first)
		says(t, s.askAs(first, "GET", "session", nil)+s.askAs(second, "GET", "session", nil), "status 200", "}\nstatus 200")

		var join, code struct{ ID, Token, Code string }
		n.decodeCLI(&join, "token", "create")
		n.decodeCLI(&code, "enrolment", "create", "sensors")
		mustFail("token revoke", "api-token", "rm", join.Token)
		for _, tt := range []struct{ command, id, text string }{{"token", join.ID, join.Token}, {"enrolment", code.ID, code.Code}} {
			says(t, n.CLI(tt.command, "list"), tt.id)
			printed := n.CLI(tt.command, "revoke", tt.text)
			if list := n.CLI(tt.command, "list"); strings.Contains(list, tt.id) || strings.Contains(printed, tt.text) {
				t.Errorf("%s revoke printed %q and left %s", tt.command, printed, list)
			}
			says(t, n.auditOf(""), "token/revoke|"+tt.id+"||true")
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
