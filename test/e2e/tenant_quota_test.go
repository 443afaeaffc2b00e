//go:build linux

package e2e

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
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// connectionRace has clients that compete for a tenant's connections.
type connectionRace struct {
	*Cluster
	held, admitted, deferred atomic.Int64
	stay                     atomic.Bool // Until it is set, an admitted client soon makes room for another.
}

func (r *connectionRace) compete(ctx context.Context, client int) {
	for attempt, retry := client, time.Tick(200*time.Millisecond); ctx.Err() == nil; attempt++ {
		<-retry
		c, ack, err := r.Nodes[attempt%len(r.Nodes)].deviceOf("acme").connect(r.t, rawmqtt.Connect{ClientID: fmt.Sprint("d", client), CleanStart: true})
		if err != nil {
			r.deferred.Add(1)
			continue
		}
		if ack.Reason != 0 {
			r.t.Errorf("client %d got %v, after which a device may give up", client, ack)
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
		r := &connectionRace{Cluster: NewCluster(t, Options{Flags: cheap})}
		leader := r.Leader()
		leader.addTenant("acme", api.TenantQuotaChanges{Connections: new(int64(quota))})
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
			await(t, 2*patience, func() bool { return count.Load() >= goal }, progress)
		}
		awaitMore(&r.admitted)
		leader.Kill()
		awaitMore(&r.admitted)
		leader.Restart()
		r.stay.Store(true)
		await(t, 2*patience, func() bool { return r.held.Load() >= quota }, progress)
		awaitMore(&r.deferred)
		for _, n := range r.Nodes {
			sessions, err := n.adminOf("acme").ListSessions(ctx, api.SessionRequest{})
			r.must(err)
			// The peak covers every state that the surviving nodes have had, which sampling would not.
			used, peak := n.showTenant("acme").Used.Connections, n.usageOf("acme").PeakConnections
			if len(sessions) != quota || used != quota || peak != quota || r.held.Load() != quota {
				t.Errorf("%s has %d sessions and counts %d connections, at most %d; %s", n.ID, len(sessions), used, peak, progress())
			}
		}
		leader.CLI("verify")
		t.Log(progress())
	})
}

func TestTenantQuotas(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1, Flags: cheap})
		n := c.Nodes[0]
		n.addTenants("borealis")
		for _, part := range []struct {
			name string
			run  func()
		}{{"counts", n.checkTenantCounts}, {"retained", n.checkTenantRetained}, {"rates", n.checkTenantRates}, {"queues", n.checkTenantQueues}} {
			inprocess.Run(t, part.name, func(t *testing.T) { c.In(t); part.run() })
		}
		if metrics := n.tenantRefusals("borealis"); metrics != "" {
			t.Errorf("the neighbour was refused something: %v", metrics)
		}
	})
}

// tenantRefusals returns the quotas that have refused a tenant something, according to the metrics.
func (n *Node) tenantRefusals(tenant string) string {
	response, err := httpClient(n.t, nil).Get("http://" + n.Health + "/metrics")
	n.cluster.must(err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	n.cluster.must(err)
	return strings.Join(regexp.MustCompile(`mqcluster_tenant_refusals_total\{.*tenant="`+tenant+`".*\} [1-9]`).FindAllString(string(text), -1), "\n")
}

func (n *Node) checkTenantCounts() {
	t, l := n.t, n.deviceOf("small")
	n.addTenant("small", api.TenantQuotaChanges{Connections: new(int64(2)), Sessions: new(int64(3)), Users: new(int64(1))})
	_, err := n.adminOf("small").AddUser(inprocess.Context(t), api.UserAdd{Name: "small.second"})
	says(t, asJSON(err), "tenant_quota")
	for _, id := range []string{"d1", "d2", "d3"} {
		n.leaveSubscribed("small", l, id, "a")
	}
	l.isDeferred(t, clean("d4"))
	first, second := l.must(t, persistent("d1", 3600)), l.must(t, persistent("d2", 3600))
	l.isDeferred(t, persistent("d3", 3600))
	n.CLI("tenant", "set", "small", "--connections", "1")
	n.cluster.must(errors.Join(first.Ping(), second.Ping()))
	l.must(t, persistent("d1", 3600)) // A client can always replace its own connection.
	if got := n.showTenant("small"); got.Used != (api.TenantAmounts{Connections: 2, Sessions: 3, Users: 1}) || got.Quotas.Sessions != 3 {
		t.Errorf("the tenant is %+v", got)
	}
	says(t, n.tenantRefusals("small"), "connections", "sessions")
}

func (n *Node) checkTenantRetained() {
	const quota, size = 16 << 10, 1 << 10
	t := n.t
	n.addTenant("acme", api.TenantQuotaChanges{RetainedBytes: new(int64(quota))})
	flood, neighbour := n.deviceOf("acme").must(t, clean("d1")), n.deviceOf("borealis").must(t, clean("d1"))
	retains := func(topic, size int) bool {
		return flood.publishReason(rawmqtt.Publish{Topic: fmt.Sprint("kept/", topic), Retain: true, Payload: make([]byte, size)}) < 0x80
	}
	accepted := 0
	for i := range 3 * quota / size {
		if retains(i, size) {
			accepted++
		}
		neighbour.Pub(fmt.Sprint("kept/", i), 1, true, strings.Repeat("x", size))
	}
	if used := n.showTenant("acme").Used.RetainedBytes; accepted > quota/size || used < quota || used > quota+2*size {
		t.Errorf("%d messages were accepted, and count as %d bytes", accepted, used)
	}
	_, err := n.adminOf("acme").PutRetained(inprocess.Context(t), api.Message{Topic: "new", Text: "x"})
	says(t, asJSON(err), "tenant_quota")
	if !retains(0, 2*quota) || retains(1, size) {
		t.Error("replacements must work below twice the quota, and only there")
	}
	for i := range accepted {
		flood.Pub(fmt.Sprint("kept/", i), 1, true, "")
	}
	if used := n.showTenant("acme").Used.RetainedBytes; used != 0 || !retains(99, size) {
		t.Errorf("clearing everything left %d bytes, or no room", used)
	}
	neighbour.Sub(rawmqtt.Sub("kept/#", 1))
	neighbour.Messages(3*quota/size, patience)
}

// checkTenantRates has only a lower bound for the time, which a slow machine cannot violate.
func (n *Node) checkTenantRates() {
	const rate, size, users = 10, 1000, 3
	for tenant, quotas := range map[string]api.TenantQuotaChanges{
		"message-rate": {MessageRate: new(int64(rate))}, "byte-rate": {ByteRate: new(int64(rate * size))},
	} {
		n.addTenant(tenant, quotas)
		var clients []*Client
		for i := range users {
			name := fmt.Sprint(tenant, ".", i)
			n.putUser(tenant, name, "all")
			clients = append(clients, n.as(name).must(n.t, clean(name)))
		}
		// Each user sends only one second's worth, so only a limit for all of them together delays it.
		began := time.Now()
		for i := range users * rate {
			clients[i%users].Pub("a", 1, false, strings.Repeat("x", size))
		}
		if took := time.Since(began); took < 1500*time.Millisecond {
			n.t.Errorf("%s: three seconds' worth of messages took %v", tenant, took)
		}
	}
}

// checkTenantQueues floods first the tenant's own quota, and then the limit of the cluster.
func (n *Node) checkTenantQueues() {
	const size, flooded, spared = 32 << 10, 128, 24
	t := n.t
	n.addTenant("flood", api.TenantQuotaChanges{QueueBytes: new(int64(8 * size))})
	fill := func(tenant, client string, count int) {
		n.leaveSubscribed(tenant, n.deviceOf(tenant), client, client+"/#")
		c := n.deviceOf(tenant).must(t, clean("publisher"))
		for i := range count {
			c.Pub(fmt.Sprint(client, "/", i), 1, false, strings.Repeat("x", size))
		}
	}
	awaitAtMost := func(limit int) (queued int) {
		await(t, patience, func() bool {
			sessions, err := n.adminOf("flood").ListSessions(inprocess.Context(t), api.SessionRequest{})
			n.cluster.must(err)
			queued = 0
			for _, s := range sessions {
				queued += s.Queued
			}
			return queued <= limit
		}, func() string { return fmt.Sprintf("%d messages stay queued, want at most %d", queued, limit) })
		return queued
	}
	drain := func(tenant string, from, to int) {
		for i, p := range n.deviceOf(tenant).must(t, persistent("away", 3600)).Messages(to-from, patience) {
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
	_, err := n.adminOf("").SetTenant(inprocess.Context(t), api.TenantRequest{Name: "flood", Quotas: api.TenantQuotaChanges{QueueBytes: new(int64(size))}})
	says(t, asJSON(err), "force_required")
}

func TestTenantImportIsCheckedAsAWhole(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		n.CLI("tenant", "set", "acme", "--users", "150")
		n.CLI("user", "import", s.file("one.csv", "name\nacme.m1\n"), "--no-password", "--tenant", "acme")
		before := n.CLI("user", "list")
		var many strings.Builder
		for i := range 200 {
			fmt.Fprintln(&many, fmt.Sprint("device", i))
		}
		refuses := func(names, want string, flags ...string) {
			t.Helper()
			_, err := n.TryCLI("", append([]string{"user", "import", s.file("users.csv", "name\n"+names), "--no-password"}, flags...)...)
			says(t, fmt.Sprint(err), want)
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
