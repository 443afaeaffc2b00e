//go:build linux

package e2e

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/argon2"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// cheap makes password hashes of some milliseconds.
var cheap = []string{"--auth.argon2-memory", "1MiB", "--auth.argon2-time", "1"}

// TestUserImport imports more users than one batch has, by password and by hash. The
// same again changes nobody, and of clients only those whose password is another one
// are sent away.
func TestUserImport(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Flags: cheap})
		salt := make([]byte, 16)
		_, err := rand.Read(salt)
		setup.Must(t, err)
		encode := base64.RawStdEncoding.EncodeToString
		lines := []string{"# devices", "", "hashed:$argon2id$v=19$m=1024,t=1,p=1$" + encode(salt) + "$" + encode(argon2.IDKey([]byte("secret"), salt, 1, 1024, 1, 32))}
		for i := range 249 {
			lines = append(lines, fmt.Sprintf("many%d:secret:%d", i, i))
		}
		file := filepath.Join(t.TempDir(), "users")
		load := func(want string) {
			t.Helper()
			setup.Must(t, os.WriteFile(file, []byte(strings.Join(lines, "\n")), 0o600))
			says(t, c.Nodes[0].CLI("user", "import", file, "--role", "devices"), want)
		}
		load("250 users added, 0 changed, 0 unchanged")
		at := func(n int, user, pass string) login {
			return login{address: c.Nodes[n].TLS, tls: c.ClientTLS, user: user, pass: pass}
		}
		hashed := at(1, "hashed", "secret").must(t, clean("hashed"))
		same, other := at(1, "many0", "secret:0").must(t, clean("many0")), at(2, "many248", "secret:248").must(t, clean("many248"))
		if _, ack, err := at(2, "many1", "secret:2").connect(t, clean("many1")); err == nil && ack.Reason < 0x80 {
			t.Error("a wrong password was let in")
		}
		load("0 users added, 0 changed, 250 unchanged")
		lines[len(lines)-1] = "many248:another"
		load("0 users added, 1 changed, 249 unchanged")
		if _, err := other.AwaitClose(patience); err != nil {
			t.Errorf("a client whose password is another one: %v", err)
		}
		at(0, "many248", "another").must(t, clean("many248"))
		for name, one := range map[string]*Client{"hashed": hashed, "many0": same} {
			if err := one.Ping(); err != nil {
				t.Errorf("%s, whose password is the same: %v", name, err)
			}
		}

		lines[2] = "hashed:$argon2id$v=19$m=1024,t=1,p=1$short$short"
		setup.Must(t, os.WriteFile(file, []byte(strings.Join(lines[:3], "\n")+"\nmany0:new"), 0o600))
		if _, err := c.Nodes[0].TryCLI("", "user", "import", file); err == nil {
			t.Error("a hash that nobody can verify was imported")
		}
		at(1, "many0", "secret:0").must(t, clean("many0-again")) // nobody of that batch was changed
	})
}
