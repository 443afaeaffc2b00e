//go:build linux

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// smallMemtable are the flags for a memtable of 4 MiB.
var smallMemtable = []string{"--limits.memory", "128MiB"}

// fillMemtable publishes retained messages until Pebble has flushed on the node. For the next 2 s, its state on disk
// then refers to the Raft log for the large messages that were queued just before.
func fillMemtable(n *harness.Node) {
	n.T.Helper()
	manifestBytes := func() (size int64) {
		manifests, err := filepath.Glob(n.Path("state", "*", "MANIFEST-*"))
		setup.Must(n.T, err)
		for _, path := range manifests {
			if info, err := os.Stat(path); err == nil { // Pebble may have just replaced it.
				size += info.Size()
			}
		}
		return size
	}
	p, before := n.ConnectWhenServing(harness.Clean("ballast")), manifestBytes()
	defer p.Disconnect(0)
	harness.Await(n.T, harness.Patience, func() bool {
		for range 4 {
			_, err := p.PublishAcked(rawmqtt.Publish{Topic: "ballast", QoS: 1, ID: p.Next(), Retain: true, Payload: make([]byte, 256<<10)})
			setup.Must(n.T, err)
		}
		return manifestBytes() != before
	}, func() string { return n.ID + " has not flushed" })
}

// killWithReferences queues pictures and kills all nodes while the state of the first refers to them. It starts again
// if it misses that moment.
func killWithReferences(c *harness.Cluster, messages *ledger) {
	n := c.Nodes[0]
	for range 5 {
		messages.publish(n, 3, pictureSize)
		fillMemtable(n)
		c.Local.Kill()
		dir := n.Path("state", string(harness.FileContent(n.T, n.Path("state", "CURRENT"))))
		db, err := pebble.Open(dir, &pebble.Options{ReadOnly: true, Logger: harness.QuietPebble{}})
		setup.Must(n.T, err)
		it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte("m"), UpperBound: []byte("n")})
		setup.Must(n.T, err)
		references := 0
		for ok := it.Last(); ok && len(it.Value()) < pictureSize; ok = it.Prev() {
			references++
		}
		if setup.Must(n.T, errors.Join(it.Close(), db.Close())); references == 3 {
			return
		}
		c.StartAll()
	}
	n.T.Fatal("the state on disk never refers to the pictures")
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

func TestDamagedPayloadAfterAPowerCut(t *testing.T) {
	t.Parallel()
	c := newDamageCluster(t, 3, smallMemtable...)
	messages := newLedger(c.Nodes[0], "pictures")
	killWithReferences(c, messages)
	damagePayload(c.Nodes[0], messages.payload(len(messages.sizes)-2, pictureSize))
	c.StartAll()
	awaitRebuiltFromPeers(c.Nodes[0])
	harness.Says(t, c.Nodes[0].Log(), "the payload of a queued message cannot be read", "segment-")
	wantNoQuarantine(t, c.Nodes[1:]...)
	messages.wantDelivered(t, c.Nodes...)
}

func TestDamagedPayloadOfASingleNode(t *testing.T) {
	t.Parallel()
	n := newDamageCluster(t, 1, smallMemtable...).Nodes[0]
	messages := newLedger(n, "pictures")
	messages.publish(n, 5, pictureSize)
	damagePayload(n, messages.payload(2, pictureSize))
	// A running node has the payload in memory, and repairs its log.
	_, _ = n.TryCLI("", "verify") // It reports the damage.
	harness.Await(t, harness.Patience, func() bool { _, err := n.TryCLI("", "verify"); return err == nil }, func() string { return "the damage stays" })
	killWithReferences(n.Cluster, messages)
	n.Restart()
	messages.wantDelivered(t, n)

	// After a crash, the log has the only copy.
	killWithReferences(n.Cluster, messages)
	lost := len(messages.sizes) - 2
	damagePayload(n, messages.payload(lost, pictureSize))
	_, err := n.Command("", "run", "--data-dir", n.Dir)
	harness.Says(t, fmt.Sprint(err), "segment-", "mqcluster recover")
	harness.Says(t, n.CLI("recover", "--inspect"), "payloads were only in the Raft log: 1 ", messages.topic(lost), "queued for ")
	var report bytes.Buffer
	setup.Must(t, harness.Execute(t.Context(), t, "", nil, "", &report, &report, []string{"recover", "--yes", "--data-dir", n.Dir}))
	harness.Says(t, report.String(), "deleted a queued message", "topic="+messages.topic(lost), "as listed above: 1 ")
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
