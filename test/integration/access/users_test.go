//go:build linux

package access

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/argon2"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestUserImport imports more users than one batch has, by password and by hash. The
// same again changes nobody, and of clients only those whose password is another one
// are sent away.
func TestUserImport(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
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
			harness.Says(t, c.Nodes[0].CLI("user", "import", file, "--role", "devices"), want)
		}
		load("250 users added, 0 changed, 0 unchanged")
		at := func(n int, user, pass string) harness.Login {
			return harness.Login{Address: c.Nodes[n].TLS, TLS: c.ClientTLS, User: user, Pass: pass}
		}
		hashed := at(1, "hashed", "secret").Must(t, harness.Clean("hashed"))
		same, other := at(1, "many0", "secret:0").Must(t, harness.Clean("many0")), at(2, "many248", "secret:248").Must(t, harness.Clean("many248"))
		if _, ack, err := at(2, "many1", "secret:2").Connect(t, harness.Clean("many1")); err == nil && ack.Reason < 0x80 {
			t.Error("a wrong password was let in")
		}
		load("0 users added, 0 changed, 250 unchanged")
		lines[len(lines)-1] = "many248:another"
		load("0 users added, 1 changed, 249 unchanged")
		if _, err := other.AwaitClose(harness.Patience); err != nil {
			t.Errorf("a client whose password is another one: %v", err)
		}
		at(0, "many248", "another").Must(t, harness.Clean("many248"))
		for name, one := range map[string]*harness.Client{"hashed": hashed, "many0": same} {
			if err := one.Ping(); err != nil {
				t.Errorf("%s, whose password is the same: %v", name, err)
			}
		}

		lines[2] = "hashed:$argon2id$v=19$m=1024,t=1,p=1$short$short"
		setup.Must(t, os.WriteFile(file, []byte(strings.Join(lines[:3], "\n")+"\nmany0:new"), 0o600))
		if _, err := c.Nodes[0].TryCLI("", "user", "import", file); err == nil {
			t.Error("a hash that nobody can verify was imported")
		}
		at(1, "many0", "secret:0").Must(t, harness.Clean("many0-again")) // nobody of that batch was changed
	})
}
