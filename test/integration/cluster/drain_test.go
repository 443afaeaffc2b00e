//go:build linux

package cluster

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestDrainNotice drains by each way in which a node can be: it leads no more, turns red,
// serves on as long as balancers have to notice, then sends its clients away, and says
// whether it comes back.
func TestDrainNotice(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const delay = 1500 * time.Millisecond
		c := harness.NewCluster(t, harness.Options{Flags: []string{"--drain.reference", "mqtt.example.org", "--drain.delay", delay.String()}})
		for i, tt := range []struct {
			name   string
			drain  func(n *harness.Node) error
			reason byte
			ends   bool
		}{
			{"drain", func(n *harness.Node) error {
				out, err := harness.CommandBoth(t, "drain", "--data-dir", n.Dir)
				for _, want := range []string{"still serving until load balancers notice", "clients disconnected"} {
					if err == nil && !strings.Contains(out, want) {
						err = fmt.Errorf("drain does not say %q: %s", want, out)
					}
				}
				return err
			}, 0x9c, false},
			{"SIGTERM", func(n *harness.Node) error { n.Signal(syscall.SIGTERM); return nil }, 0x9c, true},
			{"leave", func(n *harness.Node) error { _, err := n.TryCLI("", "leave"); return err }, 0x9d, true},
		} {
			inprocess.Run(t, tt.name, func(t *testing.T) {
				c.In(t)
				n := c.Leader()
				k := n.Connect(harness.Persistent(fmt.Sprint("notice-", i), 3600))
				start := time.Now()
				done := make(chan error, 1)
				go func() { done <- tt.drain(n) }()
				n.WaitReadyz(http.StatusServiceUnavailable, harness.Patience)
				if s, err := n.Status(); err == nil && s.Leader == n.ID {
					t.Error("it is not ready and leads on")
				}
				// HAProxy, which closes who is connected to a node that is down.
				if code := n.HealthCode("/readyz?draining=404"); code != http.StatusNotFound {
					t.Errorf("asked for 404 it says %d", code)
				}
				late := n.Connect(harness.Persistent(fmt.Sprint("notice-late-", i), 3600))
				red := time.Since(start)
				for _, k := range []*harness.Client{k, late} {
					last, _ := k.AwaitClose(harness.Patience)
					if took := time.Since(start); took < delay {
						t.Errorf("a client was sent away after %v", took)
					}
					if len(last) == 0 || last[len(last)-1].Type != rawmqtt.DISCONNECT || last[len(last)-1].Reason != tt.reason {
						t.Errorf("a client was told %v, not 0x%02x", last, tt.reason)
					} else if where, _ := last[len(last)-1].Text(rawmqtt.ServerReference); where != "mqtt.example.org" {
						t.Errorf("the server reference is %q", where)
					}
				}
				t.Logf("red within %v, all gone after %v", red, time.Since(start))
				if err := <-done; err != nil {
					t.Error(err)
				}
				if tt.ends {
					n.AwaitExit(harness.Patience)
					return
				}
				if code := n.HealthCode("/readyz?draining=404"); code != http.StatusNotFound {
					t.Errorf("drained, it says %d", code)
				}
				n.CLI("drain", "--off")
				if code := n.HealthCode("/readyz?draining=404"); code != http.StatusOK {
					t.Errorf("after drain --off it says %d", code)
				}
			})
			if tt.name == "SIGTERM" {
				for _, n := range c.Nodes {
					if !n.Running() {
						n.Restart()
					}
				}
				c.WaitWhole()
			}
		}
	})
}

// TestDrainTakenBack takes a drain back while balancers have time to notice: nobody is
// sent away, and the node serves.
func TestDrainTakenBack(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: []string{"--drain.delay", "20s"}}) // a node alone does not wait
		n := c.Nodes[0]
		k := n.Connect(harness.Clean("stays"))
		done := make(chan error, 1)
		go func() {
			out, err := n.TryCLI("", "drain")
			if err == nil && !strings.Contains(out, "0 clients disconnected, 1 still connected") {
				err = fmt.Errorf("drain says %q", out)
			}
			done <- err
		}()
		n.WaitReadyz(http.StatusServiceUnavailable, harness.Patience)
		n.CLI("drain", "--off")
		if err := <-done; err != nil {
			t.Error(err)
		}
		n.WaitReady(harness.Patience)
		k.Pub("stays/a", 1, false, "x")
		n.Connect(harness.Clean("comes")).Disconnect(0)
	})
}
