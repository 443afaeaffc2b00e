//go:build linux

package e2e

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// importing is one node that files of users are imported into.
type importing struct {
	*Node
	t *testing.T
}

func (n importing) load(text, want string, flags ...string) {
	n.t.Helper()
	out, err := n.TryCLI(text, append([]string{"user", "import", "-"}, flags...)...)
	if err != nil || !strings.Contains(out, want) {
		n.t.Fatalf("importing %q: %s%v; want %q", text, out, err, want)
	}
}

// refuses returns the error message.
func (n importing) refuses(text, want string) string {
	n.t.Helper()
	out, err := n.TryCLI(text, "user", "import", "-")
	if err == nil || !strings.Contains(err.Error(), want) {
		n.t.Fatalf("importing %q: %s%v; want a refusal with %q", text, out, err, want)
	}
	return err.Error()
}

func (n importing) logsIn(name, password string, want bool) {
	n.t.Helper()
	_, ack, err := login{n.TLS, n.cluster.ClientTLS, name, password}.connect(n.t, clean(name))
	if err != nil || (ack.Reason == 0) != want {
		n.t.Errorf("%s with %.20q: %v, %v; want admitted: %v", name, password, ack, err, want)
	}
}

// TestUserImportForeignHashes: the real passwords log in, and the hashes do not.
func TestUserImportForeignHashes(t *testing.T) {
	need(t, "mosquitto_passwd")
	t.Parallel()
	n := importing{NewCluster(t, Options{Nodes: 1, Flags: cheap}).Nodes[0], t}
	for _, kind := range []string{"sha512-pbkdf2", "sha512"} { // the second is VerneMQ's too
		file := filepath.Join(t.TempDir(), "passwd")
		if out, err := shell(t, patience, "mosquitto_passwd", "-H", kind, "-c", "-b", file, kind, "real-secret"); err != nil {
			t.Fatalf("mosquitto_passwd: %v: %s", err, out)
		}
		text := fileContent(t, file)
		n.load(string(text), "1 users added")
		_, hash, _ := strings.Cut(strings.TrimSpace(string(text)), ":")
		n.logsIn(kind, hash, false)
		n.logsIn(kind, "real-secret", true)
		n.CLI("user", "passwd", kind, "--password-file", file)
		n.load(string(text), "0 changed, 0 unchanged, 1 skipped")
	}
	sum := fmt.Sprintf("%x", sha256.Sum256([]byte("real-secret"+"c0ffee")))
	emqx := "user_id,password_hash,salt,is_superuser\nemqx," + sum + ",c0ffee,false\n" +
		"bcrypt,$2b$05$abcdefghijklmnopqrstuuw1copAhc.4AWQbz4gN7TLydc0GVEKLq,,false\n"
	n.refuses(emqx, "--hash-algorithm")
	n.refuses(strings.Replace(emqx, ",", ":", 1), "line 1 looks like a header")
	n.load(emqx, "2 users added", "--hash-algorithm", "sha256", "--salt-position", "suffix")
	n.logsIn("emqx", sum, false)
	n.logsIn("emqx", "real-secret", true)
	n.logsIn("bcrypt", "päss,1", true)
}

// TestUserImportSpreadsheet: a table's devices log in, with given and with generated secrets. Its
// header is no user, and no password shows in a user list, an error, the audit or the log.
func TestUserImportSpreadsheet(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := newListening(t, 1, func(n *Node) []string {
			return append([]string{"--listener", "tls,address=" + n.TLS, "--listener", "tls,require_client_cert=true,identity=cn,address=" + n.Plain}, cheap...)
		})
		n := importing{c.Nodes[0], t}
		const excel = "\ufeffname,password,building,roles,expires\r\ndev1,Hidden1,b1,\"a, b\",2099-01-01\r\n"
		n.load(excel, "1 users would be added", "--dry-run")
		n.logsIn("dev1", "Hidden1", false)
		n.load(excel, "1 users added")
		n.logsIn("dev1", "Hidden1", true)
		n.load(excel, "0 users added, 0 changed, 1 unchanged")
		later := strings.Replace(excel, "2099", "2098", 1)
		n.load(later, "1 skipped")
		n.load(later, "1 changed", "--existing", "update")
		says(t, n.CLI("user", "show", "dev1"), "a,b")

		shown := n.refuses("username:password\ndev2:Hidden2\n", "line 1 looks like a header") +
			n.refuses("dev3,Hidden3,a4:cf:12:00:00:01\n", "line 1 looks like a row of a table") +
			n.refuses("dev4\tHidden4\t2026-12-01 08:00\n", "line 1 looks like a row of a table")
		n.logsIn("username", "password", false)
		n.logsIn("dev2", "Hidden2", false)

		dir := filepath.Join(t.TempDir(), "secrets")
		n.load("device\ngen1\n", "1 certificates issued", "--generate-passwords", "--generate-certs", "--dir", dir)
		n.load("device\ngen1\n", "0 certificates issued", "--generate-passwords", "--generate-certs", "--dir", dir)
		n.load("device\ngen2\n", "1 certificates issued", "--generate-certs", "--dir", dir)
		saved := fileContent(t, filepath.Join(dir, "passwords.csv"))
		_, generated, _ := strings.Cut(strings.TrimSpace(string(saved)), "\ngen1,")
		n.logsIn("gen1", generated, true)
		for _, name := range []string{"gen1", "gen2"} {
			pair, err := tls.LoadX509KeyPair(filepath.Join(dir, name+".pem"), filepath.Join(dir, name+".key"))
			setup.Must(t, err)
			config := c.ClientTLS.Clone()
			config.Certificates = []tls.Certificate{pair}
			login{address: n.Plain, tls: config}.must(t, clean(name+"-cert"))
		}

		shown += n.CLI("user", "list", "-o", "json") + n.CLI("audit", "list", "-o", "json") + n.Log()
		if strings.Contains(shown, "Hidden") || strings.Contains(shown, generated) {
			t.Errorf("a password is shown:\n%s", shown)
		}
	})
}
