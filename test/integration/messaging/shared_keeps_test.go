//go:build linux

package messaging

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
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
		harness.Says(t, n.CLI("share", "refused", "--clear", "--ended"), "6 messages discarded")
		n.CLI("share", "refused", "g", "--retry")
		w.Wants(jobs...)
		n.AwaitAlarmList("set aside", false)
		n.RefusesCLI([]string{"share", "show", "run-1"}, "no members and no strategy")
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
		join := func(id, denied string) *harness.Client {
			token := issuer.Token(t, map[string]any{"acl": []string{"deny subscribe " + denied}})
			w := harness.Login{Address: n.TLS, TLS: c.ClientTLS, User: "gw7", Pass: token}.Must(t, harness.Clean(id))
			w.Sub(rawmqtt.Sub("$share/g/meters/#", 1))
			return w
		}
		lab, hall, source := join("lab", "meters/hall"), join("hall", "meters/lab"), harness.ConnectPublisher(t, n.Plain)
		lab.Wants(publishReadings(source, "meters/lab", 1, 10)...)
		hall.Wants(publishReadings(source, "meters/hall", 1, 10)...)
	})
}
