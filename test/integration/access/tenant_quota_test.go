//go:build linux

package access

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// connectionRace has clients that compete for a tenant's connections.
type connectionRace struct {
	*harness.Cluster
	held, admitted, deferred atomic.Int64
	stay                     atomic.Bool // Until it is set, an admitted client soon makes room for another.
}

func (r *connectionRace) compete(ctx context.Context, client int) {
	for attempt, retry := client, time.Tick(200*time.Millisecond); ctx.Err() == nil; attempt++ {
		<-retry
		c, ack, err := r.Nodes[attempt%len(r.Nodes)].DeviceOf("acme").Connect(r.T, rawmqtt.Connect{ClientID: fmt.Sprint("d", client), CleanStart: true})
		if err != nil {
			r.deferred.Add(1)
			continue
		}
		if ack.Reason != 0 {
			r.T.Errorf("client %d got %v, after which a device may give up", client, ack)
			return
		}
		r.admitted.Add(1)
		r.held.Add(1)
		for stays := true; stays; {
			_, err := c.Read(300 * time.Millisecond)
			stays = errors.Is(err, rawmqtt.ErrTimeout) && r.stay.Load() && ctx.Err() == nil
		}
		r.held.Add(-1)
		_ = c.Close() // Its node may be dead.
	}
}

func TestTenantConnectionsStayWithinTheQuota(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const clients, quota = 50, 20
		r := &connectionRace{Cluster: harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})}
		leader := r.Leader()
		leader.AddTenant("acme", api.TenantQuotaChanges{Connections: new(int64(quota))})
		ctx, cancel := context.WithCancel(inprocess.Context(t))
		var racing sync.WaitGroup
		defer racing.Wait()
		defer cancel()
		for i := range clients {
			racing.Go(func() { r.compete(ctx, i) })
		}
		progress := func() string {
			return fmt.Sprintf("%d connected, %d admitted, %d deferred", r.held.Load(), r.admitted.Load(), r.deferred.Load())
		}
		awaitMore := func(count *atomic.Int64) {
			goal := count.Load() + 2*clients
			harness.Await(t, 2*harness.Patience, func() bool { return count.Load() >= goal }, progress)
		}
		awaitMore(&r.admitted)
		leader.Kill()
		awaitMore(&r.admitted)
		leader.Restart()
		r.stay.Store(true)
		harness.Await(t, 2*harness.Patience, func() bool { return r.held.Load() >= quota }, progress)
		awaitMore(&r.deferred)
		for _, n := range r.Nodes {
			sessions, err := n.AdminOf("acme").SessionPage(ctx, api.SessionQuery{Limit: 1})
			r.Must(err)
			// The peak covers every state that the surviving nodes have had, which sampling would not.
			used, peak := n.ShowTenant("acme").Used.Connections, n.UsageOf("acme").PeakConnections
			if *sessions.Total != quota || used != quota || peak != quota || r.held.Load() != quota {
				t.Errorf("%s has %d sessions and counts %d connections, at most %d; %s", n.ID, *sessions.Total, used, peak, progress())
			}
		}
		leader.CLI("verify")
		t.Log(progress())
	})
}

func TestTenantQuotas(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
		n := c.Nodes[0]
		n.AddTenants("borealis")
		for _, part := range []struct {
			name string
			run  func(*harness.Node)
		}{{"counts", checkTenantCounts}, {"retained", checkTenantRetained}, {"rates", checkTenantRates}, {"queues", checkTenantQueues}} {
			inprocess.Run(t, part.name, func(t *testing.T) { c.In(t); part.run(n) })
		}
		if metrics := tenantRefusals(n, "borealis"); metrics != "" {
			t.Errorf("the neighbour was refused something: %v", metrics)
		}
	})
}

// tenantRefusals returns the quotas that have refused a tenant something, according to the metrics.
func tenantRefusals(n *harness.Node, tenant string) string {
	response, err := harness.HTTPClient(n.T, nil).Get("http://" + n.Health + "/metrics")
	n.Cluster.Must(err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	n.Cluster.Must(err)
	return strings.Join(regexp.MustCompile(`mqcluster_tenant_refusals_total\{.*tenant="`+tenant+`".*\} [1-9]`).FindAllString(string(text), -1), "\n")
}

func checkTenantCounts(n *harness.Node) {
	t, l := n.T, n.DeviceOf("small")
	n.AddTenant("small", api.TenantQuotaChanges{Connections: new(int64(2)), Sessions: new(int64(3)), Users: new(int64(1))})
	_, err := n.AdminOf("small").AddUser(inprocess.Context(t), api.UserAdd{Name: "small.second"})
	harness.Says(t, harness.AsJSON(err), "tenant_quota")
	for _, id := range []string{"d1", "d2", "d3"} {
		n.LeaveSubscribed("small", l, id, "a")
	}
	l.IsDeferred(t, harness.Clean("d4"))
	first, second := l.Must(t, harness.Persistent("d1", 3600)), l.Must(t, harness.Persistent("d2", 3600))
	l.IsDeferred(t, harness.Persistent("d3", 3600))
	n.CLI("tenant", "set", "small", "--connections", "1")
	n.Cluster.Must(errors.Join(first.Ping(), second.Ping()))
	l.Must(t, harness.Persistent("d1", 3600)) // A client can always replace its own connection.
	if got := n.ShowTenant("small"); got.Used != (api.TenantAmounts{Connections: 2, Sessions: 3, Users: 1}) || got.Quotas.Sessions != 3 {
		t.Errorf("the tenant is %+v", got)
	}
	harness.Says(t, tenantRefusals(n, "small"), "connections", "sessions")
}

func checkTenantRetained(n *harness.Node) {
	const quota, size = 16 << 10, 1 << 10
	t := n.T
	n.AddTenant("acme", api.TenantQuotaChanges{RetainedBytes: new(int64(quota))})
	flood, neighbour := n.DeviceOf("acme").Must(t, harness.Clean("d1")), n.DeviceOf("borealis").Must(t, harness.Clean("d1"))
	retains := func(topic, size int) bool {
		return flood.PublishReason(rawmqtt.Publish{Topic: fmt.Sprint("kept/", topic), Retain: true, Payload: make([]byte, size)}) < 0x80
	}
	accepted := 0
	for i := range 3 * quota / size {
		if retains(i, size) {
			accepted++
		}
		neighbour.Pub(fmt.Sprint("kept/", i), 1, true, strings.Repeat("x", size))
	}
	if used := n.ShowTenant("acme").Used.RetainedBytes; accepted > quota/size || used < quota || used > quota+2*size {
		t.Errorf("%d messages were accepted, and count as %d bytes", accepted, used)
	}
	_, err := n.AdminOf("acme").PutRetained(inprocess.Context(t), api.Message{Topic: "new", Text: "x"})
	harness.Says(t, harness.AsJSON(err), "tenant_quota")
	if !retains(0, 2*quota) || retains(1, size) {
		t.Error("replacements must work below twice the quota, and only there")
	}
	for i := range accepted {
		flood.Pub(fmt.Sprint("kept/", i), 1, true, "")
	}
	if used := n.ShowTenant("acme").Used.RetainedBytes; used != 0 || !retains(99, size) {
		t.Errorf("clearing everything left %d bytes, or no room", used)
	}
	neighbour.Sub(rawmqtt.Sub("kept/#", 1))
	neighbour.Messages(3*quota/size, harness.Patience)
}

// checkTenantRates has only a lower bound for the time, which a slow machine cannot violate.
func checkTenantRates(n *harness.Node) {
	const rate, size, users = 10, 1000, 3
	for tenant, quotas := range map[string]api.TenantQuotaChanges{
		"message-rate": {MessageRate: new(int64(rate))}, "byte-rate": {ByteRate: new(int64(rate * size))},
	} {
		n.AddTenant(tenant, quotas)
		var clients []*harness.Client
		for i := range users {
			name := fmt.Sprint(tenant, ".", i)
			n.PutUser(tenant, name, "all")
			clients = append(clients, n.As(name).Must(n.T, harness.Clean(name)))
		}
		// Each user sends only one second's worth, so only a limit for all of them together delays it.
		began := time.Now()
		for i := range users * rate {
			clients[i%users].Pub("a", 1, false, strings.Repeat("x", size))
		}
		if took := time.Since(began); took < 1500*time.Millisecond {
			n.T.Errorf("%s: three seconds' worth of messages took %v", tenant, took)
		}
	}
}

// checkTenantQueues floods first the tenant's own quota, and then the limit of the cluster.
func checkTenantQueues(n *harness.Node) {
	const size, flooded, spared = 32 << 10, 128, 24
	t := n.T
	n.AddTenant("flood", api.TenantQuotaChanges{QueueBytes: new(int64(8 * size))})
	fill := func(tenant, client string, count int) {
		n.LeaveSubscribed(tenant, n.DeviceOf(tenant), client, client+"/#")
		c := n.DeviceOf(tenant).Must(t, harness.Clean("publisher"))
		for i := range count {
			c.Pub(fmt.Sprint(client, "/", i), 1, false, strings.Repeat("x", size))
		}
	}
	awaitAtMost := func(limit int) (queued int) {
		harness.Await(t, harness.Patience, func() bool {
			sessions, err := n.AdminOf("flood").SessionPage(inprocess.Context(t), api.SessionQuery{Limit: api.MaxPageSize})
			n.Cluster.Must(err)
			queued = 0
			for _, s := range sessions.Items {
				queued += s.Queued
			}
			return queued <= limit
		}, func() string { return fmt.Sprintf("%d messages stay queued, want at most %d", queued, limit) })
		return queued
	}
	drain := func(tenant string, from, to int) {
		for i, p := range n.DeviceOf(tenant).Must(t, harness.Persistent("away", 3600)).Messages(to-from, harness.Patience) {
			if want := fmt.Sprint("away/", from+i); p.Topic != want {
				t.Fatalf("tenant %q received %s, want %s", tenant, p.Topic, want)
			}
		}
	}
	fill("borealis", "away", spared)
	fill("", "away", spared)
	fill("flood", "away", flooded)
	left := awaitAtMost(7) // The topics count too.
	if drain("flood", flooded-left, flooded); left == 0 {
		t.Error("the newest messages were dropped too")
	}

	// Each of these backlogs is shorter than the neighbour's, but their sum is the largest.
	n.CLI("tenant", "set", "flood", "--queue-bytes", "0")
	n.CLI("setting", "set", "queue.total_bytes", fmt.Sprint(flooded*size))
	for i := range 8 {
		fill("flood", fmt.Sprint("short", i), flooded/8)
	}
	awaitAtMost(flooded - 2*spared)
	drain("borealis", 0, spared)
	drain("", 0, spared)
	_, err := n.AdminOf("").SetTenant(inprocess.Context(t), api.TenantRequest{Name: "flood", Quotas: api.TenantQuotaChanges{QueueBytes: new(int64(size))}})
	harness.Says(t, harness.AsJSON(err), "force_required")
}

func TestTenantImportIsCheckedAsAWhole(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		n.CLI("tenant", "set", "acme", "--users", "150")
		n.CLI("user", "import", s.File("one.csv", "name\nacme.m1\n"), "--no-password", "--tenant", "acme")
		before := n.CLI("user", "list")
		var many strings.Builder
		for i := range 200 {
			fmt.Fprintln(&many, fmt.Sprint("device", i))
		}
		refuses := func(names, want string, flags ...string) {
			t.Helper()
			_, err := n.TryCLI("", append([]string{"user", "import", s.File("users.csv", "name\n"+names), "--no-password"}, flags...)...)
			harness.Says(t, fmt.Sprint(err), want)
		}
		refuses(many.String(), "exceed its limit", "--tenant", "acme")
		refuses(many.String(), "exceed its limit", "--tenant", "acme", "--dry-run")
		refuses(many.String()+"acme.m1\n", "another tenant")
		refuses("acme.m1\n", "another tenant")
		if after := n.CLI("user", "list"); after != before {
			t.Errorf("the users changed to\n%s", after)
		}
	})
}
