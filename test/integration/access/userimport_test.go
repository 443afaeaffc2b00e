//go:build linux

package access

import (
	"crypto/tls"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestUserImportSpreadsheet: a table's devices log in, with given and with generated secrets. Its
// header is no user, and no password shows in a user list, an error, the audit or the log.
func TestUserImportSpreadsheet(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewListening(t, 1, func(n *harness.Node) []string {
			return append([]string{"--listener", "tls,address=" + n.TLS, "--listener", "tls,require_client_cert=true,identity=cn,address=" + n.Plain}, harness.CheapHashes...)
		})
		n := harness.UserImport{Node: c.Nodes[0], T: t}
		const excel = "\ufeffname,password,building,roles,expires\r\ndev1,Hidden1,b1,\"a, b\",2099-01-01\r\n"
		n.Load(excel, "1 users would be added", "--dry-run")
		n.LogsIn("dev1", "Hidden1", false)
		n.Load(excel, "1 users added")
		n.LogsIn("dev1", "Hidden1", true)
		n.Load(excel, "0 users added, 0 changed, 1 unchanged")
		later := strings.Replace(excel, "2099", "2098", 1)
		n.Load(later, "1 skipped")
		n.Load(later, "1 changed", "--existing", "update")
		harness.Says(t, n.CLI("user", "show", "dev1"), "a,b")

		shown := n.Refuses("username:password\ndev2:Hidden2\n", "line 1 looks like a header") +
			n.Refuses("dev3,Hidden3,a4:cf:12:00:00:01\n", "line 1 looks like a row of a table") +
			n.Refuses("dev4\tHidden4\t2026-12-01 08:00\n", "line 1 looks like a row of a table")
		// The node finds this fault, and the command names its line.
		shown += n.Refuses("name,password,roles\n\ndev5,Hidden5,\ndev6,Hidden6,api-admin\n", "imported: line 4: it would get access to the dashboard")
		const korean = "name,password\n\xbf\xc2\xb5\xb5\xb0\xe8,Hidden7\n"
		shown += n.Refuses(korean, "--encoding")
		n.Load(korean, "1 users added", "--encoding", "euc-kr")
		n.LogsIn("온도계", "Hidden7", true)
		n.LogsIn("username", "password", false)
		n.LogsIn("dev2", "Hidden2", false)

		dir := filepath.Join(t.TempDir(), "secrets")
		n.Load("device\ngen1\n", "1 certificates issued", "--generate-passwords", "--generate-certs", "--dir", dir)
		n.Load("device\ngen1\n", "0 certificates issued", "--generate-passwords", "--generate-certs", "--dir", dir)
		n.Load("device\ngen2\n", "1 certificates issued", "--generate-certs", "--dir", dir)
		saved := harness.FileContent(t, filepath.Join(dir, "passwords.csv"))
		_, generated, _ := strings.Cut(strings.TrimSpace(string(saved)), "\ngen1,")
		n.LogsIn("gen1", generated, true)
		for _, name := range []string{"gen1", "gen2"} {
			pair, err := tls.LoadX509KeyPair(filepath.Join(dir, name+".pem"), filepath.Join(dir, name+".key"))
			setup.Must(t, err)
			config := c.ClientTLS.Clone()
			config.Certificates = []tls.Certificate{pair}
			harness.Login{Address: n.Plain, TLS: config}.Must(t, harness.Clean(name+"-cert"))
		}

		shown += n.CLI("user", "list", "-o", "json") + n.CLI("audit", "list", "-o", "json") + n.Log()
		if strings.Contains(shown, "Hidden") || strings.Contains(shown, generated) {
			t.Errorf("a password is shown:\n%s", shown)
		}
	})
}
