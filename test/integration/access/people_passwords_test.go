//go:build linux

package access

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

func TestPeoplesPasswords(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		token := n.NewAPIToken("root", "admin")
		put := func(name, role, password string) string {
			return s.AskAs(token, "PUT", "users/"+name, harness.Fields{"password_text": password, "roles": []string{role}})
		}
		change := func(from, to string) string {
			return s.Visitor().Ask(n, "POST", "session/password", harness.Fields{"user": "boss", "password": from, "new_password": to})
		}
		const first, second = "lantern over the river", "seven quiet harbours"
		harness.Says(t, put("boss", "api-admin", "1"), "status 200", "weak for an administrator")
		before := s.LogIn("boss", "1", "admin")

		n.CLI("setting", "set", "login.password_min_length", "32")
		harness.Says(t, s.AskAs(token, "PUT", "users/bert", harness.Fields{"generate_password": true, "roles": []string{"api-viewer"}}), "status 200", "generated_password")
		n.CLI("user", "import", s.File("people.csv", "name\ncarla\n"), "--generate-passwords", "--role", "api-viewer", "--dir", t.TempDir()+"/out")
		harness.Says(t, n.CLI("user", "list"), "carla")

		n.CLI("setting", "set", "login.password_min_length", "20")
		harness.Says(t, put("anna", "api-viewer", "1"), "status 400", "password_too_short")
		harness.Says(t, put("meter", "meters", "1"), "status 200")
		harness.Says(t, s.AskAs(token, "POST", "user/import", harness.Fields{"roles": []string{"api-viewer"}, "users": []harness.Fields{{"name": "anna", "password_text": "1"}}}),
			"status 400", "password_too_short")
		file := s.File("people.yaml", "users: {anna: {roles: [api-viewer], password_file: "+s.File("anna.password", "1")+"}}")
		_, err := n.TryCLI("", "apply", "-f", file)
		harness.Says(t, fmt.Sprint(err), "at least 20 characters")

		harness.Says(t, s.TryLogin(n, "boss", "1"), "status 403", "password_change_required")
		harness.Says(t, change("2", first), "status 401")
		harness.Says(t, change("1", "1"), "status 400", "password_unchanged")
		harness.Says(t, change("1", "2"), "status 400", "password_too_short")
		harness.Says(t, s.Visitor().Ask(n, "POST", "session/password", harness.Fields{"user": "meter", "password": "1", "new_password": first}), "status 401")
		harness.Says(t, change("1", first), "status 200")
		before.Everywhere("after the change", "status 401")
		harness.Says(t, s.TryLogin(n, "boss", "1"), "status 401")
		s.LogIn("boss", first, "admin")

		n.CLI("setting", "set", "login.password_max_age", "3s")
		time.Sleep(4 * time.Second) // for the password to age
		harness.Says(t, s.TryLogin(n, "boss", first), "status 403", "password_change_required")
		n.Connect(harness.Clean("device")) // Its password is older still.
		harness.Says(t, change(first, second), "status 200")
		s.LogIn("boss", second, "admin")

		audit := n.AuditOf("user boss")
		harness.Says(t, audit, "login|boss|password change from 127.")
		if all := audit + n.Log(); strings.Contains(all, first) || strings.Contains(all, second) {
			t.Error("a password was logged")
		}
	})
}
