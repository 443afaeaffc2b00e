//go:build linux

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

func TestPeoplesPasswords(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		token := n.newAPIToken("root", "admin")
		put := func(name, role, password string) string {
			return s.askAs(token, "PUT", "users/"+name, keys{"password_text": password, "roles": []string{role}})
		}
		change := func(from, to string) string {
			return s.visitor().ask(n, "POST", "session/password", keys{"user": "boss", "password": from, "new_password": to})
		}
		const first, second = "lantern over the river", "seven quiet harbours"
		says(t, put("boss", "api-admin", "1"), "status 200", "weak for an administrator")
		before := s.logIn("boss", "1", "admin")

		n.CLI("setting", "set", "login.password_min_length", "32")
		says(t, s.askAs(token, "PUT", "users/bert", keys{"generate_password": true, "roles": []string{"api-viewer"}}), "status 200", "generated_password")
		n.CLI("user", "import", s.file("people.csv", "name\ncarla\n"), "--generate-passwords", "--role", "api-viewer", "--dir", t.TempDir()+"/out")
		says(t, n.CLI("user", "list"), "carla")

		n.CLI("setting", "set", "login.password_min_length", "20")
		says(t, put("anna", "api-viewer", "1"), "status 400", "password_too_short")
		says(t, put("meter", "meters", "1"), "status 200")
		says(t, s.askAs(token, "POST", "user/import", keys{"roles": []string{"api-viewer"}, "users": []keys{{"name": "anna", "password_text": "1"}}}),
			"status 400", "password_too_short")
		file := s.file("people.yaml", "users: {anna: {roles: [api-viewer], password_file: "+s.file("anna.password", "1")+"}}")
		_, err := n.TryCLI("", "apply", "-f", file)
		says(t, fmt.Sprint(err), "at least 20 characters")

		says(t, s.tryLogin(n, "boss", "1"), "status 403", "password_change_required")
		says(t, change("2", first), "status 401")
		says(t, change("1", "1"), "status 400", "password_unchanged")
		says(t, change("1", "2"), "status 400", "password_too_short")
		says(t, s.visitor().ask(n, "POST", "session/password", keys{"user": "meter", "password": "1", "new_password": first}), "status 401")
		says(t, change("1", first), "status 200")
		before.everywhere("after the change", "status 401")
		says(t, s.tryLogin(n, "boss", "1"), "status 401")
		s.logIn("boss", first, "admin")

		n.CLI("setting", "set", "login.password_max_age", "3s")
		time.Sleep(4 * time.Second) // for the password to age
		says(t, s.tryLogin(n, "boss", first), "status 403", "password_change_required")
		n.Connect(clean("device")) // Its password is older still.
		says(t, change(first, second), "status 200")
		s.logIn("boss", second, "admin")

		audit := n.auditOf("user boss")
		says(t, audit, "login|boss|password change from 127.")
		if all := audit + n.Log(); strings.Contains(all, first) || strings.Contains(all, second) {
			t.Error("a password was logged")
		}
	})
}
