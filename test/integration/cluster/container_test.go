//go:build linux

package cluster

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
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
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		n.Kill()
		applyFSGroup(t, n.Dir)
		n.Restart()
		for _, name := range []string{"tls/node.key", "ca/ca.key", "raft", "state"} {
			if info, err := os.Stat(n.Path(name)); err != nil || info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s: %+v, %v", name, info, err)
			}
		}
		if all := n.Doctor(); !harness.HasFinding(all, "ok", "secrets", "") {
			t.Errorf("doctor: %+v", all)
		}
		n.Connect(harness.Clean("after")).Pub("fsgroup", 1, false, "x")
	})
}

// TestRecoverByTicket runs recover as an init container does: on any node, before any start.
func TestRecoverByTicket(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 2})
		n, other := c.Nodes[0], c.Nodes[1]
		ticket := func() string {
			var s struct{ Ticket string }
			setup.Must(t, json.Unmarshal([]byte(n.CLI("recover", "--inspect", "-o", "json")), &s))
			return s.Ticket
		}
		skips := func(n *harness.Node, ticket, why string) {
			t.Helper()
			out := n.CLI("recover", "--ticket="+ticket)
			harness.Says(t, out, "Nothing was changed")
			harness.Says(t, out, why)
		}
		n.Kill()
		old := ticket()
		skips(n, old, "the cluster is not lost")
		n.Restart()
		n.Connect(harness.Clean("pub")).Pub("kept", 1, true, "value")

		other.Kill()
		harness.Await(t, harness.Patience, func() bool { s, err := n.Status(); return err == nil && s.Leader == "" }, func() string { return "a minority has a leader" })
		current := ticket()
		n.RefusesCLI([]string{"recover", "--yes"}, "is running")
		n.Stop()
		applyFSGroup(t, n.Dir)
		skips(n, "", "no recovery ticket")
		skips(n, n.ID, "is not a recovery ticket")
		skips(n, old, "has changed since")
		skips(other, current, "the ticket is for node n1")
		other.Wipe()
		harness.Says(t, other.CLI("recover", "--ticket", current, "--mesh.advertise", other.Advertise), "contains no node")

		harness.Says(t, n.CLI("recover", "--ticket", current), "is now the only member")
		n.Restart()
		if got := harness.RetainedOn(t, n, "#"); got["kept"] != "value" {
			t.Errorf("retained: %v", got)
		}
		// A later outage looks the same, and the ticket is still set.
		setup.Must(t, c.Join(other, n.Token(1)))
		n.Kill()
		skips(n, current, "already been used")
	})
}
