//go:build linux

package operations

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// Behind a load balancer, a script reads from another node than the one to which it wrote.
func TestRetainedChangeIsOnEveryNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 3})
		fast, slow := c.Followers()[0], c.Followers()[1]
		fast.AddTenants("acme")
		c.Bubble().Disk(slow.ID).SetApplyTime(100 * time.Millisecond)
		for _, tenant := range []string{"", "acme"} {
			ctx, writer, reader := inprocess.Context(t), fast.AdminOf(tenant), slow.AdminOf(tenant)
			c.Succeeds(writer.PutRetained(ctx, api.Message{Topic: "setpoint", Text: "21"}))
			if m, err := reader.RetainedAt(ctx, "setpoint"); err != nil || string(m.Payload) != "21" {
				t.Errorf("tenant %q, after PUT: %q, %v", tenant, m.Payload, err)
			}
			c.Succeeds(writer.DeleteRetained(ctx, "setpoint"))
			if m, err := reader.RetainedAt(ctx, "setpoint"); fault.KindOf(err) != fault.NotFound {
				t.Errorf("tenant %q, after DELETE: %q, %v", tenant, m.Payload, err)
			}
		}
	})
}
