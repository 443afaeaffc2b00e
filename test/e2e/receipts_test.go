//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestReceipts sends commands that end in each of the answers, and judges the answers by what the
// devices logged. E2E_LONG=1 sends 10,000.
func TestReceipts(t *testing.T) {
	t.Parallel()
	harness.Need(t, "mosquitto_sub")
	c := harness.NewCluster(t, harness.Options{})
	f := newReceiptFleet(t, c, harness.Sized(40, 500))
	f.scriptedDevices()
	f.stockClients()
	if wrong := f.judge(); len(wrong) > 0 {
		t.Fatalf("%d wrong answers, the first: %s", len(wrong), wrong[0])
	}
	f.killedNode()
	if wrong := f.judge(); len(wrong) > 0 {
		t.Fatalf("%d wrong answers after a kill, the first: %s", len(wrong), wrong[0])
	}

	first := f.receipts("acknowledges")[0]
	harness.Says(t, f.node.CLI("receipt", "acknowledges", "--at", first.Offset), "cmd/acknowledges/0", "yes", "acknowledged at", "user "+harness.User)
	harness.Says(t, f.node.CLI("receipt", "offline", "--limit", "1"), "no", "offline since", "DISCONNECT")
	harness.Says(t, f.node.CLI("receipt", "mistyped"), "no device record")
	f.node.RefusesCLI([]string{"receipt", "offline", "--topic", "plant/#"}, "no history records")
}

// The check must notice a build that takes the session's cursor for an acknowledgement.
func TestReceiptsPlantedCursor(t *testing.T) {
	const tag = "plant_cursor_means_yes"
	faulty := harness.Variant(t, tag, func() []string { return []string{"-tags", tag} })
	t.Parallel()
	f := newReceiptFleet(t, harness.NewCluster(t, harness.Options{Nodes: 1, Program: faulty}), 12)
	f.scriptedDevices()
	wrong := slices.DeleteFunc(f.judge(), func(s string) bool { return !strings.HasPrefix(s, "wrong yes") })
	if len(wrong) == 0 {
		t.Fatal("the check found no wrong yes")
	}
	t.Logf("%d wrong answers, the first: %s", len(wrong), wrong[0])
}

// receiptFleet sends each device its own commands, on cmd/DEVICE/NUMBER.
type receiptFleet struct {
	t        *testing.T
	cluster  *harness.Cluster
	node     *harness.Node // serves the sender and the queries
	sender   *harness.Client
	each     int // commands for one device
	commands int
	devices  []*loggingDevice
}

func newReceiptFleet(t *testing.T, c *harness.Cluster, each int) *receiptFleet {
	f := &receiptFleet{t: t, cluster: c, node: c.Leader(), each: each}
	// The limit is low enough for segments to be sealed, and high enough for none to be trimmed.
	f.node.CLI("history", "set", "commands", "cmd/#", "--receipts", "--max-bytes", fmt.Sprint(max(each*12, 256), "KiB"))
	f.node.CLI("acl", "set", "user:"+harness.User, "deny receive cmd/denied/#", "allow both #")
	f.sender = f.node.Connect(harness.Clean("sender"))
	return f
}

// send publishes commands of QoS 1 and 2 in turn, unless change makes them something else.
func (f *receiptFleet) send(name string, change func(*rawmqtt.Publish)) {
	var open []rawmqtt.Publish
	for i := range f.each {
		p := rawmqtt.Publish{Topic: fmt.Sprintf("cmd/%s/%d", name, i), QoS: byte(1 + i%2), ID: f.sender.Next(), Payload: []byte("open")}
		if change != nil {
			change(&p)
		}
		setup.Must(f.t, f.sender.Publish(p))
		if open = append(open, p); len(open) < 20 && i < f.each-1 {
			continue
		}
		for _, p := range open {
			if p.QoS > 0 {
				_, err := f.sender.Await([]byte{1: rawmqtt.PUBACK, 2: rawmqtt.PUBCOMP}[p.QoS], p.ID)
				setup.Must(f.t, err)
			}
		}
		open = nil
	}
	f.commands += f.each
}

type receiptAnswer struct{ Offset, Topic, Answer, Reason string }

func (f *receiptFleet) receipts(client string, flags ...string) []receiptAnswer {
	var page struct{ Items []receiptAnswer }
	out := f.node.CLI(append([]string{"receipt", client, "--limit", "5000", "-o", "json"}, flags...)...)
	setup.Must(f.t, json.Unmarshal([]byte(out), &page))
	return page.Items
}

func (f *receiptFleet) connected() (clients []string) {
	var sessions []struct{ Client, Node string }
	setup.Must(f.t, json.Unmarshal([]byte(f.node.CLI("session", "list", "-o", "json")), &sessions))
	for _, s := range sessions {
		if s.Node != "" {
			clients = append(clients, s.Client)
		}
	}
	return clients
}

// judge returns the answers that contradict a device's log, or are not among those expected of it.
func (f *receiptFleet) judge() (wrong []string) {
	// The answer for a connected client can still change, so wait for the releases.
	harness.Await(f.t, harness.Patience, func() bool { return len(f.connected()) == 1 }, func() string { return fmt.Sprint("connected: ", f.connected()) })
	total := map[string]int{}
	for _, d := range f.devices {
		list, seen := f.receipts(d.id, d.flags...), map[string]bool{}
		if len(list) != f.each {
			wrong = append(wrong, fmt.Sprintf("%s has %d receipts, want %d", d.id, len(list), f.each))
		}
		for _, r := range list {
			got := r.Answer + "/" + r.Reason
			seen[got] = true
			total[got]++
			if fault := d.contradicts(r); fault != "" {
				wrong = append(wrong, fmt.Sprintf("%s: %s on %s is %s", fault, d.id, r.Topic, got))
			} else if !slices.Contains(d.want, got) {
				wrong = append(wrong, fmt.Sprintf("%s on %s is %s, want one of %v", d.id, r.Topic, got, d.want))
			}
		}
		for _, want := range d.want {
			if !seen[want] {
				wrong = append(wrong, fmt.Sprintf("%s has no answer %s, only %v", d.id, want, slices.Sorted(maps.Keys(seen))))
			}
		}
	}
	f.t.Logf("%d commands: %v", f.commands, total)
	return wrong
}

func (d *loggingDevice) contradicts(r receiptAnswer) string {
	switch did := d.log[r.Topic]; {
	case r.Answer == "yes" && did != "acknowledged":
		return "wrong yes"
	case r.Answer == "no" && r.Reason == "refused" && did != "refused", r.Answer == "no" && r.Reason != "refused" && did != "":
		return "wrong no"
	case did == "acknowledged" && r.Answer != "yes" && !d.killed:
		return "missing yes"
	}
	return ""
}
