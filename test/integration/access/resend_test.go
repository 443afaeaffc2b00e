//go:build linux

package access

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// A tablet loses its link with messages in flight, and resumes its session with fewer permissions.
func TestResumedSessionGetsOnlyWhatIsPermitted(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		n.CLI("setting", "set", "compatibility.emqx", "on")
		for i, tt := range []struct {
			filter string
			qos    byte
			rule   string
		}{
			{"hr/#", 1, "deny subscribe hr/#"},
			{"hr/#", 2, "deny subscribe hr/#"},
			{"$queue/hr/#", 2, "deny subscribe hr/#"},
			{"$queue/hr/#", 1, "deny subscribe hr/#"},
			{"$queue/hr/#", 1, "deny receive hr/#"},
		} {
			id := fmt.Sprint("tablet", i)
			n.CLI("acl", "set", "*", "allow both #")
			tablet, sender := n.Connect(harness.Persistent(id, 600)), n.Connect(harness.Clean("sender"))
			tablet.Sub(rawmqtt.Sub(tt.filter, tt.qos), rawmqtt.Sub(id, tt.qos))
			for range 20 {
				sender.Pub("hr/unread", tt.qos, false, "job")
			}
			time.Sleep(time.Second) // The messages are sent, in virtual time.
			tablet.Close()
			n.CLI("acl", "set", "*", tt.rule, "allow both #")
			tablet = n.Connect(harness.Persistent(id, 600))
			sender.Pub(id, tt.qos, false, "public")
			if got := harness.Payloads(tablet.Messages(1, time.Minute)); got != "public" {
				t.Errorf("%+v: the tablet got %q", tt, got)
			}
			if tt.filter != "hr/#" && tt.qos == 1 {
				tablet.Close()
				n.CLI("acl", "set", "*", "allow both #")
				worker := n.Connect(harness.Persistent("worker", 600))
				worker.Sub(rawmqtt.Sub(tt.filter, 1))
				worker.Messages(20, time.Minute)
				worker.Quiet(time.Second)
				n.CLI("session", "end", "worker")
			}
			n.CLI("session", "end", id)
		}
	})
}
