//go:build linux

package cluster

import (
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestLogWhileAPeerIsDown: who reads the log of a healthy node finds a line when a peer goes
// and one when it is back, not hundreds between them, and none of the doctor who looks in.
// Raft calls an absent peer several times a second, so that half a minute shows the rate.
// E2E_OUTAGE=10m makes it longer; the bar stays.
func TestLogWhileAPeerIsDown(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		outage := 30 * time.Second
		if s := os.Getenv("E2E_OUTAGE"); s != "" {
			var err error
			outage, err = time.ParseDuration(s)
			setup.Must(t, err)
		}
		gone := c.Followers()[0]
		before := map[*harness.Node]int{}
		stay := []*harness.Node{}
		for _, n := range c.Nodes {
			if n != gone {
				stay = append(stay, n)
				before[n] = len(n.Log())
			}
		}
		refused := func(n *harness.Node) float64 {
			return n.Metric(`mqcluster_mesh_handshakes_total{direction="in",result="refused"}`)
		}
		first := refused(stay[1])
		gone.Kill()
		for end := time.Now().Add(outage); time.Now().Before(end); time.Sleep(5 * time.Second) {
			stay[0].Doctor()
		}
		if got := refused(stay[1]); got != first {
			t.Errorf("%v connections of the doctor are told to be strangers", got-first)
		}
		const most = 19
		for _, n := range stay {
			text := n.Log()[before[n]:]
			if lines := strings.Count(text, "\n"); lines > most || !strings.Contains(text, gone.ID) {
				t.Errorf("%s has %s, while %s was down for %v:\n%s", n.ID, strconv.Itoa(lines)+" lines", gone.ID, outage, text)
			}
		}
		gone.Start()
		c.WaitWhole()
		for _, n := range stay {
			harness.Await(t, harness.Patience, func() bool {
				back := n.Log()[before[n]:]
				return strings.Contains(back[strings.LastIndex(back, "no stream")+1:], "stream is up")
			}, func() string { return n.ID + " does not say that " + gone.ID + " is back:\n" + n.Log()[before[n]:] })
		}
	})
}
