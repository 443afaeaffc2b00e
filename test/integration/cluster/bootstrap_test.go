//go:build linux

package cluster

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// unstarted returns a cluster whose nodes have neither data nor a process.
func unstarted(t *testing.T, nodes int) *harness.Cluster {
	t.Helper()
	c := harness.EmptyCluster(t, harness.Options{})
	for range nodes {
		c.Add()
	}
	return c
}

// awaitReason waits until the node is unready for this reason, and checks that it is live.
func awaitReason(n *harness.Node, reason string) {
	n.T.Helper()
	var code int
	var body string
	harness.Await(n.T, harness.Patience, func() bool {
		code, body = n.Ready()
		return code == http.StatusServiceUnavailable && strings.Contains(body, reason) && n.HealthCode("/livez") == http.StatusOK
	}, func() string { return fmt.Sprintf("%s: /readyz says %d %s, want %q", n.ID, code, body, reason) })
}

func clusterID(n *harness.Node) string {
	n.T.Helper()
	s, err := n.Status()
	setup.Must(n.T, err)
	return s.ClusterID
}

// joins returns the audit records of a node's joins: the details of those that succeeded, and the
// reasons of those that were refused.
func joins(n *harness.Node, of string) (done, refused []string) {
	n.T.Helper()
	var records []struct{ Subject, Detail, Refused string }
	setup.Must(n.T, json.Unmarshal([]byte(n.CLI("audit", "list", "--operation", "join", "-o", "json")), &records))
	for _, r := range records {
		if r.Subject == of && r.Refused == "" {
			done = append(done, r.Detail)
		} else if r.Subject == of {
			refused = append(refused, r.Refused)
		}
	}
	return done, refused
}

func expectRetained(t *testing.T, n *harness.Node) {
	t.Helper()
	sub := n.Connect(harness.Clean("sub"))
	sub.Sub(rawmqtt.Subscription{Filter: "kept"})
	if got := sub.Messages(1, harness.Patience); string(got[0].Payload) != "value" {
		t.Errorf("node %s has %q", n.ID, got[0].Payload)
	}
	sub.Close()
}

func TestBootstrapAndLostVolumes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := unstarted(t, 3)
		secret := c.NewSecret("secret")
		run, order := harness.SameCommand(secret, c.Nodes), rand.Perm(3)
		t.Logf("start order %v", order)
		for _, i := range order[:2] {
			c.Nodes[i].Launch(run...)
			awaitReason(c.Nodes[i], "waiting for "+c.Nodes[order[2]].Advertise)
		}
		c.Nodes[order[2]].Launch(run...)
		c.WaitWhole()
		c.Prepare()
		a, b, survivor := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		id := clusterID(a)
		a.Connect(harness.Clean("pub")).Pub("kept", 1, true, "value")

		t.Log("the node that created the cluster loses its volume")
		a.LoseVolume()
		a.Launch(run...)
		c.WaitWhole()
		if got := clusterID(a); got != id {
			t.Fatalf("it is in cluster %s, not %s", got, id)
		}
		expectRetained(t, a)
		if done, refused := joins(a, a.ID); !strings.Contains(fmt.Sprint(done), "replacing its lost data directory") || strings.Contains(fmt.Sprint(refused), "already named") {
			t.Errorf("the audit log has %q, and the refusals %q", done, refused)
		}

		t.Log("two volumes are lost")
		for _, n := range []*harness.Node{a, b} {
			n.Kill()
			setup.Must(t, os.Rename(n.Dir, n.Dir+".old"))
		}
		for _, n := range []*harness.Node{a, b} {
			n.Launch(run...)
			awaitReason(n, "has the data of cluster "+id+", which has no leader")
		}
		survivor.Kill()
		survivor.CLI("recover", "--yes")
		survivor.Launch(run...)
		c.WaitWhole()
		expectRetained(t, b)

		t.Log("the lost volumes return, and are a quorum of the old cluster")
		for _, n := range []*harness.Node{a, b} {
			n.LoseVolume()
			setup.Must(t, os.Rename(n.Dir+".old", n.Dir))
		}
		own := c.NewSecret("old secret")
		for _, n := range []*harness.Node{a, b} {
			n.Launch(harness.SameCommand(own, c.Nodes)...)
		}
		for _, n := range []*harness.Node{a, b} {
			harness.Await(t, harness.Patience, func() bool { s, err := n.Status(); return err == nil && s.Leader != "" }, func() string { return n.Tail(20) })
		}
		for _, n := range []*harness.Node{a, b} {
			if code, _ := n.Ready(); code == http.StatusOK {
				t.Errorf("node %s is ready although the recovered node was running when it started", n.ID)
			}
			awaitReason(n, "the cluster was recovered on node "+survivor.ID)
		}
		if _, ack, err := a.TryConnect(harness.Clean("split")); err == nil && ack.Reason == 0 {
			t.Error("a node that was left out accepts a client")
		}

		t.Log("they restart while the recovered node is down, and serve until it returns")
		for _, n := range []*harness.Node{survivor, a, b} {
			n.Kill()
		}
		for _, n := range []*harness.Node{a, b} {
			n.Launch(harness.SameCommand(own, c.Nodes)...)
		}
		for _, n := range []*harness.Node{a, b} {
			n.WaitReady(harness.Patience)
		}
		// The recovered cluster lost its quorum with the two new volumes.
		survivor.CLI("recover", "--yes", "--force")
		survivor.Launch(run...)
		for _, n := range []*harness.Node{a, b} {
			awaitReason(n, "the cluster was recovered on node "+survivor.ID)
		}
		out, _ := a.TryCLI("", "status", "-o", "json")
		harness.Says(t, out, "split_brain")
		setup.Must(t, os.Remove(own))
		setup.Must(t, os.Link(secret, own))
		for _, n := range []*harness.Node{a, b} {
			harness.Await(t, harness.Patience, func() bool { _, err := os.Stat(n.Path("removed", "raft")); return err == nil }, func() string { return n.Tail(20) })
		}
		c.WaitWhole()
		expectRetained(t, a)

		t.Log("a member needs no secret")
		b.Kill()
		b.Launch(harness.SameCommand(secret+".missing", c.Nodes)...)
		b.WaitReady(harness.Patience)
	})
}

func TestBootstrapGuardsAndRemoval(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		// The cluster is made by init and join, and adopts the secret afterwards.
		c := harness.NewCluster(t, harness.Options{Nodes: 2})
		a, b := c.Nodes[0], c.Nodes[1]
		run := harness.SameCommand(c.NewSecret("secret"), c.Nodes)
		a.Stop()
		a.Launch(run...)
		c.WaitWhole()
		a.Connect(harness.Clean("pub")).Pub("kept", 1, true, "value")

		n := c.Add()
		n.Launch(harness.SameCommand(c.NewSecret("wrong"), []*harness.Node{a})...)
		awaitReason(n, "the bootstrap secrets differ")
		n.Stop()
		if done, refused := joins(a, n.ID); len(done)+len(refused) > 0 {
			t.Errorf("a wrong secret has reached the audit log: %q %q", done, refused)
		}

		t.Log("a second node has the name of a running one")
		name := n.ID
		n.Rename(b.ID)
		n.Launch(run...)
		awaitReason(n, "is already named "+b.ID)
		n.Stop()
		if done, refused := joins(a, b.ID); len(done) != 1 || !strings.Contains(fmt.Sprint(refused), "already named") {
			t.Errorf("the audit log has %q, and the refusals %q", done, refused)
		}
		n.Rename(name)
		n.Launch(run...)
		c.WaitWhole()

		t.Log("a removed node starts with its old volume")
		n.CLI("leave")
		n.AwaitExit(harness.Patience)
		var certs []struct {
			Subject, Kind string
			Revoked       bool
		}
		setup.Must(t, json.Unmarshal([]byte(c.Leader().CLI("cert", "list", "-o", "json")), &certs))
		for _, cert := range certs {
			if cert.Subject == n.ID && cert.Kind == "node" && !cert.Revoked {
				t.Errorf("a mesh certificate of the removed node is still valid: %+v", certs)
			}
		}
		n.Launch(harness.SameCommand(c.NewSecret("outdated"), []*harness.Node{a})...)
		harness.AwaitLog(t, n, "cannot rejoin automatically")
		n.Forget()
		n.Launch(run...)
		c.WaitWhole()
		expectRetained(t, n)
		if _, err := os.Stat(n.Path("removed", "raft")); err != nil {
			t.Errorf("its old data was not kept: %v", err)
		}

		t.Log("a compromised node has the secret")
		n.LoseVolume()
		c.Leader().CLI("leave", n.ID, "--compromised")
		n.Launch(run...)
		awaitReason(n, "this bootstrap secret was revoked")
		c.NewSecret("secret")
		n.WaitReady(harness.Patience)
	})
}

func TestBootstrapFromBackup(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		old, v := harness.NewCluster(t, harness.Options{Nodes: 1}), harness.NewVault(t)
		old.Nodes[0].Connect(harness.Clean("pub")).Pub("kept", 1, true, "value")
		backup, _ := v.Take(old.Nodes[0], "backup")
		old.Nodes[0].Kill()

		// Node b has the backup. Node a cannot create a key file, so it agrees to the cluster but fails to join.
		c := unstarted(t, 2)
		a, b := c.Nodes[0], c.Nodes[1]
		secret := c.NewSecret("secret")
		setup.Must(t, os.MkdirAll(a.Path("tls", "node.key"), 0o700))
		a.Launch(harness.SameCommand(secret, c.Nodes)...)
		b.Launch(harness.SameCommand(secret, c.Nodes, "--bootstrap.restore-file", backup, "--bootstrap.restore-key-file", v.Key)...)
		awaitReason(b, "accepts clients once 2 of its initial nodes")
		later := c.Add()
		later.Launch(harness.SameCommand(secret, c.Nodes[:2])...)
		awaitReason(later, "only after a majority of its initial nodes")
		setup.Must(t, os.Remove(a.Path("tls", "node.key")))
		c.WaitWhole()
		c.Trust()
		expectRetained(t, a)
	})
}

func TestJoinBeforeTheOthersAndInitBesideThem(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := unstarted(t, 3)
		a, b, other := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		token := filepath.Join(c.Dir, "token")
		_, err := harness.Command(t, "", append([]string{"init", "--token-out", token}, a.AllFlags(nil)...)...)
		setup.Must(t, err)
		join := []string{"join", a.Advertise, "--token-file", token, "--run"}
		b.Launch(join...)
		awaitReason(b, "cannot reach the cluster at "+a.Advertise)
		a.Start()
		c.WaitWhole()

		t.Log("a member needs no token, and its flags cause no warning")
		b.Kill()
		setup.Must(t, os.Remove(token))
		b.Launch(append(join, "--log.format", "json")...)
		c.WaitWhole()
		if strings.Contains(b.Log(), "warning:") {
			t.Errorf("it warns:\n%s", b.Log())
		}

		t.Log("init beside living peers")
		for _, peer := range [][]string{{"--mesh.peers", b.ID + "=" + b.Advertise}, {"--bootstrap.peers", a.Advertise}} {
			_, err := harness.Command(t, "", append([]string{"init"}, other.AllFlags(peer)...)...)
			if err == nil || !strings.Contains(err.Error(), "a cluster is already running") {
				t.Errorf("init %v: %v", peer, err)
			}
		}
	})
}

func TestMadeUpTokensDoNotFloodTheAuditLog(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const attempts = 30
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		n := c.Add()
		madeUp := c.Token[:strings.LastIndex(c.Token, ".")+1] + strings.Repeat("A", 43)
		for range attempts {
			if err := c.Join(n, madeUp); err == nil || !strings.Contains(err.Error(), "the join token is not known") {
				t.Fatalf("join: %v", err)
			}
		}
		if _, refused := joins(c.Nodes[0], n.ID); len(refused) == 0 || len(refused) >= attempts {
			t.Errorf("the audit log has %d of %d attempts", len(refused), attempts)
		}
		setup.Must(t, c.Join(n, c.Token))
	})
}

// Somebody deletes a voter's files but not store.id, which names it in Raft.
func TestPartlyEmptiedVoterCannotJoinAsItself(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		n := c.Followers()[0]
		n.Kill()
		setup.Must(t, os.Remove(n.Path("node.json")))
		if err := c.Join(n, c.Token); err == nil || !strings.Contains(err.Error(), "but no node.json") {
			t.Errorf("join with the log in place: %v", err)
		}
		// If the directory looks like that of an interrupted join, the store ID is reused. The leader refuses it.
		setup.Must(t, os.WriteFile(n.Path("creating"), nil, 0o600))
		if err := c.Join(n, c.Token); err == nil || !strings.Contains(err.Error(), "only partly emptied") {
			t.Errorf("join with the voter's store ID: %v", err)
		}
	})
}
