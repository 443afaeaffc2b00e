//go:build linux

package e2e

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

func TestDamageLostLog(t *testing.T) {
	t.Parallel()
	testLostLog(t, "", []lostLog{
		{"log", 1, []string{"raft"}},
		{"log and state", 1, []string{"raft", "state"}},
		{"log of the founder", 0, []string{"raft"}},
		{"log and state of the founder", 0, []string{"raft", "state"}},
	})
}

func TestOlderReleasesLostLog(t *testing.T) {
	t.Parallel()
	testLostLog(t, buildOf(t, thirdRelease), []lostLog{
		{"log", 1, []string{"raft"}},
		{"log and state", 1, []string{"raft", "state"}},
	})
}

// lostLog names a node, where 0 is the founder, and the directories that it loses.
type lostLog struct {
	name   string
	victim int
	lost   []string
}

// A voter that has lost its Raft log must not help a stale node to win an election. It waits for the
// node that has the messages, and rejoins as a new store. program writes the data directories.
func testLostLog(t *testing.T, program string, cases []lostLog) {
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := harness.NewCluster(t, harness.Options{Program: program, Rebuilds: true, Flags: quickFailover})
			victim, intact, stale := c.Nodes[tt.victim], c.Nodes[1-tt.victim], c.Nodes[2]
			messages := newLedger(intact, "ledger")
			stale.Kill()
			messages.publish(intact, 50, 100)
			intact.Kill()
			victim.Kill()
			store := storeID(victim)
			for _, dir := range tt.lost {
				setup.Must(t, os.RemoveAll(victim.Path(dir)))
			}
			for _, n := range c.Nodes {
				n.Program = ""
			}

			victim.Start()
			stale.Start()
			harness.Await(t, harness.Patience, func() bool {
				if serving(stale) {
					t.Fatal("the stale node serves clients, with the vote of a node that has lost its log")
				}
				return logLine(victim, rebuildWaiting) != ""
			}, func() string { return "the node without a log does not say that it waits" })
			harness.Says(t, logLine(victim, rebuildWaiting), "raft.db")
			wantNoQuarantine(t, victim)
			if storeID(victim) != store || fileExists(victim.Path("raft", "raft.db")) {
				t.Error("the node changed its store ID or created a log before the others had a quorum")
			}

			intact.Start()
			awaitRebuiltFromPeers(victim)
			awaitAllVote(c)
			if storeID(victim) == store {
				t.Error("the node votes under the store ID of the log that it lost")
			}
			wantNoQuarantine(t, intact, stale)
			messages.wantDelivered(t, c.Nodes...)
		})
	}
}

// A power cut tears the first write into a journal file that was used before: its first page does
// not reach the disk, but the later ones do.
func TestDamageTornJournalWrite(t *testing.T) {
	t.Parallel()
	n := newDamageCluster(t, 1).Nodes[0]
	messages := newLedger(n, "ledger")
	journal, oldPage := publishUntilJournalIsReused(n, messages)
	n.Kill()
	overwriteAt(t, journal, 0, oldPage)
	// After a real power cut, the message in the torn record would not have been acknowledged.
	messages.sizes = messages.sizes[:len(messages.sizes)-1]

	n.Restart()
	wantNoQuarantine(t, n)
	messages.wantDelivered(t, n)
}

// publishUntilJournalIsReused pauses the node when its last write was a record of several pages at the
// start of a journal file that was full before. It returns that file and its previous first page.
func publishUntilJournalIsReused(n *harness.Node, messages *ledger) (journal string, oldPage []byte) {
	t := n.T
	t.Helper()
	// Larger entries go to segment files. These fill a journal file with about 500 records.
	const size, limit = 15_000, 5000
	journals := []string{n.Path("raft", "journal-0"), n.Path("raft", "journal-1")}
	pages := [][]byte{firstPage(t, journals[0]), firstPage(t, journals[1])}
	p, switches := n.Connect(harness.Clean("publisher")), 0
	for range limit {
		messages.publishOne(p, size)
		for i, journal := range journals {
			oldPage := pages[i]
			if pages[i] = firstPage(t, journal); bytes.Equal(pages[i], oldPage) {
				continue
			}
			if switches++; switches < len(journals) {
				continue
			}
			n.Pause()
			if isOneLongRecord(harness.FileContent(t, journal)) {
				return journal, oldPage
			}
			n.Resume() // One of the node's own entries came before or after the message.
		}
	}
	t.Fatalf("none of %d switches between the journal files began with a record of several pages", switches)
	return "", nil
}

func firstPage(t *testing.T, path string) []byte {
	t.Helper()
	f, err := os.Open(path)
	setup.Must(t, err)
	defer f.Close()
	page := make([]byte, diskPage)
	_, err = f.ReadAt(page, 0)
	setup.Must(t, err)
	return page
}

// isOneLongRecord reports whether the current use of a journal file consists of one record of several pages.
func isOneLongRecord(journal []byte) bool {
	const generationOffset, lengthOffset = 16, 32
	generation := func(record int) uint64 { return binary.BigEndian.Uint64(journal[record+generationOffset:]) }
	pages := (int(binary.BigEndian.Uint32(journal[lengthOffset:])) + diskPage - 1) / diskPage
	return pages > 1 && generation(pages*diskPage) != generation(0)
}

// A flipped bit in bytes of the log that nothing needs any more does not stop a single node.
func TestDamageUnneededLogBytes(t *testing.T) {
	t.Parallel()
	// The log keeps its entries below the snapshot, as it does by default.
	c := newDamageCluster(t, 1, slices.Concat(frequentSnapshots, []string{"--raft.trailing-logs", "50000"})...)
	n := c.Nodes[0]
	messages := newLedger(n, "ledger")
	messages.publish(n, 20, 20_000)
	messages.publish(n, 100, 100)
	snapshotEverything(c)
	n.Stop()
	intact := filepath.Join(c.Dir, "intact")
	copyDataDir(t, n.Dir, intact)

	for _, tt := range []struct {
		name, file string
		offset     int
	}{
		{"drained journal record", "journal-0", 2*diskPage + 20},
		{"entry below the snapshot", "segment-0", 100},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c.In(t)
			copyDataDir(t, intact, n.Dir)
			path := n.Path("raft", tt.file)
			if used := usedLength(harness.FileContent(t, path)); used <= tt.offset {
				t.Fatalf("only %d bytes of %s were ever written", used, tt.file)
			}
			flipBit(t, path, tt.offset, 0)
			defer n.Node.Kill()
			n.Restart()
			wantNoQuarantine(t, n)
			messages.clone().wantDelivered(t, n)
		})
	}
}
