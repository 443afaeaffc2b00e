//go:build linux

package access

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestGeneratedPasswords generates passwords in every way. They need no slow hash, but a supplied one does.
func TestGeneratedPasswords(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t, "--abuse.user-failures", "3", "--abuse.window", "1h")
		n.CLI("setting", "set", "auth.scram", "on")
		token := n.NewAPIToken("ci", "admin")
		secrets := map[string]string{"imported": n.GenerateUser("imported")}
		n.CLI("user", "add", "changed", "--no-password")
		for _, q := range []struct {
			name, method, path string
			body               map[string]any
		}{
			{"added", "POST", "user/add", map[string]any{"name": "added", "generate_password": true}},
			{"changed", "POST", "user/set", map[string]any{"name": "changed", "generate_password": true}},
			{"put", "PUT", "users/put", map[string]any{"generate_password": true, "limits": map[string]int{"connections": 9}}},
			{"sheet", "POST", "user-sheets", map[string]any{"generate_passwords": true, "file": []byte("name\nsheet\n")}},
		} {
			answer := s.AskAs(token, q.method, q.path, q.body)
			found := regexp.MustCompile(`password": ?"(\w{20})"`).FindStringSubmatch(answer)
			if found == nil {
				t.Fatalf("%s: %s", q.path, answer)
			}
			secrets[q.name] = found[1]
		}
		both := map[string]any{"name": "weak", "generate_password": true, "password_text": "1234"}
		if answer := s.AskAs(token, "POST", "user/add", both); !strings.HasPrefix(answer, "status 400") {
			t.Errorf("a supplied password passes as generated: %s", answer)
		}
		s.AddUser("supplied", secrets["imported"])

		n.Kill()
		n.Restart()
		recorded := n.AuditOf("token ci") + n.Tail(1000)
		for name, secret := range secrets {
			// SCRAM comes first, because a plain login would add missing keys.
			if _, ack, _, _, ok := n.ScramLogin(t, name, name, secret); !ok {
				t.Errorf("%s cannot log in with SCRAM: %v", name, ack)
			}
			n.LogsIn(name, secret, 0)
			if strings.Contains(recorded, secret) {
				t.Errorf("the password of %s is in a log", name)
			}
		}
		n.LogsIn("supplied", secrets["imported"], 1)
		if out, _ := n.TryCLI("", "doctor"); !strings.Contains(out, "the 2 users with a slow password hash") {
			t.Errorf("doctor does not count the cluster's own user and the supplied password:\n%s", out)
		}

		// Guesses get the same answers, at the same cost, as those against a slow hash or an unknown user.
		for i, name := range []string{"imported", "supplied", "unknown"} {
			before := n.Metric(harness.HashedPasswords)
			var answers []int
			for guess := range 6 {
				reason, _ := harness.SiteDevice{Address: fmt.Sprint("127.61.1.", i+1), ID: fmt.Sprint("guess", guess), User: name, Password: fmt.Sprint("wrong", guess)}.Connect(t, n.Plain)
				answers = append(answers, reason)
			}
			want := []int{0x86, 0x86, 0x86, harness.Unanswered, harness.Unanswered, harness.Unanswered}
			if hashes := n.Metric(harness.HashedPasswords) - before; hashes != 3 || !slices.Equal(answers, want) {
				t.Errorf("guesses for %s cost %v slow hashes and are answered %x, want 3 and %x", name, hashes, answers, want)
			}
		}
	})
}

// TestTwoImportsAtOnce imports the same users through two nodes. Each user is added by one of the imports, and only
// that one keeps a password for it.
func TestTwoImportsAtOnce(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const users = 500
		c := harness.NewCluster(t, harness.Options{Nodes: 2})
		table := []string{"name"}
		for i := range users {
			table = append(table, fmt.Sprint("meter", i))
		}
		dirs, printed, errs := []string{t.TempDir(), t.TempDir()}, make([]string, 2), make([]error, 2)
		var imports sync.WaitGroup
		for i, n := range c.Nodes {
			imports.Go(func() {
				printed[i], errs[i] = n.TryCLI(strings.Join(table, "\n"), "user", "import", "-", "--generate-passwords", "--dir", dirs[i])
			})
		}
		imports.Wait()
		total := 0
		for i, n := range c.Nodes {
			setup.Must(t, errs[i])
			file, _ := os.ReadFile(filepath.Join(dirs[i], "passwords.csv")) // an import that came too late writes none
			rows := regexp.MustCompile(`(?m)^(meter\d+),(\w+)$`).FindAllStringSubmatch(string(file), -1)
			if total += len(rows); !strings.HasPrefix(printed[i], fmt.Sprint(len(rows), " users added")) {
				t.Errorf("an import saved %d passwords, and printed %q", len(rows), printed[i])
			}
			for _, row := range rows {
				if reason, _ := (harness.SiteDevice{Address: "127.0.0.1", ID: row[1], User: row[1], Password: row[2]}).Connect(t, n.Plain); reason != 0 {
					t.Fatalf("the saved password of %s is answered with %#x", row[1], reason)
				}
			}
		}
		if total != users {
			t.Errorf("%d passwords were saved for %d users", total, users)
		}
	})
}
