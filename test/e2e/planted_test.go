//go:build linux

package e2e

import (
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// TestPlantedFaults shows that the checker finds what it is there for: programs
// with a fault, built with a tag that no release has, lose a node under load,
// and the checker must complain.
func TestPlantedFaults(t *testing.T) {
	// The pause before the leader's death must not cause a violation by itself.
	t.Run("none", func(t *testing.T) {
		if report := runWithKill(t, "", 1, killLeaderWithUnreplicatedEntries, judge.Options{}); !report.OK() {
			t.Error(report)
		}
	})
	for _, tt := range []struct {
		tag string
		qos byte
		// rules are those that it breaks; which of them a lost message breaks is a
		// hint only.
		rules []string
		// settled is for repetitions of what the client acknowledged long before.
		settled time.Duration
		kill    func(run *harness.Run, leader *harness.Node, followers []*harness.Node)
	}{
		{"plant_ack_before_commit", 1, []string{judge.RuleDurable, judge.RuleFailover, judge.RuleSubscribe}, 0, killLeaderWithUnreplicatedEntries},
		{"plant_forget_cursor", 1, []string{judge.RuleRepeat}, 2 * time.Second, killFirstFollower},
		{"plant_forget_cursor", 2, []string{judge.RuleOnce, judge.RuleRepeat}, 0, killFirstFollower},
	} {
		t.Run(tt.tag+"/QoS"+string('0'+rune(tt.qos)), func(t *testing.T) {
			faulty := harness.Variant(t, tt.tag, func() []string { return []string{"-tags", tt.tag} })
			report := runWithKill(t, faulty, tt.qos, tt.kill, judge.Options{Settled: tt.settled})
			for _, v := range report.Violations {
				if slices.Contains(tt.rules, v.Rule) {
					t.Logf("found %d violations, the first: %s: %s", len(report.Violations), v.Rule, v.Text)
					return
				}
			}
			t.Errorf("the checker did not find %s: %s", tt.tag, report)
		})
	}
}

func killFirstFollower(run *harness.Run, _ *harness.Node, followers []*harness.Node) {
	run.KillNode(followers[0])
}

// killLeaderWithUnreplicatedEntries pauses the followers shortly before it kills the leader, so that the
// newest messages die with the leader. Otherwise replication is often complete at the moment of the kill.
func killLeaderWithUnreplicatedEntries(run *harness.Run, leader *harness.Node, followers []*harness.Node) {
	for _, n := range followers {
		n.Pause()
	}
	time.Sleep(300 * time.Millisecond)
	run.KillNode(leader)
	for _, n := range followers {
		n.Resume()
	}
}

// runWithKill publishes on the leader to a persistent session on the first follower,
// calls kill halfway through and returns what the checker says. An empty program is the real one.
func runWithKill(t *testing.T, program string, qos byte, kill func(*harness.Run, *harness.Node, []*harness.Node), o judge.Options) *judge.Report {
	t.Helper()
	c := harness.NewCluster(t, harness.Options{Program: program})
	leader, followers := c.Leader(), c.Followers()
	run := c.Record(t)
	sub := run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(followers[0]), Name: "sub", Expiry: 3600,
		Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("load", qos)}})
	const count = 15_000
	pub := run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(leader), Name: "pub", Expiry: 3600, QoS: qos,
		Topics: []string{"load"}, Rate: 3000, Window: 500, Size: 128, Count: count})
	harness.AwaitAcked(t, pub, count/2, harness.Patience)
	kill(run, leader, followers)
	run.Wait(pub, harness.Patience)
	run.Finish(sub)
	return judge.Check(run.Events(), o)
}
