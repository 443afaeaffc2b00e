//go:build linux

package messaging

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// publishReadings publishes count jobs on a topic, and returns them in the form of Client.Wants.
func publishReadings(source *harness.Client, topic string, qos byte, count int) (all []string) {
	for i := range count {
		source.Pub(topic, qos, false, fmt.Sprint(i))
		all = append(all, fmt.Sprint(topic, "=", i))
	}
	return all
}

// awaitProblemText waits until the leader, which does that periodically, has reported a problem.
func awaitProblemText(n *harness.Node, text string) {
	n.T.Helper()
	harness.Await(n.T, harness.Patience, func() bool { return strings.Contains(n.CLI("problems"), text) },
		func() string { return n.CLI("problems") })
}

func TestJobGoesToTheWorkerThatMayReadIt(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		n := c.Nodes[0]
		c.AddUser("w1", "secret-w1")
		c.AddUser("w2", "secret-w2")
		n.CLI("acl", "set", "user:w2", "deny subscribe meters/lab/#")
		join := func(user string, qos byte) *harness.Client {
			o := harness.Persistent(user, 3600)
			o.KeepAlive = 0
			w := harness.Login{Address: n.Plain, User: user, Pass: "secret-" + user}.Must(t, o)
			w.Sub(rawmqtt.Sub("$share/g/meters/#", qos))
			return w
		}
		all, some, source := join("w1", 2), join("w2", 1), harness.ConnectPublisher(t, n.Plain)
		for qos := range byte(2) {
			all.Wants(publishReadings(source, "meters/lab/1", qos, 20)...)
		}

		time.Sleep(time.Second) // The acknowledgements are reported.
		all.Disconnect(0)
		waiting := publishReadings(source, "meters/lab/2", 1, 5)
		some.Wants(publishReadings(source, "meters/hall", 1, 5)...)
		harness.Says(t, n.CLI("share", "show", "g"), "5 waiting", "only some members")

		n.CLI("acl", "set", "user:w1", "deny subscribe meters/lab/#")
		n.AwaitAlarmList("Share group g has set aside 5 messages", true)
		harness.Says(t, n.CLI("share", "show", "g"), "5 set aside", "let no member read it")
		harness.Says(t, n.CLI("share", "refused", "g"), "meters/lab/2", "denied")
		awaitProblemText(n, "no member of a share group may read")

		n.CLI("acl", "set", "user:w2", "allow subscribe meters/#")
		n.CLI("share", "refused", "g", "--retry")
		some.Wants(waiting...)
	})
}

func TestBacklogOutlivesTheLastWorker(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		source := harness.ConnectPublisher(t, n.Plain)
		var jobs []string
		for _, group := range []string{"g", "run-1", "run-2"} {
			w := n.Connect(harness.Clean("worker"))
			w.AutoAck = false
			w.Sub(rawmqtt.Sub("$share/"+group+"/jobs", 1))
			jobs = publishReadings(source, "jobs", 1, 3)
			w.Messages(3, harness.Patience)
			w.Disconnect(0)
		}
		n.AwaitAlarmList("The backlog of 3 share groups without members is set aside", true)
		awaitProblemText(n, "its backlog was set aside")
		n.RefusesCLI([]string{"share", "refused", "g", "--retry"}, "has no members")
		n.CLI("verify")

		w := harness.ConnectSubscriber(t, n.Plain, "$share/g/jobs")
		w.Quiet(time.Second)
		n.RefusesCLI([]string{"share", "refused", "--clear", "--ended"}, "add --yes")
		harness.Says(t, n.CLI("share", "refused", "--clear", "--ended", "--dry-run"), "would discard 6 messages")
		harness.Says(t, n.CLI("share", "refused", "--clear", "--ended", "--yes"), "6 messages discarded")
		n.CLI("share", "refused", "g", "--retry")
		w.Wants(jobs...)
		n.AwaitAlarmList("set aside", false)
		n.RefusesCLI([]string{"share", "show", "run-1"}, "no members and no strategy")
	})
}

// holdOneJob connects a persistent worker with a window of one, which acknowledges nothing.
func holdOneJob(n *harness.Node, filters ...string) *harness.Client {
	o := harness.Persistent("worker", 3600)
	o.Properties = append(o.Properties, rawmqtt.Int(rawmqtt.ReceiveMaximum, 1))
	w := n.Connect(o)
	w.AutoAck = false
	for _, filter := range filters {
		w.Sub(rawmqtt.Sub(filter, 1))
	}
	return w
}

func TestPurgeOfAWorkerAndOfItsGroup(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		source, w := harness.ConnectPublisher(t, n.Plain), holdOneJob(n, "$share/g/jobs", "$share/other/more", "own")
		kept := publishReadings(source, "more", 1, 4)
		w.Messages(1, harness.Patience)
		w.Disconnect(0)
		time.Sleep(time.Second)
		publishReadings(source, "jobs", 1, 5)
		publishReadings(source, "own", 1, 3)
		page, err := n.AdminOf("").SessionPage(inprocess.Context(t), api.SessionQuery{Search: "worker", Limit: 1})
		if err != nil || len(page.Items) != 1 || page.Items[0].Queued != 3 {
			t.Errorf("listed: %+v, %v", page, err)
		}
		harness.Says(t, n.CLI("session", "purge", "worker"), "discarded 3 messages", "share groups were kept")

		n.RefusesCLI([]string{"share", "purge", "g"}, "add --yes")
		harness.Says(t, n.CLI("share", "purge", "g", "--dry-run"), "would discard 5 messages")
		harness.Says(t, n.CLI("share", "purge", "g", "--yes"), "5 messages of share group g discarded")
		harness.Says(t, n.CLI("share", "purge", "g"), "nothing to do")
		harness.Says(t, n.CLI("audit", "list"), "share/discard", "the waiting messages: 5")
		const metric = `mqcluster_queue_dropped_total{reason="purged"}`
		harness.Await(t, harness.Patience, func() bool { return n.Metric(metric) == 3+5 }, func() string { return fmt.Sprint(n.Metric(metric)) })
		n.CLI("verify")

		w = n.Connect(harness.Persistent("worker", 3600))
		w.Wants(kept...)
		w.Quiet(time.Second)
	})
}

func TestPurgeOfATenantsGroup(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		n.AddTenants("acme")
		for _, tenant := range []string{"", "acme"} {
			n.LeaveSubscribed(tenant, n.DeviceOf(tenant), "worker", "$share/g/jobs")
			publishReadings(n.DeviceOf(tenant).Must(t, harness.Clean("source")), "jobs", 1, 2)
		}
		harness.Says(t, n.CLI("session", "purge", "worker", "--tenant", "acme"), "discarded 0 messages", "share groups were kept")
		harness.Says(t, n.CLI("share", "purge", "$acme:g", "--yes"), "2 messages of share group $acme:g discarded")
		harness.Says(t, n.CLI("share", "show", "$acme:g"), "0 waiting")
		harness.Says(t, n.CLI("share", "show", "g"), "2 waiting")
	})
}

func TestBacklogOfALeavingWorkerRaisesAnAlarm(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		w := holdOneJob(n, "$share/g/jobs")
		jobs := publishReadings(harness.ConnectPublisher(t, n.Plain), "jobs", 1, 4)
		w.Messages(1, harness.Patience)
		_, err := w.Unsubscribe(w.Next(), "$share/g/jobs")
		require.NoError(t, err)
		w.Disconnect(0)
		time.Sleep(time.Minute)
		harness.Says(t, n.CLI("share", "show", "g"), "leaving")
		n.AwaitAlarmList("In share group g, 4 messages are queued", true)
		harness.ConnectSubscriber(t, n.Plain, "$share/g/jobs").Wants(jobs...)
		n.AwaitAlarmList("In share group g", false)
	})
}

// The workers have the same user, and differ only in the rules of their tokens.
func TestJobFollowsTheRulesOfAToken(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		issuer := &harness.TokenIssuer{File: filepath.Join(t.TempDir(), "keys.json")}
		issuer.Rotate(t)
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{
			"--auth.jwt.jwks-file", issuer.File, "--auth.jwt.issuer", "https://login.example.org", "--auth.jwt.audience", "mqtt",
			"--auth.jwt.rules-claim", "acl",
		}})
		n := c.Nodes[0]
		connect := func(o rawmqtt.Connect, denied string) *harness.Client {
			token := issuer.Token(t, map[string]any{"acl": []string{"deny subscribe " + denied}})
			return harness.Login{Address: n.TLS, TLS: c.ClientTLS, User: "gw7", Pass: token}.Must(t, o)
		}
		join := func(id, denied string) *harness.Client {
			w := connect(harness.Clean(id), denied)
			w.Sub(rawmqtt.Sub("$share/g/meters/#", 1))
			return w
		}
		lab, hall, source := join("lab", "meters/hall"), join("hall", "meters/lab"), harness.ConnectPublisher(t, n.Plain)
		lab.Wants(publishReadings(source, "meters/lab", 1, 10)...)
		hall.Wants(publishReadings(source, "meters/hall", 1, 10)...)

		// A worker that returns with a better token gets what its old one denied.
		lab.Disconnect(0)
		hall.Disconnect(0)
		w := connect(harness.Persistent("w", 3600), "meters/lab")
		w.Sub(rawmqtt.Sub("$share/h/meters/#", 1))
		w.Disconnect(0)
		time.Sleep(time.Second) // The disconnect is applied.
		waiting := publishReadings(source, "meters/lab", 1, 3)
		connect(harness.Persistent("w", 3600), "meters/hall").Wants(waiting...)
	})
}
