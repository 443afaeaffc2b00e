//go:build linux

package e2e

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestGreedyMix has one node bear all greedy ways in random order, two at a time, for
// GREEDY_FOR (10m). What one leaves behind is there when the next one comes. The node
// stays within its memory, no message between calm clients is lost, and a new client that
// is refused gets in if it keeps trying for five seconds.
func TestGreedyMix(t *testing.T) {
	if !harness.Long() {
		t.Skip("takes ten minutes: set E2E_LONG")
	}
	length, err := time.ParseDuration(cmp.Or(os.Getenv("GREEDY_FOR"), "10m"))
	setup.Must(t, err)
	rows := greedyRows()
	var settings []string
	for _, row := range rows {
		settings = append(settings, row.settings...)
	}
	n := newGreedyNode(t, settings...)
	memory := n.watchMemory()
	calm := n.startCalm(5 * time.Second)

	type visit struct {
		row  greedyRow
		peer *peerProcess
	}
	var there []visit
	leave := func() bool {
		v := there[0]
		there = there[1:]
		said, err := v.peer.wait(memory.much)
		v.peer.end()
		t.Logf("%s: %s, %v; then %d MiB", v.row.name, said, err, memoryOf(n.PID()).all>>20)
		select {
		case <-memory.much:
			return false
		default:
			return n.Running()
		}
	}
	well := true
	for i, end := 0, time.Now().Add(length); well && time.Now().Before(end); i++ {
		if i%len(rows) == 0 {
			rand.Shuffle(len(rows), func(i, j int) { rows[i], rows[j] = rows[j], rows[i] })
		}
		row := rows[i%len(rows)]
		there = append(there, visit{row, n.startPeer(row, fmt.Sprintf("127.1.%d.%d", i/250, i%250+1))})
		if len(there) == 2 {
			well = leave()
		}
	}
	if !well {
		t.Error("the mix was ended before its time")
	}
	for len(there) > 0 {
		leave()
	}

	n.judge(calm, memory)
}

// TestGreedyNames: client ids as long as the protocol allows do not keep an operator
// from his list.
func TestGreedyNames(t *testing.T) {
	t.Parallel()
	const sessions, most = 200, 1_000_000
	n := newGreedyNode(t)
	at := harness.Login{Address: n.TLS, TLS: n.Cluster.ClientTLS, User: "greedy", Pass: "greedy"}
	tail := strings.Repeat("i", 60_000)
	for i := range sessions {
		c := at.Must(t, harness.Persistent(fmt.Sprintf("%d-%s", i, tail), 3600))
		_, err := c.Subscribe(1, rawmqtt.Sub("greedy/ids", 1))
		setup.Must(t, err)
		_ = c.Disconnect(0)
	}
	start := time.Now()
	out := n.CLI("session", "list")
	took := time.Since(start)
	t.Logf("session list printed %d bytes in %d lines in %v", len(out), strings.Count(out, "\n"), ms(took))
	if len(out) >= most {
		t.Errorf("session list printed %d bytes, want less than %d", len(out), most)
	}
	if lines := strings.Count(out, "\n"); lines < sessions {
		t.Errorf("session list printed %d lines for %d sessions", lines, sessions)
	}
}
