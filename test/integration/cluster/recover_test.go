//go:build linux

package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestRecover loses two of three nodes for good: the third says what may be lost,
// goes on alone with everything it has, and the cluster grows again. The dead that
// come back are refused.
func TestRecover(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		survivor := c.Followers()[0]
		var dead []*harness.Node
		for _, n := range c.Nodes {
			if n != survivor {
				dead = append(dead, n)
			}
		}
		survivor.AwaitCA()
		survivor.CLI("history", "set", "kept", "kept")
		const count = 500
		s := survivor.Connect(harness.Persistent("queue", 3600))
		s.Sub(rawmqtt.Sub("queue/#", 1))
		s.Disconnect(0)
		p := dead[0].Connect(harness.Clean("pub"))
		for i := range count {
			p.Pub("queue/q", 1, i == count-1, fmt.Sprint(i))
		}
		mourned := harness.WithWill("mourned", 0, 3600)
		mourned.Will.Retain = true
		dead[0].Connect(mourned)
		// What was acknowledged to a client of the survivor is in its log.
		survivor.Connect(harness.Clean("last")).Pub("kept", 1, true, "value")
		c.KillAll()
		before := survivor.Inspect()
		t.Logf("%+v", before)
		if len(before.Lost) != 2 || before.LastIndex == 0 || before.Applied > before.LastIndex {
			t.Errorf("recover --inspect says %+v", before)
		}
		if out, err := survivor.TryCLI("another name\n", "recover"); err == nil {
			t.Errorf("recover went on without the name:\n%s", out)
		} else if again := survivor.Inspect(); again.LastIndex != before.LastIndex || again.LastTerm != before.LastTerm {
			t.Errorf("recover that was called off changed the log: %+v, before %+v", again, before)
		}
		text := survivor.CLI("recover", "--yes")
		t.Log(text)
		if !strings.Contains(text, "will be lost") {
			t.Error("recover does not say what may be lost")
		}
		survivor.Restart()
		if got := harness.RetainedOn(t, survivor, "#"); got["queue/q"] != fmt.Sprint(count-1) || got["kept"] != "value" || got["will/mourned"] != "gone" {
			t.Errorf("retained: %v", got)
		}
		harness.Says(t, survivor.CLI("history", "show", "kept", "-o", "json"), "after_recovery")
		again := survivor.Connect(harness.Persistent("queue", 3600))
		if !again.Present {
			t.Error("the session is gone")
		}
		for i, m := range again.Messages(count, harness.Patience) {
			if string(m.Payload) != fmt.Sprint(i) {
				t.Fatalf("message %d of the queue is %q", i, m.Payload)
			}
		}
		again.Disconnect(0)

		// One that was dead and is not: alone, it must say so and be refused by name.
		dead[0].Start()
		harness.AwaitLog(t, dead[0], "left out when the cluster was recovered")
		if code, _ := dead[0].Ready(); code == 200 {
			t.Error("a node of the old group is ready")
		}
		// Both: by themselves they are a majority of the group as it was, and the
		// recovered node does not hear them.
		dead[0].Kill()
		if st, err := survivor.Status(); err != nil || len(st.Members) != 1 || st.Leader != survivor.ID {
			t.Errorf("the recovered node: %+v, %v", st, err)
		}

		token := strings.TrimSpace(survivor.CLI("token", "create", "--uses", "2", "--quiet"))
		for _, n := range dead {
			n.Wipe()
			setup.Must(t, c.Join(n, token))
			n.Restart()
		}
		c.WaitWhole()
		for _, n := range dead {
			if got := harness.RetainedOn(t, n, "#"); got["kept"] != "value" {
				t.Errorf("%s has %v retained", n.ID, got)
			}
		}
		// The group is one of three again.
		survivor.Kill()
		dead[0].WaitReady(harness.Patience)
		c2 := dead[0].Connect(harness.Persistent("queue", 3600))
		if !c2.Present {
			t.Error("the session did not reach the new nodes")
		}
	})
}
