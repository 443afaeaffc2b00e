//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// upgradeHistory keeps the cluster under load. Nothing is lost, and history, replay, devices and receipts wait for the last node.
func upgradeHistory(t *testing.T, rolling *rollingUpgrade) {
	u := &loadedUpgrade{rollingUpgrade: rolling, run: rolling.Record(t)}
	u.startLoad()
	first := u.awaitReplaced(0)

	// These two stay connected while the cluster reaches the new feature level.
	stayed := map[string]*harness.Client{}
	for _, o := range []rawmqtt.Connect{harness.Persistent("valve", 3600), harness.Clean("panel")} {
		o.KeepAlive = 0
		stayed[o.ClientID] = first.Connect(o)
		stayed[o.ClientID].Sub(rawmqtt.Sub("cmd/#", 1))
	}
	first.AllowReplay()
	u.checkRefusals(first)
	u.checkRefusals(u.awaitReplaced(1))
	last := u.awaitReplaced(2)

	u.checkDevices("valve", "panel", "keep-0", "pub-1")
	u.run.RecordHistory(first, "plant", "64KiB", "plant/#")
	u.subscribe("reader", last, 3600, transcript.ReplayFilter("earliest", "plant/#"))
	u.run.AwaitTrim(first, "plant")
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

// checkRefusals runs on an upgraded node while another one is not.
func (u *loadedUpgrade) checkRefusals(n *harness.Node) {
	u.T.Helper()
	for _, args := range [][]string{
		{"history", "set", "plant", "plant/#"}, {"history", "read", "plant/#"}, {"device", "list"}, {"device", "show", "valve"}, {"receipt", "valve"},
	} {
		n.RefusesCLI(args, "upgrade", "every node")
	}
	reader := n.Connect(harness.Persistent("early-reader", 3600))
	defer reader.Disconnect(0)
	ack, err := reader.Subscribe(1, rawmqtt.Sub(transcript.ReplayFilter("earliest", "plant/#"), 1))
	if err != nil || ack.Reasons[0] < 0x80 {
		u.T.Errorf("a subscription to $history before the last node is upgraded: %v, %v", ack, err)
	}
	harness.Says(u.T, n.CLI("problems"), "early-reader", "upgrade")
	// The dashboard lists clients by their sessions until there are device records.
	for _, path := range []string{"devices?sessions=true&q=valve", "devices/valve/summary"} {
		harness.Says(u.T, u.readAPI(n, path), `"client":"valve","state":"online"`, `"no_record":true`, `"no_records":true`)
	}
}

// readAPI returns the body of a response from a node's admin socket.
func (u *loadedUpgrade) readAPI(n *harness.Node, path string) string {
	u.T.Helper()
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", n.Path("admin.sock"))
	}
	client := &http.Client{Timeout: harness.Patience, Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}
	response, err := client.Get("http://node/v1/" + path)
	setup.Must(u.T, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	setup.Must(u.T, err)
	return string(body)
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
