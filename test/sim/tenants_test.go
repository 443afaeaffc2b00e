package sim

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// withTenants adds two tenants to half of the plans, unless a subscriber of the park would receive their messages, which
// the park's events do not explain.
func (p *plan) withTenants() {
	for _, s := range p.load.subscribers {
		if slices.ContainsFunc(s.Subscriptions, func(s rawmqtt.Subscription) bool { return topics.Match(s.Filter, "tenants/acme/t/0") }) {
			return
		}
	}
	if rand.New(rand.NewPCG(p.seed, 64)).IntN(2) == 0 {
		p.tenants = []string{"acme", "beta"}
	}
}

// tenantCommands create the tenants, each with a user of its name that may do everything.
func (p *plan) tenantCommands() (items []*logpb.Item) {
	for _, name := range p.tenants {
		rules := []*logpb.Rule{{Allow: true, Action: uint32(auth.Both), Filter: "#"}}
		items = append(items,
			&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: name, Prefix: tenancy.DefaultPrefix(name)}}},
			&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: name}}, Tenant: name},
			&logpb.Item{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{Subject: tenancy.Subject(name, auth.Everyone), Rules: rules}}})
	}
	return items
}

func (p *process) ownerOf(c broker.Credentials) tenancy.Owner {
	u, _ := p.store.Policy().User(c.Username)
	return tenancy.OwnerOfRecord(u.Tenant)
}

func (w *crowd) startTenants(ctx context.Context) {
	random := crew{Rand: rand.New(rand.NewPCG(w.c.plan.seed, 65))}
	for _, name := range w.c.plan.tenants {
		t, err := transcript.StartTenant(ctx, w.c.rec, name, func() transcript.Endpoint {
			e := random.endpoint()
			e.Username, e.Dial = name, w.c.dial
			return e
		}, true)
		if w.c.tenants, w.pubs = append(w.c.tenants, t), append(w.pubs, t); err != nil {
			w.c.fail("the clients of tenant %s do not come in: %v", name, err)
		}
	}
}

// judgeTenants judges each tenant as if it were alone, and returns how many of their messages were acknowledged.
func (c *cluster) judgeTenants() (acked int) {
	for _, t := range c.tenants {
		report := judge.Check(t.Events(), judge.Options{MinAcked: 3, MinOwed: 3, MinDelayed: 1, FaultGrace: faultGrace, DrainGrace: drainGrace, OnlyQueuesRefuse: true})
		if acked += report.Stats.Acked; !report.OK() {
			c.fail("the clients of tenant %s complain: %s", t.Name, report)
		}
	}
	return acked
}
