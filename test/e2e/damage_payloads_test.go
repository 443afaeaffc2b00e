//go:build linux

package e2e

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// flushStates makes the nodes write their states to disk with references to the Raft log, as they do when a memtable
// is full. A new token causes such a flush, and the table of a second one shows that the first has ended.
func flushStates(nodes ...*harness.Node) {
	newestTable := func(n *harness.Node) string {
		tables, err := filepath.Glob(n.Path("state", "*", "*.sst"))
		setup.Must(n.T, err)
		return slices.Max(append(tables, ""))
	}
	for range 2 {
		before := map[*harness.Node]string{}
		for _, n := range nodes {
			before[n] = newestTable(n)
		}
		nodes[0].CLI("api-token", "create", "--name", "flush-"+rand.Text(), "--role", "viewer")
		for _, n := range nodes {
			harness.Await(n.T, harness.Patience, func() bool { return newestTable(n) > before[n] }, func() string { return n.ID + " has not flushed" })
		}
	}
}

// damagePayload flips a bit of a message's payload in the Raft log of a node.
func damagePayload(n *harness.Node, payload []byte) {
	n.T.Helper()
	segments, err := filepath.Glob(n.Path("raft", "segment-*"))
	setup.Must(n.T, err)
	for _, path := range segments {
		if at := bytes.Index(harness.FileContent(n.T, path), payload); at >= 0 {
			flipBit(n.T, path, at+len(payload)/2, 0)
			return
		}
	}
	n.T.Fatalf("none of %v has the payload", segments)
}

const pictureSize = 50_000

// queuePictures queues five pictures, to which the states on disk then refer.
func queuePictures(c *harness.Cluster) *ledger {
	messages := newLedger(c.Nodes[0], "pictures")
	messages.publish(c.Nodes[0], 5, pictureSize)
	flushStates(c.Nodes...)
	return messages
}

func TestDamagedPayloadAfterAPowerCut(t *testing.T) {
	t.Parallel()
	c := newDamageCluster(t, 3)
	messages := queuePictures(c)
	c.Local.Kill()
	damagePayload(c.Nodes[0], messages.payload(2, pictureSize))
	c.StartAll()
	awaitRebuiltFromPeers(c.Nodes[0])
	harness.Says(t, c.Nodes[0].Log(), "the payload of a queued message cannot be read", "segment-")
	wantNoQuarantine(t, c.Nodes[1:]...)
	messages.wantDelivered(t, c.Nodes...)
}

func TestDamagedPayloadOfASingleNode(t *testing.T) {
	t.Parallel()
	n := newDamageCluster(t, 1).Nodes[0]
	messages := queuePictures(n.Cluster)
	damagePayload(n, messages.payload(2, pictureSize))
	// A running node has the payload in memory, and repairs its log.
	_, _ = n.TryCLI("", "verify") // It reports the damage.
	harness.Await(t, harness.Patience, func() bool { _, err := n.TryCLI("", "verify"); return err == nil }, func() string { return "the damage stays" })
	messages.publish(n, 3, pictureSize)
	flushStates(n)
	n.Kill()
	n.Restart()
	messages.wantDelivered(t, n)

	// After a crash, the log has the only copy.
	messages.publish(n, 3, pictureSize)
	flushStates(n)
	n.Kill()
	lost := len(messages.sizes) - 2
	damagePayload(n, messages.payload(lost, pictureSize))
	_, err := n.Command("", "run", "--data-dir", n.Dir)
	harness.Says(t, fmt.Sprint(err), "segment-", "mqcluster recover")
	var report bytes.Buffer
	setup.Must(t, harness.Execute(t.Context(), t, "", nil, "", &report, &report, []string{"recover", "--yes", "--data-dir", n.Dir}))
	harness.Says(t, report.String(), "deleted a queued message", "topic="+messages.topic(lost))
	n.Restart()
	s := n.ConnectWhenServing(messages.session(ledgerSessions - 1))
	defer s.Disconnect(0)
	for number, size := range messages.sizes {
		if number == lost {
			continue
		}
		p, err := s.Read(harness.Patience)
		if err != nil || p.Type != rawmqtt.PUBLISH || p.Topic != messages.topic(number) || !bytes.Equal(p.Payload, messages.payload(number, size)) {
			t.Fatalf("instead of picture %d came %.100v, error %v", number, p, err)
		}
	}
}
