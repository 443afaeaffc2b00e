package tenants

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// Definition is a tenant in a file for mqcluster apply.
type Definition struct {
	Prefix string `yaml:"prefix" doc:"Prefix under which the park sees the tenant's topics; it cannot change (default: tenants/NAME/)."`
	Quotas Quotas `yaml:"quotas,always" doc:"Limits of the tenant; 0 means no limit."`
	// These are set only for an export. A file that is read has their entries among those of the park; see nested.go.
	ACLs  map[string][]auth.Rule `yaml:"acls" doc:"ACL rules by subject, with the topics that the tenant's devices use."`
	Users map[string]access.User `yaml:"users" doc:"The tenant's users by name, which must be unique in the cluster."`

	acls  []manifest.Entry[[]auth.Rule] // nil if the file omits the key
	users []manifest.Entry[access.User] // likewise
}

// Quotas are the limits of a tenant. An export has all of them, so that it does not depend on the defaults.
type Quotas struct {
	Connections   int        `yaml:"connections,always" doc:"Connected clients (default: 1000)."`
	Sessions      int        `yaml:"sessions,always" doc:"Sessions, connected or offline (default: 10000)."`
	Users         int        `yaml:"users,always" doc:"Stored users (default: 10000)."`
	RetainedBytes units.Size `yaml:"retained_bytes,always" doc:"Size of the retained messages (default: 64MiB)."`
	QueueBytes    units.Size `yaml:"queue_bytes,always" doc:"Size of the queued messages (default: no limit)."`
	MessageRate   int        `yaml:"message_rate,always" doc:"Published messages per second on each node (default: 0)."`
	ByteRate      units.Size `yaml:"byte_rate,always" doc:"Published bytes per second on each node (default: 0)."`
}

// These bounds keep sums of quotas from overflowing.
const (
	maxCountQuota = 1_000_000_000
	maxSizeQuota  = units.Size(1 << 50)
)

func (q *Quotas) update(c api.TenantQuotaChanges) {
	for to, from := range map[*int]*int64{&q.Connections: c.Connections, &q.Sessions: c.Sessions, &q.Users: c.Users, &q.MessageRate: c.MessageRate} {
		if from != nil {
			*to = int(max(min(*from, maxCountQuota+1), -1)) // An invalid value stays invalid in 32 bits.
		}
	}
	for to, from := range map[*units.Size]*int64{&q.RetainedBytes: c.RetainedBytes, &q.QueueBytes: c.QueueBytes, &q.ByteRate: c.ByteRate} {
		if from != nil {
			*to = units.Size(*from)
		}
	}
}

func validate(name string, d *Definition) error {
	q := d.Quotas
	counts, sizes := []int{q.Connections, q.Sessions, q.Users, q.MessageRate}, []units.Size{q.RetainedBytes, q.QueueBytes, q.ByteRate}
	if slices.Min(counts) < 0 || slices.Max(counts) > maxCountQuota || slices.Min(sizes) < 0 || slices.Max(sizes) > maxSizeQuota {
		return fmt.Errorf("a quota is out of range: use 0 for no limit, or up to %d for a number and %s for a size", maxCountQuota, maxSizeQuota)
	}
	return tenancy.CheckPrefix(cmp.Or(d.Prefix, tenancy.DefaultPrefix(name)))
}

func definitionOf(t *fsm.Tenant) *Definition {
	q := t.Quotas
	return &Definition{Prefix: t.Prefix, Quotas: Quotas{
		Connections: int(q.GetConnections()), Sessions: int(q.GetSessions()), Users: int(q.GetUsers()), MessageRate: int(q.GetMessageRate()),
		RetainedBytes: units.Size(q.GetRetainedBytes()), QueueBytes: units.Size(q.GetQueueBytes()), ByteRate: units.Size(q.GetByteRate()),
	}}
}

// command returns the command that stores d. Without a prefix, a tenant that exists among now keeps its own.
func (d *Definition) command(name string, now fsm.Tenants) *logpb.TenantPut {
	q, prefix := d.Quotas, tenancy.DefaultPrefix(name)
	if t := now.Get(name); t != nil {
		prefix = t.Prefix
	}
	return &logpb.TenantPut{
		Name: name, Prefix: cmp.Or(d.Prefix, prefix),
		NoDefaultRules: slices.ContainsFunc(d.acls, func(e manifest.Entry[[]auth.Rule]) bool { return e.Name == auth.Everyone }),
		Quotas: &logpb.TenantQuotas{
			Connections: int64(q.Connections), Sessions: int64(q.Sessions), Users: int64(q.Users), MessageRate: int64(q.MessageRate),
			RetainedBytes: int64(q.RetainedBytes), QueueBytes: int64(q.QueueBytes), ByteRate: int64(q.ByteRate),
		},
	}
}

// Kind defines how tenants are read from a file, compared, stored and exported. Reading and checking a file need no s.
func Kind(s *Service) *resource.Kind[Definition] {
	return &resource.Kind[Definition]{
		Section: manifest.Section[Definition]{
			Kind: fsm.KindTenant, Key: "tenants", Help: "Tenants by name, each with its own ACL rules and users.", OmitEmpty: true,
			Default:   Definition{Quotas: Quotas{Connections: 1000, Sessions: 10_000, Users: 10_000, RetainedBytes: 64 << 20}},
			CheckName: tenancy.CheckName, Validate: validate, AfterRead: flatten, BeforeWrite: nest,
			ExportValue: access.ACLKind.ExportValue, AdjustSchema: adjustSchema,
		},
		Names: func(now fsm.Objects) (names []string) {
			for _, t := range now.Tenants.List() {
				if !t.Removing {
					names = append(names, t.Name)
				}
			}
			return names
		},
		Get: func(now fsm.Objects, name string) (*Definition, error) {
			return definitionOf(now.Tenants.Get(name)), nil
		},
		Remove: removeCommand, NotFound: fault.TenantNotFound, Compare: s.compare, CheckAll: checkTenants,
		Review: func(_ *resource.Plan, _ *resource.Change, next *Definition) error {
			if next == nil {
				return errors.New("apply never removes a tenant: list it again, or use mqcluster tenant suspend and mqcluster tenant remove")
			}
			return nil
		},
	}
}

// compare puts in c how next differs from the stored tenant, and what the change deletes or exposes.
func (s *Service) compare(ctx context.Context, p *resource.Plan, c *resource.Change, next *Definition) error {
	put, old := next.command(c.Name, p.Now.Tenants), p.Now.Tenants.Get(c.Name)
	item := &logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: put}}
	if _, err := p.Now.Tenants.After(put); err != nil {
		return err
	}
	if old == nil {
		c.Items, c.Details = []*logpb.Item{item}, append([]string{"prefix: " + put.Prefix}, manifest.Differences(nil, &next.Quotas, false)...)
		warnOfUserNames(p, c)
		return reviewPrefix(p, c, tenancy.NewNamespace(c.Name, put.Prefix))
	}
	if c.Details = manifest.Differences(&definitionOf(old).Quotas, &next.Quotas, true); len(c.Details) > 0 {
		c.Items = []*logpb.Item{item}
	}
	if was, is := old.Quotas.GetQueueBytes(), put.Quotas.QueueBytes; is != 0 && (was == 0 || is < was) {
		queued, err := s.queuedRPC.CallLeader(ctx, cluster.None{})
		if queued[c.Name] > is {
			c.Loss = fault.LossByTenantQuota.New(c.Name, units.Size(queued[c.Name]).Rounded())
		}
		return fault.As(fault.Unavailable, err)
	}
	return nil
}

// warnOfUserNames lists the users whose names the administrators of a new tenant may choose, and so can find out.
func warnOfUserNames(p *resource.Plan, c *resource.Change) {
	var names []string
	prefix := tenancy.UserPrefix(c.Name)
	for u := range p.Now.Policy.EachUser {
		if strings.HasPrefix(u.Name, prefix) {
			names = append(names, u.Name)
		}
	}
	if slices.Sort(names); len(names) > 0 {
		p.Warn(c.Line, fault.UsersHaveTenantPrefix.New(prefix, c.Name, resource.SummarizeNames(names)))
	}
}

// reviewPrefix looks for the park's data and permissions under the prefix of a new tenant.
func reviewPrefix(p *resource.Plan, c *resource.Change, n *tenancy.Namespace) (err error) {
	view := p.Store.View()
	defer func() { err = errors.Join(err, view.Close()) }()
	for _, prefix := range []string{n.Prefix, n.SystemPrefix} {
		var inUse error
		err := view.Retained(prefix+"+/#", nil, view.Pos(), func(session.Pos, *session.Message) bool {
			inUse = fault.TenantPrefixInUse.New(prefix)
			return false
		})
		if err = cmp.Or(err, inUse); err != nil {
			return err
		}
		for _, h := range p.Now.Catalogue.Overlapping(prefix + "+/#") {
			if p.Now.Catalogue.Stream(h.Messages).Count > 0 {
				c.Loss = fault.TenantWouldReadHistory.New(h.Name, prefix, n.Name)
			}
		}
	}
	for _, warning := range describeReach(p.Now, n) {
		p.Warn(c.Line, warning)
	}
	return nil
}

// checkTenants refuses tenants that overlap or are too many, and warns if they can together exceed a limit of the cluster.
func checkTenants(_ context.Context, p *resource.Plan) {
	all, entries := p.Now.Tenants, manifest.Entries[Definition](p.File, fsm.KindTenant)
	for _, e := range entries {
		var err error
		if all, err = all.After(e.Value.command(e.Name, all)); err != nil {
			p.Fail(e.Line, err)
		}
	}
	if p.Store == nil || len(entries) == 0 {
		return
	}
	var retained, queued uint64
	for _, t := range all.List() {
		retained += uint64(cmp.Or(t.Quotas.GetRetainedBytes(), int64(maxSizeQuota)))
		queued += uint64(t.Quotas.GetQueueBytes())
	}
	limits := p.Store.Limits()
	if limits.RetainedBytes != 0 && retained > limits.RetainedBytes {
		p.Warn(0, fault.RetainedQuotasTooLarge.New())
	}
	if queued > limits.TotalBytes {
		p.Warn(0, fault.QueueQuotasTooLarge.New())
	}
}
