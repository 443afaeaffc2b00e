//go:build linux

package e2e

import (
	"archive/tar"
	"compress/gzip"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// applyFSGroup changes the modes of a volume as the kubelet does at every mount.
func applyFSGroup(t *testing.T, dir string) {
	t.Helper()
	err := errors.Join(os.Chmod(dir, 0o755), filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		if e.IsDir() {
			return os.Chmod(path, info.Mode()|0o770|fs.ModeSetgid)
		}
		return os.Chmod(path, info.Mode()|0o660)
	}))
	setup.Must(t, err)
}

func TestFSGroupRestart(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := NewCluster(t, Options{Nodes: 1}).Nodes[0]
		n.Kill()
		applyFSGroup(t, n.Dir)
		n.Restart()
		for _, name := range []string{"tls/node.key", "ca/ca.key", "raft", "state"} {
			if info, err := os.Stat(n.path(name)); err != nil || info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s: %+v, %v", name, info, err)
			}
		}
		if all := n.doctor(); !found(all, "ok", "secrets", "") {
			t.Errorf("doctor: %+v", all)
		}
		n.Connect(clean("after")).Pub("fsgroup", 1, false, "x")
	})
}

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
	n := NewCluster(t, Options{Nodes: 1}).Nodes[0]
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
	says(t, string(archived(t, z)["mqcluster-debug/goroutines.txt"]), "goroutine")
	if _, err := io.ReadAll(z); err != nil {
		t.Errorf("something follows the archive: %v", err)
	}

	n.WaitReady(patience)
	says(t, n.CLI("health"), "ready")
	v := newVault(t)
	backup, _ := v.take(n, "backup")
	for flags, want := range map[string]string{
		"--mesh.peers n1=" + n.Mesh:              "a cluster is already running",
		"--if-empty --bootstrap.peers " + n.Mesh: "set bootstrap.restore_file",
	} {
		beside := []string{"restore", backup, "--key-file", v.key, "--data-dir", n.Dir + "b", "--node", "b", "--mesh.advertise", freeAddress(t)}
		if _, err := command(t, "", append(beside, strings.Fields(flags)...)...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("restore %s: %v", flags, err)
		}
	}
	n.CLI("drain")
	n.refusesCLI([]string{"health"}, "the node is draining")
	says(t, n.CLI("health", "--live"), "live")
	n.Kill()
	n.refusesCLI([]string{"health", "--live"}, "not responding")

	n.wipe()
	for _, want := range []string{"new cluster", "Nothing was changed"} {
		out, err := command(t, "", append([]string{"restore", backup, "--key-file", v.key, "--if-empty"}, n.flags(nil)...)...)
		setup.Must(t, err)
		says(t, out, want)
		_ = os.Remove(backup) // later starts do not need it
	}
	n.Restart()
	says(t, n.CLI("user", "list"), user)
}

// TestRecoverByTicket runs recover as an init container does: on any node, before any start.
func TestRecoverByTicket(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 2})
		n, other := c.Nodes[0], c.Nodes[1]
		ticket := func() string {
			var s struct{ Ticket string }
			setup.Must(t, json.Unmarshal([]byte(n.CLI("recover", "--inspect", "-o", "json")), &s))
			return s.Ticket
		}
		skips := func(n *Node, ticket, why string) {
			t.Helper()
			out := n.CLI("recover", "--ticket="+ticket)
			says(t, out, "Nothing was changed")
			says(t, out, why)
		}
		n.Kill()
		old := ticket()
		skips(n, old, "the cluster is not lost")
		n.Restart()
		n.Connect(clean("pub")).Pub("kept", 1, true, "value")

		other.Kill()
		await(t, patience, func() bool { s, err := n.Status(); return err == nil && s.Leader == "" }, func() string { return "a minority has a leader" })
		current := ticket()
		n.refusesCLI([]string{"recover", "--yes"}, "is running")
		n.Stop()
		applyFSGroup(t, n.Dir)
		skips(n, "", "no recovery ticket")
		skips(n, n.ID, "is not a recovery ticket")
		skips(n, old, "has changed since")
		skips(other, current, "the ticket is for node n1")
		other.wipe()
		says(t, other.CLI("recover", "--ticket", current, "--mesh.advertise", other.Advertise), "contains no node")

		says(t, n.CLI("recover", "--ticket", current), "is now the only member")
		n.Restart()
		if got := retained(t, n, "#"); got["kept"] != "value" {
			t.Errorf("retained: %v", got)
		}
		// A later outage looks the same, and the ticket is still set.
		setup.Must(t, c.Join(other, n.token(1)))
		n.Kill()
		skips(n, current, "already been used")
	})
}
