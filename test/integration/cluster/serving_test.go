//go:build linux

package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// roles are those of all members, by the word of the leader.
func roles(c *harness.Cluster) string {
	c.T.Helper()
	s, err := c.Leader().Status()
	if err != nil {
		return err.Error()
	}
	var out []string
	for _, m := range s.Members {
		role := m.Role
		if role == "leader" {
			role = "voter" // who leads is left to them
		}
		out = append(out, m.Node+" "+role)
	}
	return strings.Join(out, ", ")
}

func awaitRoles(c *harness.Cluster, want string) {
	c.T.Helper()
	harness.Await(c.T, harness.Patience, func() bool { return roles(c) == want }, func() string {
		return fmt.Sprintf("the roles are %s, not %s", roles(c), want)
	})
}

// TestServingNodes has three of five nodes vote and all clients on the other two, of
// which one is never to vote: what these acknowledge is not lost, a voter that dies for
// good and is removed leaves its vote to the one that may have it, and that vote counts.
func TestServingNodes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		first := c.Nodes[0]
		for _, bad := range []string{"4", "2", "7", "all"} {
			first.RefusesCLI([]string{"setting", "set", "cluster.voters", bad}, "must be 3 or 5")
		}
		first.CLI("setting", "set", "cluster.voters", "3")
		may := c.Grow(1)[0]
		may.WaitReady(harness.Patience)
		never := c.Add()
		join := append([]string{"join", first.Advertise, "--token", first.Token(1), "--serving-only"}, never.AllFlags(nil)...)
		_, err := harness.Command(t, "", join...)
		setup.Must(t, err)
		never.Start()
		never.WaitReady(harness.Patience)
		awaitRoles(c, "n1 voter, n2 voter, n3 voter, n4 serving, n5 serving")

		run := c.Record(t)
		var subs []*transcript.Subscriber
		for _, n := range []*harness.Node{may, never} {
			subs = append(subs, run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(n), Name: "serving-sub-" + n.ID, Expiry: 3600,
				Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("serving/#", 1)}}))
		}
		pub := run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(never), Name: "serving-pub", Expiry: 3600, QoS: 1,
			Topics: []string{"serving/a"}, Rate: 200, Window: 50, Size: 64})
		more := func() { t.Helper(); harness.AwaitAcked(t, pub, pub.Acked()+200, harness.Patience) }
		more()

		voters := []*harness.Node{}
		for _, n := range c.Followers() {
			if n != may && n != never {
				voters = append(voters, n)
			}
		}
		dead := voters[0]
		run.KillNode(dead)
		more()
		if got, want := roles(c), dead.ID+" voter"; !strings.Contains(got, want) {
			t.Errorf("a voter that is only down has lost its vote: %s", got)
		}
		harness.Await(t, harness.Patience, func() bool { _, err := may.TryCLI("", "leave", dead.ID); return err == nil },
			func() string { return "the dead voter is not removed" })
		want := []string{}
		for _, n := range c.Nodes {
			switch n {
			case dead:
			case never:
				want = append(want, n.ID+" serving")
			default:
				want = append(want, n.ID+" voter")
			}
		}
		awaitRoles(c, strings.Join(want, ", "))
		more()

		// Without the vote that moved, one of two voters would be left now.
		run.KillNode(voters[1])
		more()
		// And a node that serves may die as any other.
		run.KillNode(never)
		more()
		if err := pub.Stop(inprocess.Context(t)); err != nil {
			t.Error(err)
		}
		run.Finish(subs...)
		run.Judge(judge.Options{MinAcked: 1000, MinOwed: 1000})
	})
}

// TestServingOnlyTakesNoVotersPlace: who never votes cannot replace who may, and is
// replaced itself by another one of its kind.
func TestServingOnlyTakesNoVotersPlace(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		stays, dead := c.Leader(), c.Followers()[0]
		fresh, token := c.Add(), stays.Token(5)
		join := func(extra ...string) error {
			args := append([]string{"join", stays.Advertise, "--token", token, "--serving-only"}, fresh.AllFlags(nil)...)
			_, err := harness.Command(t, "", append(args, extra...)...)
			return err
		}
		dead.Kill()
		var err error
		harness.Await(t, harness.Patience, func() bool {
			err = join("--replace", dead.ID)
			return err != nil && strings.Contains(err.Error(), "cannot be replaced by a non-voting node")
		}, func() string { return fmt.Sprintf("a node that serves only replaces a voter: %v", err) })
		dead.Restart()
		c.WaitWhole()
		setup.Must(t, join())
		fresh.Start()
		fresh.WaitReady(harness.Patience)
		awaitRoles(c, "n1 voter, n2 voter, n3 voter, n4 serving")
		gone := fresh
		fresh.Kill()
		fresh = c.Add()
		harness.Await(t, harness.Patience, func() bool { err = join("--replace", gone.ID); return err == nil },
			func() string { return fmt.Sprintf("one that serves only is not replaced: %v", err) })
		fresh.Start()
		fresh.WaitReady(harness.Patience)
		awaitRoles(c, "n1 voter, n2 voter, n3 voter, n5 serving")
	})
}
