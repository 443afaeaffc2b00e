//go:build linux

package messaging

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestThresholdSinkSetsOddMessagesAside: a run of messages that the mapping cannot read neither stops the sink nor is
// blamed on its target, and no unreadable value becomes null unless its field allows that.
func TestThresholdSinkSetsOddMessagesAside(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		bodies := make(chan string, 100)
		s := harness.StartHTTPServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			bodies <- string(body)
		}))
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		const file = "from: [park/#]\nmap: {when: 'number(payload.kw) > 80', fields: {kw: payload.kw, t: {from: payload.t, type: float%s}}}\nwebhook: {url: '%s'}"
		c.SetConnector("hot", file, "", s.URL)
		n := c.Nodes[0]
		p := harness.ConnectPublisher(t, n.Plain)
		p.PubMany(0, 12, func(i int) (string, string) { return "park/water", fmt.Sprintf(`{"m3":%d}`, i) })
		p.Pub("park/meter", 1, false, `{"kw":20}`)
		c.AwaitConnector("hot", func(s harness.ConnectorState) bool { return s.Refused == 12 && s.Backlog == 0 && s.State == "running" })

		p.Pub("park/meter", 1, false, `{"kw":91,"t":"21.5 C"}`)
		p.Pub("park/meter", 1, false, `{"kw":95}`)
		c.AwaitConnector("hot", func(s harness.ConnectorState) bool { return s.Refused == 13 && s.Backlog == 0 })
		if got, reason := <-bodies, c.RefusedMessages("hot")[12].Reason; got != `{"kw":95,"t":null}` || reason != `t: "21.5 C": not a number` {
			t.Errorf("the target got %s, and the reason is %s", got, reason)
		}

		c.SetConnector("hot", file, ", required: false", s.URL)
		harness.Says(t, n.CLI("export"), "required: false")
		n.CLI("connector", "refused", "hot", "--retry")
		if got := <-bodies; got != `{"kw":91,"t":null}` {
			t.Errorf("the target got %s", got)
		}
	})
}

// TestEndedSessionsAreCounted covers the ways in which a session ends with queued messages.
func TestEndedSessionsAreCounted(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		counted := func(reason string, want float64) {
			t.Helper()
			metric := `mqcluster_queue_dropped_total{reason="` + reason + `"}`
			harness.Await(t, harness.Patience, func() bool { return n.Metric(metric) == want },
				func() string { return fmt.Sprintf("%s is %v, want %v", metric, n.Metric(metric), want) })
		}
		for client, expiry := range map[string]uint32{"ended": 3600, "cleaned": 3600, "expires": 30, "idle": 3600} {
			s := n.Connect(harness.Persistent(client, expiry))
			s.Sub(rawmqtt.Sub("to/"+client, 1))
			s.Disconnect(0)
		}
		p := harness.ConnectPublisher(t, n.Plain)
		for _, client := range []string{"ended", "cleaned", "expires"} {
			p.PubMany(0, 3, harness.QueueNumbers("to/"+client))
		}
		p.PubMany(0, 2, harness.QueueNumbers("to/idle"))
		n.CLI("session", "purge", "idle")
		counted("purged", 2)
		harness.Says(t, n.CLI("audit", "list"), "session/purge", "messages: 2")
		n.CLI("session", "end", "idle")
		n.CLI("session", "end", "ended")
		counted("session_ended", 3)
		n.Connect(harness.Clean("cleaned"))
		counted("session_ended", 6)
		time.Sleep(30 * time.Second) // the expiry interval
		counted("session_ended", 9)
		for _, client := range []string{"ended", "cleaned", "expires"} {
			if out := n.CLI("device", "show", client, "-o", "json"); !strings.Contains(out, "session_ended") {
				t.Errorf("the timeline of %s lacks the end of its session: %s", client, out)
			}
		}
	})
}
