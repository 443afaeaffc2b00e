//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

const alarmSecret = "secret-of-the-alarm-url"

type alarmEvent struct {
	Event, Key, ID, Text, Ended string
	TitleZH                     string `json:"title_zh"`
	Runbook                     string `json:"runbook_url"`
	Direct                      bool
	Acknowledged                struct{ By, Note string }
}

// alarmHook is the server of an alarm webhook.
type alarmHook struct {
	t      *testing.T
	mu     sync.Mutex
	events []alarmEvent
}

func (h *alarmHook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var call struct{ Alarms []alarmEvent }
	if err := json.NewDecoder(r.Body).Decode(&call); err != nil || r.URL.Path != "/"+alarmSecret {
		http.Error(w, "no such hook: "+r.URL.Path, http.StatusNotFound)
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, call.Alarms...)
}

func (h *alarmHook) all() []alarmEvent {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.events)
}

func (h *alarmHook) await(event, key string) (found alarmEvent) {
	h.t.Helper()
	await(h.t, 4*patience, func() bool {
		all := h.all()
		i := slices.IndexFunc(all, func(e alarmEvent) bool { return e.Event == event && e.Key == key })
		if i >= 0 {
			found = all[i]
		}
		return i >= 0
	}, func() string { return fmt.Sprintf("the webhook has not got %s %s, but %+v", event, key, h.all()) })
	return found
}

// alarmLines leaves out what a busy test machine causes by itself.
func alarmLines(events []alarmEvent) (lines []string) {
	for _, e := range events {
		if !strings.HasPrefix(e.Key, "disk_slow/") && !strings.HasPrefix(e.Key, "test/") {
			lines = append(lines, e.Event+" "+e.Key)
		}
	}
	return lines
}

// publishedAlarms publishes a test alarm, and returns what a subscriber has got before it.
func publishedAlarms(n *Node, pager *Client) (events []alarmEvent) {
	n.t.Helper()
	n.CLI("alarm", "test")
	for {
		p := pager.Messages(1, patience)[0]
		var e alarmEvent
		if err := json.Unmarshal(p.Payload, &e); err != nil || p.QoS != 1 || !strings.HasPrefix(p.Topic, "$alarms/") {
			n.t.Fatalf("%s with QoS %d: %s: %v", p.Topic, p.QoS, p.Payload, err)
		}
		if e.Event == "test" {
			return events
		}
		events = append(events, e)
	}
}

// newAlarmCluster has a webhook on every node, and a history of $alarms/.
func newAlarmCluster(t *testing.T, o Options) (c *Cluster, hook *alarmHook, setURL func(path string)) {
	hook = &alarmHook{t: t}
	server := startHTTPServer(t, hook)
	file := filepath.Join(t.TempDir(), "url")
	setURL = func(path string) {
		setup.Must(t, os.WriteFile(file, []byte(server.URL+path+"\n"), 0o600))
	}
	setURL("/" + alarmSecret)
	o.Flags = []string{"--alarms.webhook.url-file", file}
	c = NewCluster(t, o)
	c.Nodes[0].CLI("history", "set", "alarms", "$alarms/#")
	return c, hook, setURL
}

// TestOneAlarmForOneDeadNode kills the leader, so that a new one has to notice.
func TestOneAlarmForOneDeadNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, hook, setURL := newAlarmCluster(t, Options{})
		victim, others := c.Leader(), c.Followers()
		n, key := others[0], "node_down/"+victim.ID

		outsider := n.Connect(clean("outsider"))
		if ack, err := outsider.Subscribe(1, rawmqtt.Sub("$alarms/#", 1)); err != nil || ack.Reasons[0] < 0x80 {
			t.Errorf("a rule for # allows $alarms/#: %v, %v", ack, err)
		}
		n.CLI("acl", "set", "*", "allow both $alarms/#")
		forger := n.Connect(clean("forger"))
		if ack, err := forger.PublishAcked(rawmqtt.Publish{Topic: "$alarms/critical/node_down", QoS: 1, ID: 1, Payload: []byte("{}")}); err != nil || ack.Reason < 0x80 {
			t.Errorf("a client published an alarm: %v, %v", ack, err)
		}
		forger.Disconnect(0) // A client that stays would raise an alarm, because its message was dropped.
		pager := n.Connect(persistent("pager", 3600))
		pager.Sub(rawmqtt.Sub("$alarms/#", 1))
		pager.Disconnect(0)

		victim.Kill()
		start := hook.await("started", key)
		if start.Direct || start.TitleZH != "节点 "+victim.ID+" 无法访问" || !strings.HasSuffix(start.Runbook, "/runbook.md#node_down") {
			t.Errorf("the start is %+v", start)
		}
		n.CLI("alarm", "ack", start.ID, "--note", "rebooting it")
		says(t, others[1].CLI("alarm", "list"), "Node "+victim.ID+" is unreachable", "acknowledged by "+socketActor(t), "rebooting it", start.Runbook)
		says(t, others[1].CLI("status"), "Runbook: "+start.Runbook)
		says(t, others[1].CLI("audit", "list"), "alarm/ack")

		victim.Restart()
		if end := hook.await("ended", key); end.ID != start.ID || end.Ended == "" || end.Acknowledged.Note != "rebooting it" {
			t.Errorf("the end is %+v", end)
		}
		want := []string{"started " + key, "ended " + key}
		if got := alarmLines(publishedAlarms(n, victim.Connect(persistent("pager", 3600)))); !slices.Equal(got, want) {
			t.Errorf("published %q, want %q", got, want)
		}
		if got := alarmLines(hook.all()); !slices.Equal(got, want) {
			t.Errorf("the webhook got %q, want %q", got, want)
		}
		for _, node := range c.Nodes {
			hook.await("test", "test/"+node.ID)
		}
		says(t, victim.CLI("alarm", "history", "--language", "zh"), "node_down", "无法访问")
		says(t, victim.CLI("history", "read", "$alarms/#"), "$alarms/critical/node_down")

		setURL("/wrong-" + alarmSecret)
		out, err := commandBoth(t, "alarm", "test", "--data-dir", n.Dir)
		if err == nil || strings.Count(out, "404 Not Found") != 3 || strings.Contains(out+n.Log(), alarmSecret) {
			t.Errorf("the test of a wrong URL must fail on every node, and not reveal it: %s, %v", out, err)
		}
	})
}

func TestAlarmWebhookWithoutQuorum(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, hook, _ := newAlarmCluster(t, Options{})
		survivor, victims := c.Followers()[0], []*Node{c.Leader(), c.Followers()[1]}
		key := "no_leader/" + survivor.ID
		survivor.CLI("acl", "set", "*", "allow subscribe $alarms/#")
		pager := survivor.Connect(persistent("pager", 3600))
		pager.Sub(rawmqtt.Sub("$alarms/#", 1))
		pager.Disconnect(0)

		for _, n := range victims {
			n.Kill()
		}
		start := hook.await("started", key)
		if _, unreachable, _ := strings.Cut(start.Text, "it cannot reach "); !start.Direct || !strings.Contains(unreachable, victims[0].ID) || !strings.Contains(unreachable, victims[1].ID) {
			t.Errorf("the start is %+v", start)
		}
		for _, n := range victims {
			n.Start()
		}
		c.WaitWhole()
		hook.await("ended", key)

		// The nodes may have returned far enough apart for an alarm about one of them.
		want := []string{"started " + key, "ended " + key}
		for where, events := range map[string][]alarmEvent{"the webhook": hook.all(), "a subscriber": publishedAlarms(survivor, survivor.Connect(persistent("pager", 3600)))} {
			if got := slices.DeleteFunc(alarmLines(events), func(line string) bool { return !strings.Contains(line, " no_leader/") }); !slices.Equal(got, want) {
				t.Errorf("%s got %q, want %q", where, got, want)
			}
		}
	})
}

// TestAlarmWebhookOfHungDisk has a single node, so no other can report the failure.
func TestAlarmWebhookOfHungDisk(t *testing.T) {
	mustMount(t)
	t.Parallel()
	c, hook, _ := newAlarmCluster(t, Options{Nodes: 1, Disks: true})
	n := c.Nodes[0]
	hook.await("started", "few_voters") // by then the node has run long enough to report its exit
	writer := n.Connect(clean("writer"))
	n.Disk.Freeze()
	defer n.Disk.Thaw()
	setup.Must(t, writer.Publish(rawmqtt.Publish{Topic: "hung", QoS: 1, ID: 1, Retain: true, Payload: []byte("x")}))
	says(t, hook.await("started", "node_halted/"+n.ID).Text, "the disk did not respond")
	n.Disk.Thaw()
	await(t, patience, func() bool { return !n.Running() }, func() string { return "the process did not end" })
	n.Restart()
}
