//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// A single node has no peer to repair its Raft log, but its state has every acknowledged message.
func TestDamageLogOfSingleNode(t *testing.T) {
	t.Parallel()
	for name, loseLog := range map[string]func(*harness.Node){
		"stopped": func(n *harness.Node) {
			n.Stop()
			setup.Must(n.T, os.Truncate(n.Path("raft", "raft.db"), diskPage))
			n.Start()
		},
		"running": func(n *harness.Node) {
			setup.Must(n.T, os.Remove(n.Path("raft", "raft.db")))
			if out, err := n.TryCLI("", "verify"); err == nil {
				n.T.Fatalf("verify finds nothing:\n%s", out)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newDamageCluster(t, 1).Nodes[0]
			messages := newLedger(n, "ledger")
			messages.recordHistory(n)
			messages.publish(n, 40, 4000)
			messages.publish(n, 3, pictureSize)
			loseLog(n)
			harness.Await(t, harness.Patience, func() bool { return !n.Running() }, func() string { return "the node runs without its Raft log" })
			harness.Says(t, logLine(n, "mqcluster: "), "raft.db", "mqcluster recover")

			harness.Says(t, n.CLI("recover", "--yes"), "Raft log is damaged")
			n.Restart()
			messages.publish(n, 5, 100)
			messages.wantDelivered(t, n)
			if kept, _ := filepath.Glob(n.Path("quarantine", "raft-*", "journal-0")); len(kept) != 1 {
				t.Errorf("the damaged log was not kept: %v", listFiles(t, n.Dir))
			}
		})
	}
}

// All nodes start before the volume of their Raft logs is mounted. Nothing is rebuilt once it is.
func TestDamageLateVolume(t *testing.T) {
	t.Parallel()
	c := newDamageCluster(t, 3)
	messages := newLedger(c.Nodes[0], "ledger")
	messages.publish(c.Nodes[0], 20, 100)
	for _, n := range c.Nodes {
		n.Kill()
		setup.Must(t, os.Rename(n.Path("raft"), filepath.Join(c.Dir, "volume-"+n.ID)))
	}
	for _, n := range c.Nodes {
		n.Start()
		harness.Await(t, harness.Patience, func() bool { return logLine(n, rebuildWaiting) != "" }, func() string { return "the node does not wait" })
		_, body := n.Ready()
		harness.Says(t, body, "waiting to be rebuilt")
	}
	for _, n := range c.Nodes {
		n.Kill()
		setup.Must(t, os.Rename(filepath.Join(c.Dir, "volume-"+n.ID), n.Path("raft")))
	}
	c.StartAll()
	c.WaitWhole()
	wantNoQuarantine(t, c.Nodes...)
	messages.wantDelivered(t, c.Nodes...)
}

// No cluster can admit a single node again, so recover gives it a new record or certificate.
func TestDamageIdentityOfSingleNode(t *testing.T) {
	t.Parallel()
	n := newDamageCluster(t, 1).Nodes[0]
	messages := newLedger(n, "ledger")
	for _, file := range []string{"node.json", "tls/node.key", "tls"} {
		messages.publish(n, 10, 100)
		n.Kill()
		setup.Must(t, os.RemoveAll(n.Path(file)))
		_, err := n.Command("", "run", "--data-dir", n.Dir)
		harness.Says(t, fmt.Sprint(err), filepath.Base(file), "mqcluster recover")
		n.CLI("recover", "--yes")
		n.Restart()
		messages.wantDelivered(t, n)
	}
}
