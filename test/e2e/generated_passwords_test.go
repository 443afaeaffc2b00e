//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// generateUser imports one user with a generated password, which it returns.
func (n *Node) generateUser(name string) string {
	n.t.Helper()
	dir := n.t.TempDir()
	_, err := n.TryCLI("name\n"+name+"\n", "user", "import", "-", "--generate-passwords", "--dir", dir)
	setup.Must(n.t, err)
	file := fileContent(n.t, filepath.Join(dir, "passwords.csv"))
	_, secret, _ := strings.Cut(string(file), "\n"+name+",")
	return strings.TrimSpace(secret)
}

// logsIn checks that a login succeeds, and how many slow hashes it costs.
func (n *Node) logsIn(name, secret string, hashes float64) {
	n.t.Helper()
	before := n.Metric(hashedPasswords)
	login{n.TLS, n.cluster.ClientTLS, name, secret}.hears(n.t, 0)
	if got := n.Metric(hashedPasswords) - before; got != hashes {
		n.t.Errorf("the login of %s on %s cost %v slow hashes, want %v", name, n.ID, got, hashes)
	}
}

// TestGeneratedPasswords generates passwords in every way. They need no slow hash, but a supplied one does.
func TestGeneratedPasswords(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t, "--abuse.user-failures", "3", "--abuse.window", "1h")
		n.CLI("setting", "set", "auth.scram", "on")
		token := n.newAPIToken("ci", "admin")
		secrets := map[string]string{"imported": n.generateUser("imported")}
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
			answer := s.askAs(token, q.method, q.path, q.body)
			found := regexp.MustCompile(`password": ?"(\w{20})"`).FindStringSubmatch(answer)
			if found == nil {
				t.Fatalf("%s: %s", q.path, answer)
			}
			secrets[q.name] = found[1]
		}
		both := map[string]any{"name": "weak", "generate_password": true, "password_text": "1234"}
		if answer := s.askAs(token, "POST", "user/add", both); !strings.HasPrefix(answer, "status 400") {
			t.Errorf("a supplied password passes as generated: %s", answer)
		}
		s.addUser("supplied", secrets["imported"])

		n.Kill()
		n.Restart()
		recorded := n.auditOf("token ci") + n.tail(1000)
		for name, secret := range secrets {
			// SCRAM comes first, because a plain login would add missing keys.
			if _, ack, _, _, ok := n.scramLogin(t, name, name, secret); !ok {
				t.Errorf("%s cannot log in with SCRAM: %v", name, ack)
			}
			n.logsIn(name, secret, 0)
			if strings.Contains(recorded, secret) {
				t.Errorf("the password of %s is in a log", name)
			}
		}
		n.logsIn("supplied", secrets["imported"], 1)
		if out, _ := n.TryCLI("", "doctor"); !strings.Contains(out, "the 2 users with a slow password hash") {
			t.Errorf("doctor does not count the cluster's own user and the supplied password:\n%s", out)
		}

		// Guesses get the same answers, at the same cost, as those against a slow hash or an unknown user.
		for i, name := range []string{"imported", "supplied", "unknown"} {
			before := n.Metric(hashedPasswords)
			var answers []int
			for guess := range 6 {
				reason, _ := siteDevice{fmt.Sprint("127.61.1.", i+1), fmt.Sprint("guess", guess), name, fmt.Sprint("wrong", guess)}.connect(t, n.Plain)
				answers = append(answers, reason)
			}
			want := []int{0x86, 0x86, 0x86, unanswered, unanswered, unanswered}
			if hashes := n.Metric(hashedPasswords) - before; hashes != 3 || !slices.Equal(answers, want) {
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
		c := NewCluster(t, Options{Nodes: 2})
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
				if reason, _ := (siteDevice{"127.0.0.1", row[1], row[1], row[2]}).connect(t, n.Plain); reason != 0 {
					t.Fatalf("the saved password of %s is answered with %#x", row[1], reason)
				}
			}
		}
		if total != users {
			t.Errorf("%d passwords were saved for %d users", total, users)
		}
	})
}
