//go:build linux

package cluster

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestJoinRules has nodes try to get in that must not.
func TestJoinRules(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		members := func() int {
			s, err := c.Nodes[0].Status()
			setup.Must(t, err)
			return len(s.Members)
		}
		refused := func(t *testing.T, err error, want string) {
			t.Helper()
			if err == nil {
				t.Fatal("the node got in")
			}
			if !regexp.MustCompile("(?i)" + want).MatchString(err.Error()) {
				t.Errorf("the refusal says %q, which does not match %q", err, want)
			}
			if n := members(); n != 3 {
				t.Errorf("the cluster has %d members", n)
			}
			t.Logf("refused: %v", err)
		}
		inprocess.Run(t, "without a token", func(t *testing.T) {
			c.In(t)
			n := c.Outsider("without")
			_, err := harness.Command(t, "", append([]string{"join", c.Nodes[0].Advertise}, n.AllFlags(nil)...)...)
			refused(t, err, "token")
		})
		inprocess.Run(t, "with a made-up secret", func(t *testing.T) {
			c.In(t)
			parts := strings.Split(c.Token, ".")
			parts[2] = strings.Repeat("A", len(parts[2]))
			refused(t, c.Join(c.Outsider("made-up"), strings.Join(parts, ".")), "token")
		})
		inprocess.Run(t, "with a token of another cluster", func(t *testing.T) {
			c.In(t)
			other := harness.NewCluster(t, harness.Options{Nodes: 1})
			refused(t, c.Join(c.Outsider("other-token"), other.Token), "token|authority|cluster")
		})
		inprocess.Run(t, "with a token that another key has used", func(t *testing.T) {
			c.In(t)
			token := strings.TrimSpace(c.Nodes[1].CLI("token", "create", "--uses", "1", "--quiet"))
			fourth := c.Add()
			setup.Must(t, c.Join(fourth, token))
			for verb, n := range map[string]*harness.Node{"join": fourth, "init": c.Nodes[0]} {
				args := append([]string{verb}, n.AllFlags(nil)...)
				if verb == "join" {
					args = append(args, c.Nodes[0].Advertise, "--token", token)
				}
				if out, err := harness.CommandBoth(t, args...); err != nil || strings.Contains(out, "warning:") {
					t.Errorf("%s runs again: %v\n%s", verb, err, out)
				}
			}
			err := c.Join(c.Outsider("second"), token)
			if err == nil {
				t.Fatal("a second node got in")
			}
			t.Logf("refused: %v", err)
			fourth.Start()
			fourth.WaitReady(harness.Patience)
			fourth.CLI("leave")
			fourth.AwaitExit(harness.Patience)
			harness.Await(t, harness.Patience, func() bool { return members() == 3 }, func() string { return "the fourth node is still a member" })
		})
		inprocess.Run(t, "with a revoked token", func(t *testing.T) {
			c.In(t)
			token := strings.TrimSpace(c.Nodes[1].CLI("token", "create", "--quiet"))
			out := c.Nodes[1].CLI("token", "list", "-o", "json")
			id := regexp.MustCompile(`"id":\s*"([^"]+)"`).FindAllStringSubmatch(out, -1)
			for _, m := range id {
				c.Nodes[1].CLI("token", "revoke", m[1])
			}
			refused(t, c.Join(c.Outsider("revoked"), token), "token")
		})
		inprocess.Run(t, "with a certificate of another CA", func(t *testing.T) {
			c.In(t)
			other := harness.NewCluster(t, harness.Options{Nodes: 1})
			impostor(t, c, other)
			if n := members(); n != 3 {
				t.Errorf("the cluster has %d members", n)
			}
		})
	})
}

// impostor gives a node's place to a process whose certificate is of another CA:
// it runs n3's data with the other cluster's identity.
func impostor(t *testing.T, c *harness.Cluster, other *harness.Cluster) {
	t.Helper()
	n := c.Nodes[2]
	n.Stop()
	own, foreign := n.Path("tls"), other.Nodes[0].Path("tls")
	kept := n.Path("tls.real")
	setup.Must(t, os.Rename(own, kept))
	setup.Must(t, os.CopyFS(own, os.DirFS(foreign)))
	// Copied files lose their mode, and a key that others can read is refused.
	setup.Must(t, filepath.WalkDir(own, func(path string, d os.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			err = os.Chmod(path, 0o600)
		}
		return err
	}))
	n.Start()
	select {
	case <-n.Process().Exited():
		t.Logf("the process gave up: %s", n.Tail(1))
	case <-time.After(4 * time.Second): // long enough for many dials
		if code, _ := n.Ready(); code == 200 {
			t.Error("a node with a certificate of another CA is ready")
		}
		s, err := c.Nodes[0].Status()
		setup.Must(t, err)
		for _, m := range s.Members {
			if m.Node == n.ID && m.Up {
				t.Error("the cluster believes that a node with a certificate of another CA is up")
			}
		}
		n.Kill()
	}
	n.Forget()
	setup.Must(t, os.RemoveAll(own))
	setup.Must(t, os.Rename(kept, own))
	n.Restart()
	c.WaitWhole()
}

// TestLeave takes a node out: it ends by itself, the others go on, and it cannot
// come back without a new token.
func TestLeave(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		for _, leads := range []bool{false, true} {
			name := "follower"
			if leads {
				name = "leader"
			}
			inprocess.Run(t, name, func(t *testing.T) {
				c := harness.NewCluster(t, harness.Options{})
				n := c.Followers()[0]
				if leads {
					n = c.Leader()
				}
				client := n.Connect(harness.Persistent("stays", 3600))
				start := time.Now()
				n.CLI("leave")
				n.AwaitExit(harness.Patience)
				t.Logf("left in %v", time.Since(start).Round(time.Millisecond))
				if _, err := client.AwaitClose(time.Second); err != nil {
					t.Error(err)
				}
				leader := c.Leader()
				s, err := leader.Status()
				if err != nil || len(s.Members) != 2 {
					t.Errorf("status after the leave: %+v %v", s, err)
				}
				for _, left := range c.Running() {
					left.WaitReady(harness.Patience)
					p := left.Connect(harness.Clean("pub-" + left.ID))
					p.Pub("after/leave", 1, true, left.ID)
					p.Disconnect(0)
				}
				if again := leader.Connect(harness.Persistent("stays", 3600)); !again.Present {
					t.Error("a session of the node that left is gone")
				}
				n.Start()
				select {
				case <-n.Process().Exited():
				case <-time.After(3 * time.Second):
					if code, _ := n.Ready(); code == 200 {
						t.Error("a node that left is ready again")
					}
				}
				if s, err := leader.Status(); err != nil || len(s.Members) != 2 {
					t.Errorf("status after the node that left was started: %+v %v", s, err)
				}
			})
		}
	})
}
