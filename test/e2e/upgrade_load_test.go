//go:build linux

package e2e

import (
	"context"
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// upgradeMessages keeps the cluster under load, and loses nothing. Before the last node is upgraded, the first two go back
// to the release and are upgraded again.
func upgradeMessages(t *testing.T, rolling *rollingUpgrade) {
	u, release := &loadedUpgrade{rollingUpgrade: rolling, run: rolling.Record(t)}, rolling.Nodes[0].Program
	u.Nodes[0].AllowReplay()
	u.run.RecordHistory(u.Nodes[0], "plant", "64KiB", "plant/#")
	u.startLoad()
	u.awaitReplaced(0)
	u.awaitReplaced(1)
	for _, program := range []string{release, ""} {
		for _, n := range u.Nodes[:2] {
			u.replace(n, program)
		}
		u.Nodes[0].CLI("verify")
	}

	// These two stay connected while the cluster reaches the new feature level.
	stayed := map[string]*harness.Client{}
	for _, o := range []rawmqtt.Connect{harness.Persistent("valve", 3600), harness.Clean("panel")} {
		o.KeepAlive = 0
		stayed[o.ClientID] = u.Nodes[0].Connect(o)
		stayed[o.ClientID].Sub(rawmqtt.Sub("cmd/#", 1))
	}
	last := u.awaitReplaced(2)

	u.checkDevices("valve", "panel", "keep-0", "pub-1")
	u.subscribe("reader", last, 3600, transcript.ReplayFilter("earliest", "plant/#"))
	u.run.AwaitTrim(u.Nodes[0], "plant")
	u.finish()
	u.checkReceipts(stayed)
}

// loadedUpgrade is a cluster under load that is being upgraded.
type loadedUpgrade struct {
	*rollingUpgrade
	run  *harness.Run
	subs []*transcript.Subscriber
	pubs []*transcript.Publisher
}

func (u *loadedUpgrade) subscribe(name string, n *harness.Node, expiry uint32, filter string) {
	u.subs = append(u.subs, u.run.Subscribe(transcript.SubscriberConfig{Endpoint: u.Endpoint(n), Name: name, Expiry: expiry, Subscriptions: harness.Subscriptions(filter, 2)}))
}

func (u *loadedUpgrade) startLoad() {
	for i, n := range u.Nodes {
		u.subscribe(fmt.Sprint("keep-", i), n, 3600, fmt.Sprintf("plant/%d/#", i))
	}
	for i := range u.Nodes {
		u.pubs = append(u.pubs, u.run.Publish(transcript.PublisherConfig{
			Endpoint: u.Endpoint(u.Nodes[(i+1)%len(u.Nodes)]), Name: fmt.Sprint("pub-", i), Expiry: 3600,
			QoS: byte(1 + i%2), Topics: []string{fmt.Sprintf("plant/%d/value", i)}, Rate: 100, Size: 64,
		}))
	}
	u.more()
}

// more waits until every publisher has made progress.
func (u *loadedUpgrade) more() {
	u.T.Helper()
	for _, p := range u.pubs {
		harness.AwaitAcked(u.T, p, p.Acked()+20, harness.Patience)
	}
}

// awaitReplaced waits until a node is upgraded. The publishers must make progress without it, and afterwards.
func (u *loadedUpgrade) awaitReplaced(node int) *harness.Node {
	u.T.Helper()
	n := u.await(aboutToStop, node)
	u.run.Drain(n.TLS)
	u.await(nodeStopped, node)
	u.more()
	u.run.Restart(n.TLS)
	u.await(nodeUpgraded, node)
	u.more()
	return n
}

// replace restarts a node with another program. The publishers must make progress without it, and afterwards.
func (u *loadedUpgrade) replace(n *harness.Node, program string) {
	u.T.Helper()
	u.run.Drain(n.TLS)
	n.Stop()
	u.more()
	u.run.Restart(n.TLS)
	n.Program = program
	n.Restart()
	u.WaitWhole()
	u.more()
}

// checkDevices requires every node to list these clients as online.
func (u *loadedUpgrade) checkDevices(clients ...string) {
	u.T.Helper()
	for _, n := range u.Nodes {
		var text string
		harness.Await(u.T, harness.Patience, func() bool {
			var err error
			if text, err = n.TryCLI("", "device", "list", "-o", "json"); err != nil {
				text = err.Error()
				return false
			}
			var devices []struct{ Client, State, User string }
			u.run.Decode(text, &devices)
			online := map[string]bool{}
			for _, d := range devices {
				online[d.Client] = d.State == "online" && d.User == harness.User
			}
			for _, client := range clients {
				if !online[client] {
					return false
				}
			}
			return true
		}, func() string { return fmt.Sprintf("%s does not list %v as online: %s", n.ID, clients, text) })
	}
}

// finish ends the load and has the run judged. No node has failed, so no receipt may be unknown.
func (u *loadedUpgrade) finish() {
	u.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	for _, p := range u.pubs {
		if err := p.Stop(ctx); err != nil {
			u.T.Error(err)
		}
	}
	u.run.Finish(u.subs...)
	for i, n := range u.Nodes {
		u.run.InspectHistory(n)
		u.run.InspectReceipts(n, fmt.Sprint("keep-", i), "1h")
		u.run.InspectTimeline(n, "reader")
	}
	u.Nodes[0].AwaitIntactHistory()
	u.run.Judge(judge.Options{MinAcked: 400, MinOwed: 400, MinStored: 100, MinReplayed: 100, MinYes: 20, MinNo: 20, MinTimelines: 3, Faultless: true})
}

// checkReceipts sends a command to clients that connected and subscribed before the upgrade was complete.
func (u *loadedUpgrade) checkReceipts(stayed map[string]*harness.Client) {
	u.T.Helper()
	n := u.Nodes[0]
	n.CLI("history", "set", "commands", "cmd/#", "--receipts")
	n.Connect(harness.Clean("operator")).Pub("cmd/all", 1, false, "open")
	for id, client := range stayed {
		client.Messages(1, harness.Patience)
		var got []harness.ReceiptItem
		harness.Await(u.T, harness.Patience, func() bool {
			got = u.run.Receipts(n, id, "cmd/#", "1h")
			if len(got) != 1 || got[0].Answer == "no" {
				u.T.Fatalf("%s has acknowledged the command, but its receipts are %+v", id, got)
			}
			return got[0].Answer == "yes"
		}, func() string { return fmt.Sprintf("the receipt of %s is %+v", id, got) })
	}
}
