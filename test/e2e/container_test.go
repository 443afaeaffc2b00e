//go:build linux

package e2e

import (
	"archive/tar"
	"compress/gzip"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// archived returns the files of a tar archive by name.
func archived(t *testing.T, in io.Reader) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	for archive := tar.NewReader(in); ; {
		h, err := archive.Next()
		if err == io.EOF {
			return files
		}
		if err == nil {
			files[h.Name], err = io.ReadAll(archive)
		}
		setup.Must(t, err)
	}
}

// TestWithoutAShell uses only standard input, standard output and exit codes, like kubectl exec.
func TestWithoutAShell(t *testing.T) {
	t.Parallel()
	n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
	files := archived(t, strings.NewReader(n.CLI("cert", "issue", "dev1", "--dir", "-")))
	pair, err := tls.X509KeyPair(files["dev1.pem"], files["dev1.key"])
	if err != nil || string(files["ca.pem"]) != n.CLI("cert", "ca") {
		t.Fatalf("cert issue: %v, files %v", err, slices.Sorted(maps.Keys(files)))
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, pair.PrivateKey)
	setup.Must(t, err)
	out, err := n.TryCLI(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr})), "cert", "issue", "dev2", "--csr", "-", "--dir", "-")
	if names := slices.Sorted(maps.Keys(archived(t, strings.NewReader(out)))); err != nil || !slices.Equal(names, []string{"ca.pem", "dev2.pem"}) {
		t.Errorf("cert issue --csr: %v, files %v", err, names)
	}

	z, err := gzip.NewReader(strings.NewReader(n.CLI("debug", "-", "--cpu", "1s")))
	setup.Must(t, err)
	harness.Says(t, string(archived(t, z)["mqcluster-debug/goroutines.txt"]), "goroutine")
	if _, err := io.ReadAll(z); err != nil {
		t.Errorf("something follows the archive: %v", err)
	}

	n.WaitReady(harness.Patience)
	harness.Says(t, n.CLI("health"), "ready")
	v := harness.NewVault(t)
	backup, _ := v.Take(n, "backup")
	for flags, want := range map[string]string{
		"--mesh.peers n1=" + n.Mesh:              "a cluster is already running",
		"--if-empty --bootstrap.peers " + n.Mesh: "set bootstrap.restore_file",
	} {
		beside := []string{"restore", backup, "--key-file", v.Key, "--data-dir", n.Dir + "b", "--node", "b", "--mesh.advertise", harness.FreeAddress(t)}
		if _, err := harness.Command(t, "", append(beside, strings.Fields(flags)...)...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("restore %s: %v", flags, err)
		}
	}
	n.CLI("drain")
	n.RefusesCLI([]string{"health"}, "the node is draining")
	harness.Says(t, n.CLI("health", "--live"), "live")
	n.Kill()
	n.RefusesCLI([]string{"health", "--live"}, "not responding")

	n.Wipe()
	for _, want := range []string{"new cluster", "Nothing was changed"} {
		out, err := harness.Command(t, "", append([]string{"restore", backup, "--key-file", v.Key, "--if-empty"}, n.AllFlags(nil)...)...)
		setup.Must(t, err)
		harness.Says(t, out, want)
		_ = os.Remove(backup) // later starts do not need it
	}
	n.Restart()
	harness.Says(t, n.CLI("user", "list"), harness.User)
}
