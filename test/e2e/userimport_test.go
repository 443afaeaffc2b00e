//go:build linux

package e2e

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

// TestUserImportForeignHashes: the real passwords log in, and the hashes do not.
func TestUserImportForeignHashes(t *testing.T) {
	harness.Need(t, "mosquitto_passwd")
	t.Parallel()
	n := harness.UserImport{Node: harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes}).Nodes[0], T: t}
	for _, kind := range []string{"sha512-pbkdf2", "sha512"} { // the second is VerneMQ's too
		file := filepath.Join(t.TempDir(), "passwd")
		if out, err := harness.Shell(t, harness.Patience, "mosquitto_passwd", "-H", kind, "-c", "-b", file, kind, "real-secret"); err != nil {
			t.Fatalf("mosquitto_passwd: %v: %s", err, out)
		}
		text := harness.FileContent(t, file)
		n.Load(string(text), "1 users added")
		_, hash, _ := strings.Cut(strings.TrimSpace(string(text)), ":")
		n.LogsIn(kind, hash, false)
		n.LogsIn(kind, "real-secret", true)
		n.CLI("user", "passwd", kind, "--password-file", file)
		n.Load(string(text), "0 changed, 0 unchanged, 1 skipped")
	}
	sum := fmt.Sprintf("%x", sha256.Sum256([]byte("real-secret"+"c0ffee")))
	emqx := "user_id,password_hash,salt,is_superuser\nemqx," + sum + ",c0ffee,false\n" +
		"bcrypt,$2b$05$abcdefghijklmnopqrstuuw1copAhc.4AWQbz4gN7TLydc0GVEKLq,,false\n"
	n.Refuses(emqx, "--hash-algorithm")
	n.Refuses(strings.Replace(emqx, ",", ":", 1), "line 1 looks like a header")
	n.Load(emqx, "2 users added", "--hash-algorithm", "sha256", "--salt-position", "suffix")
	n.LogsIn("emqx", sum, false)
	n.LogsIn("emqx", "real-secret", true)
	n.LogsIn("bcrypt", "päss,1", true)
}
