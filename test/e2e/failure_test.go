//go:build linux

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// workingAgain is how long after its reconnect a client may wait until it works.
const workingAgain = 3 * time.Second

// TestKillNode kills a node under 1,000 messages a second: the leader, the publisher's, the persistent subscriber's.
func TestKillNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{})
		for _, qos := range []byte{1, 2} {
			for i, victim := range []string{"leader", "publisher's", "subscriber's"} {
				inprocess.Run(t, fmt.Sprintf("%s, QoS %d", victim, qos), func(t *testing.T) {
					c.In(t)
					nodes := append([]*Node{c.Leader()}, c.Followers()...)
					killUnderLoad(t, c, nodes[i], nodes[1], nodes[2], qos, scaled(1500))
				})
			}
		}
	})
}

// TestKillProcess does the same with a real SIGKILL, which can also come in the middle of a write.
func TestKillProcess(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{RealDisk: true})
	t.Run("leader, QoS 1", func(t *testing.T) {
		c.In(t)
		killUnderLoad(t, c, c.Leader(), c.Followers()[0], c.Followers()[1], 1, scaled(10_500))
	})
	t.Run("subscriber's, QoS 2", func(t *testing.T) {
		c.In(t)
		followers := c.Followers()
		killUnderLoad(t, c, followers[1], followers[0], followers[1], 2, scaled(4000))
	})
}

// killUnderLoad runs the load, kills the victim in its midst and judges.
func killUnderLoad(t *testing.T, c *Cluster, victim, publisher, subscriber *Node, qos byte, count int) {
	const rate = 1000
	run := c.Record(t)
	sub := run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(subscriber), Name: t.Name() + "-sub", Expiry: 3600,
		Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("load/#", qos)}})
	pub := run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(publisher), Name: t.Name() + "-pub", Expiry: 3600, QoS: qos,
		Topics: []string{"load/a", "load/b", "load/c"}, Rate: rate, Window: 200, Size: 128, Count: count})
	awaitAcked(t, pub, count/3, time.Duration(count/rate)*time.Second+patience)
	t.Logf("kill %s", victim.ID)
	run.KillNode(victim)
	run.Wait(pub, time.Duration(count/rate)*time.Second+patience)
	run.Finish(sub)
	run.Judge(judge.Options{MinAcked: count - count/22, MinOwed: count - count/22})
	kill := run.fault(transcript.Killed)
	for _, who := range []struct {
		name string
		kind transcript.Kind
	}{{t.Name() + "-pub", transcript.PublishAcked}, {t.Name() + "-sub", transcript.Received}} {
		outage, again := run.Gap(who.name, kill, who.kind)
		t.Logf("%s: at most %v without %q around the kill", who.name, outage.Round(time.Millisecond), who.kind)
		checkDuration(t, who.name+" works again after reconnecting", again, workingAgain)
	}
	victim.Restart()
	c.WaitWhole()
}
