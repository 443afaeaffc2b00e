//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// unstarted returns a cluster whose nodes have neither data nor a process.
func unstarted(t *testing.T, nodes int) *Cluster {
	t.Helper()
	c := emptyCluster(t, Options{})
	for range nodes {
		c.add()
	}
	return c
}

// launch starts a command with the node's configuration as flags, and returns at once.
func (n *Node) launch(args ...string) {
	n.t.Helper()
	setup.Must(n.t, n.StartWith(slices.Concat(args, n.flags(nil))...))
}

// awaitReason waits until the node is unready for this reason, and checks that it is live.
func (n *Node) awaitReason(reason string) {
	n.t.Helper()
	var code int
	var body string
	await(n.t, patience, func() bool {
		code, body = n.Ready()
		return code == http.StatusServiceUnavailable && strings.Contains(body, reason) && n.get("/livez") == http.StatusOK
	}, func() string { return fmt.Sprintf("%s: /readyz says %d %s, want %q", n.ID, code, body, reason) })
}

func (n *Node) loseVolume() {
	n.t.Helper()
	n.Kill()
	setup.Must(n.t, os.RemoveAll(n.Dir))
}

func (n *Node) clusterID() string {
	n.t.Helper()
	s, err := n.Status()
	setup.Must(n.t, err)
	return s.ClusterID
}

// joins returns the audit records of a node's joins: the details of those that succeeded, and the
// reasons of those that were refused.
func (n *Node) joins(of string) (done, refused []string) {
	n.t.Helper()
	var records []struct{ Subject, Detail, Refused string }
	setup.Must(n.t, json.Unmarshal([]byte(n.CLI("audit", "list", "--operation", "join", "-o", "json")), &records))
	for _, r := range records {
		if r.Subject == of && r.Refused == "" {
			done = append(done, r.Detail)
		} else if r.Subject == of {
			refused = append(refused, r.Refused)
		}
	}
	return done, refused
}

// newSecret writes a new secret to a file of the cluster, replacing the old one.
func (c *Cluster) newSecret(name string) string {
	c.t.Helper()
	path := filepath.Join(c.dir, name)
	_, err := command(c.t, "", "secret", "--out", path+".new")
	setup.Must(c.t, err)
	setup.Must(c.t, os.Rename(path+".new", path))
	return path
}

// sameCommand is the command line that starts every node.
func sameCommand(secret string, initial []*Node, more ...string) []string {
	var peers []string
	for _, n := range initial {
		peers = append(peers, n.Advertise)
	}
	return append([]string{"run", "--bootstrap.secret-file", secret, "--bootstrap.peers", strings.Join(peers, ",")}, more...)
}

func expectRetained(t *testing.T, n *Node) {
	t.Helper()
	sub := n.Connect(clean("sub"))
	sub.Sub(rawmqtt.Subscription{Filter: "kept"})
	if got := sub.Messages(1, patience); string(got[0].Payload) != "value" {
		t.Errorf("node %s has %q", n.ID, got[0].Payload)
	}
	sub.Close()
}

func TestBootstrapAndLostVolumes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := unstarted(t, 3)
		secret := c.newSecret("secret")
		run, order := sameCommand(secret, c.Nodes), rand.Perm(3)
		t.Logf("start order %v", order)
		for _, i := range order[:2] {
			c.Nodes[i].launch(run...)
			c.Nodes[i].awaitReason("waiting for " + c.Nodes[order[2]].Advertise)
		}
		c.Nodes[order[2]].launch(run...)
		c.WaitWhole()
		c.prepare()
		a, b, survivor := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		id := a.clusterID()
		a.Connect(clean("pub")).Pub("kept", 1, true, "value")

		t.Log("the node that created the cluster loses its volume")
		a.loseVolume()
		a.launch(run...)
		c.WaitWhole()
		if got := a.clusterID(); got != id {
			t.Fatalf("it is in cluster %s, not %s", got, id)
		}
		expectRetained(t, a)
		if done, refused := a.joins(a.ID); !strings.Contains(fmt.Sprint(done), "replacing its lost data directory") || strings.Contains(fmt.Sprint(refused), "already named") {
			t.Errorf("the audit log has %q, and the refusals %q", done, refused)
		}

		t.Log("two volumes are lost")
		for _, n := range []*Node{a, b} {
			n.Kill()
			setup.Must(t, os.Rename(n.Dir, n.Dir+".old"))
		}
		for _, n := range []*Node{a, b} {
			n.launch(run...)
			n.awaitReason("has the data of cluster " + id + ", which has no leader")
		}
		survivor.Kill()
		survivor.CLI("recover", "--yes")
		survivor.launch(run...)
		c.WaitWhole()
		expectRetained(t, b)

		t.Log("the lost volumes return, and are a quorum of the old cluster")
		for _, n := range []*Node{a, b} {
			n.loseVolume()
			setup.Must(t, os.Rename(n.Dir+".old", n.Dir))
		}
		own := c.newSecret("old secret")
		for _, n := range []*Node{a, b} {
			n.launch(sameCommand(own, c.Nodes)...)
		}
		for _, n := range []*Node{a, b} {
			await(t, patience, func() bool { s, err := n.Status(); return err == nil && s.Leader != "" }, func() string { return n.tail(20) })
		}
		for _, n := range []*Node{a, b} {
			if code, _ := n.Ready(); code == http.StatusOK {
				t.Errorf("node %s is ready although the recovered node was running when it started", n.ID)
			}
			n.awaitReason("the cluster was recovered on node " + survivor.ID)
		}
		if _, ack, err := a.TryConnect(clean("split")); err == nil && ack.Reason == 0 {
			t.Error("a node that was left out accepts a client")
		}

		t.Log("they restart while the recovered node is down, and serve until it returns")
		for _, n := range []*Node{survivor, a, b} {
			n.Kill()
		}
		for _, n := range []*Node{a, b} {
			n.launch(sameCommand(own, c.Nodes)...)
		}
		for _, n := range []*Node{a, b} {
			n.WaitReady(patience)
		}
		// The recovered cluster lost its quorum with the two new volumes.
		survivor.CLI("recover", "--yes", "--force")
		survivor.launch(run...)
		for _, n := range []*Node{a, b} {
			n.awaitReason("the cluster was recovered on node " + survivor.ID)
		}
		out, _ := a.TryCLI("", "status", "-o", "json")
		says(t, out, "split_brain")
		setup.Must(t, os.Remove(own))
		setup.Must(t, os.Link(secret, own))
		for _, n := range []*Node{a, b} {
			await(t, patience, func() bool { _, err := os.Stat(n.path("removed", "raft")); return err == nil }, func() string { return n.tail(20) })
		}
		c.WaitWhole()
		expectRetained(t, a)

		t.Log("a member needs no secret")
		b.Kill()
		b.launch(sameCommand(secret+".missing", c.Nodes)...)
		b.WaitReady(patience)
	})
}

func TestBootstrapGuardsAndRemoval(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		// The cluster is made by init and join, and adopts the secret afterwards.
		c := NewCluster(t, Options{Nodes: 2})
		a, b := c.Nodes[0], c.Nodes[1]
		run := sameCommand(c.newSecret("secret"), c.Nodes)
		a.Stop()
		a.launch(run...)
		c.WaitWhole()
		a.Connect(clean("pub")).Pub("kept", 1, true, "value")

		n := c.add()
		n.launch(sameCommand(c.newSecret("wrong"), []*Node{a})...)
		n.awaitReason("the bootstrap secrets differ")
		n.Stop()
		if done, refused := a.joins(n.ID); len(done)+len(refused) > 0 {
			t.Errorf("a wrong secret has reached the audit log: %q %q", done, refused)
		}

		t.Log("a second node has the name of a running one")
		name := n.ID
		n.rename(b.ID)
		n.launch(run...)
		n.awaitReason("is already named " + b.ID)
		n.Stop()
		if done, refused := a.joins(b.ID); len(done) != 1 || !strings.Contains(fmt.Sprint(refused), "already named") {
			t.Errorf("the audit log has %q, and the refusals %q", done, refused)
		}
		n.rename(name)
		n.launch(run...)
		c.WaitWhole()

		t.Log("a removed node starts with its old volume")
		n.CLI("leave")
		n.AwaitExit(patience)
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
		n.launch(sameCommand(c.newSecret("outdated"), []*Node{a})...)
		awaitLog(t, n, "cannot rejoin automatically")
		n.forget()
		n.launch(run...)
		c.WaitWhole()
		expectRetained(t, n)
		if _, err := os.Stat(n.path("removed", "raft")); err != nil {
			t.Errorf("its old data was not kept: %v", err)
		}

		t.Log("a compromised node has the secret")
		n.loseVolume()
		c.Leader().CLI("leave", n.ID, "--compromised")
		n.launch(run...)
		n.awaitReason("this bootstrap secret was revoked")
		c.newSecret("secret")
		n.WaitReady(patience)
	})
}

func TestBootstrapFromBackup(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		old, v := NewCluster(t, Options{Nodes: 1}), newVault(t)
		old.Nodes[0].Connect(clean("pub")).Pub("kept", 1, true, "value")
		backup, _ := v.take(old.Nodes[0], "backup")
		old.Nodes[0].Kill()

		// Node b has the backup. Node a cannot create a key file, so it agrees to the cluster but fails to join.
		c := unstarted(t, 2)
		a, b := c.Nodes[0], c.Nodes[1]
		secret := c.newSecret("secret")
		setup.Must(t, os.MkdirAll(a.path("tls", "node.key"), 0o700))
		a.launch(sameCommand(secret, c.Nodes)...)
		b.launch(sameCommand(secret, c.Nodes, "--bootstrap.restore-file", backup, "--bootstrap.restore-key-file", v.key)...)
		b.awaitReason("accepts clients once 2 of its initial nodes")
		later := c.add()
		later.launch(sameCommand(secret, c.Nodes[:2])...)
		later.awaitReason("only after a majority of its initial nodes")
		setup.Must(t, os.Remove(a.path("tls", "node.key")))
		c.WaitWhole()
		c.trust()
		expectRetained(t, a)
	})
}

func TestJoinBeforeTheOthersAndInitBesideThem(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := unstarted(t, 3)
		a, b, other := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		token := filepath.Join(c.dir, "token")
		_, err := command(t, "", append([]string{"init", "--token-out", token}, a.flags(nil)...)...)
		setup.Must(t, err)
		join := []string{"join", a.Advertise, "--token-file", token, "--run"}
		b.launch(join...)
		b.awaitReason("cannot reach the cluster at " + a.Advertise)
		a.Start()
		c.WaitWhole()

		t.Log("a member needs no token, and its flags cause no warning")
		b.Kill()
		setup.Must(t, os.Remove(token))
		b.launch(append(join, "--log.format", "json")...)
		c.WaitWhole()
		if strings.Contains(b.Log(), "warning:") {
			t.Errorf("it warns:\n%s", b.Log())
		}

		t.Log("init beside living peers")
		for _, peer := range [][]string{{"--mesh.peers", b.ID + "=" + b.Advertise}, {"--bootstrap.peers", a.Advertise}} {
			_, err := command(t, "", append([]string{"init"}, other.flags(peer)...)...)
			if err == nil || !strings.Contains(err.Error(), "a cluster is already running") {
				t.Errorf("init %v: %v", peer, err)
			}
		}
	})
}

func TestMadeUpTokensDoNotFloodTheAuditLog(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const attempts = 30
		c := NewCluster(t, Options{Nodes: 1})
		n := c.add()
		madeUp := c.Token[:strings.LastIndex(c.Token, ".")+1] + strings.Repeat("A", 43)
		for range attempts {
			if err := c.Join(n, madeUp); err == nil || !strings.Contains(err.Error(), "the join token is not known") {
				t.Fatalf("join: %v", err)
			}
		}
		if _, refused := c.Nodes[0].joins(n.ID); len(refused) == 0 || len(refused) >= attempts {
			t.Errorf("the audit log has %d of %d attempts", len(refused), attempts)
		}
		setup.Must(t, c.Join(n, c.Token))
	})
}

// Somebody deletes a voter's files but not store.id, which names it in Raft.
func TestPartlyEmptiedVoterCannotJoinAsItself(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{})
		n := c.Followers()[0]
		n.Kill()
		setup.Must(t, os.Remove(n.path("node.json")))
		if err := c.Join(n, c.Token); err == nil || !strings.Contains(err.Error(), "but no node.json") {
			t.Errorf("join with the log in place: %v", err)
		}
		// If the directory looks like that of an interrupted join, the store ID is reused. The leader refuses it.
		setup.Must(t, os.WriteFile(n.path("creating"), nil, 0o600))
		if err := c.Join(n, c.Token); err == nil || !strings.Contains(err.Error(), "only partly emptied") {
			t.Errorf("join with the voter's store ID: %v", err)
		}
	})
}
