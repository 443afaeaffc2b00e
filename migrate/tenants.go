package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"regexp"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// splitMounts moves the listeners of each mount point into a plan of their own, and leaves p with those of the park.
func (p *Plan) splitMounts() {
	listeners, plans := p.cfg.Listeners, map[string]*Plan{"": p}
	p.cfg.Listeners = nil
	for _, l := range listeners {
		m := plans[l.MountPoint]
		if m == nil {
			m = newPlan(p.file, p.files, p.now)
			m.tenant, m.mountPoint, m.imported = p.chooseTenantName(l.MountPoint), l.MountPoint, p.imported
			m.cfg = new(*p.cfg)
			m.cfg.Listeners = nil
			plans[l.MountPoint], p.mounts = m, append(p.mounts, m)
		}
		m.cfg.Listeners = append(m.cfg.Listeners, l)
	}
}

func (p *Plan) withMounts() []*Plan { return append([]*Plan{p}, p.mounts...) }

var notInTenantName = regexp.MustCompile(`[^a-z0-9]+`)

// chooseTenantName derives a name from a mount point. It adds a checksum if the name would be invalid or is taken.
func (p *Plan) chooseTenantName(mountPoint string) string {
	name := strings.Trim(notInTenantName.ReplaceAllString(strings.ToLower(mountPoint), "-"), "-")
	name = strings.TrimPrefix(name, "tenants-")
	if tenancy.CheckName(name) != nil || slices.ContainsFunc(p.mounts, func(m *Plan) bool { return m.tenant == name }) {
		return fmt.Sprintf("%.23s-%08x", cmp.Or(name, "tenant"), crc32.ChecksumIEEE([]byte(mountPoint)))
	}
	return name
}

// planTenants decides which mount points become tenants. The listeners of the others are left out, because in the park
// their clients would no longer be confined to the prefix.
func (p *Plan) planTenants() {
	for _, m := range p.mounts {
		if m.mountErr = p.checkMount(m); m.mountErr != nil {
			p.rejected[mosquitto.MountKey(m.mountPoint)] = "no tenant is created, and the listener's own users, rules and sessions are left out: " + m.mountErr.Error()
			continue
		}
		p.tenants = append(p.tenants, m)
		m.addNote(mosquitto.Taken, "prefix "+m.mountPoint, "a new tenant gets no quotas, as in mosquitto: set them with mqcluster tenant set "+m.tenant)
	}
}

// checkMount returns why the mount point of m cannot become a tenant.
func (p *Plan) checkMount(m *Plan) error {
	if err := tenancy.CheckPrefix(m.mountPoint); err != nil {
		return err
	}
	rules := 0
	for _, l := range m.acls {
		rules += len(l.Rules)
	}
	switch {
	case len(m.listenerValues(dynsecFile))+len(m.listenerValues(unknownPlugin)) > 0:
		return errors.New("a plugin controls its users and permissions: use a password_file and an acl_file, or create the tenant with mqcluster tenant set")
	case rules > fsm.MaxTenantRules:
		return fmt.Errorf("it needs %d rules, and a tenant can have %d: replace the users' topic lines with patterns", rules, fsm.MaxTenantRules)
	case len(p.tenants) == fsm.MaxTenants:
		return fmt.Errorf("a cluster can have %d tenants: import the others into another cluster", fsm.MaxTenants)
	}
	for _, t := range p.tenants {
		if strings.HasPrefix(t.mountPoint, m.mountPoint) || strings.HasPrefix(m.mountPoint, t.mountPoint) {
			return fmt.Errorf("it overlaps the mount point %s: change one of them", t.mountPoint)
		}
	}
	for _, u := range m.users {
		if len(p.plansWithUser(u.Name)) > 1 {
			return fmt.Errorf("user %.80s also belongs to a listener without this mount point: use per_listener_settings, and give this listener files with its own user names", u.Name)
		}
	}
	return nil
}

func (p *Plan) plansWithUser(name string) []*Plan {
	return slices.DeleteFunc(p.withMounts(), func(m *Plan) bool {
		_, known := m.userIndex[name]
		return !known
	})
}

// sessionOwner returns the plan that gets a session: that of its user or, failing that, of its port.
func (p *Plan) sessionOwner(c *mosquitto.Client) (*Plan, error) {
	if len(p.mounts) == 0 {
		return p, nil
	}
	owners := p.plansWithUser(c.User)
	if len(owners) == 0 {
		owners = p.withMounts()
	}
	owners = slices.DeleteFunc(owners, func(m *Plan) bool {
		return !slices.ContainsFunc(m.cfg.Listeners, func(l mosquitto.Listener) bool { return c.Port == 0 || c.Port == l.Port }) ||
			slices.ContainsFunc(c.Subscriptions, func(s mosquitto.Subscription) bool { return !strings.HasPrefix(s.Filter, m.mountPoint) })
	})
	switch {
	case len(owners) != 1:
		return nil, errors.New("its user, port and subscriptions do not identify its mount point: the client must subscribe again")
	case owners[0].mountErr != nil:
		return nil, errors.New("its listener is left out: see the line mount_point " + owners[0].mountPoint)
	}
	return owners[0], nil
}

// createTenant creates the tenant of m without quotas. One that exists with the same prefix keeps its own.
func (s *importSender) createTenant(m *Plan) error {
	ctx, done := s.newContext()
	defer done()
	if old, err := s.client.ShowTenant(ctx, m.tenant); err == nil {
		if old.Prefix != m.mountPoint || old.State != api.TenantActive {
			return fmt.Errorf("the cluster has a tenant of that name, which is %s and has the prefix %s: see mqcluster tenant show", old.State, old.Prefix)
		}
		m.notes = slices.DeleteFunc(m.notes, func(n mosquitto.Note) bool { return n.Text == "prefix "+m.mountPoint })
		m.addNote(mosquitto.NotNeeded, "prefix "+m.mountPoint, "the tenant exists, and its quotas also apply to what is imported: see mqcluster tenant show "+m.tenant)
		return nil
	}
	none := new(int64)
	quotas := api.TenantQuotaChanges{Connections: none, Sessions: none, Users: none, RetainedBytes: none, QueueBytes: none}
	_, err := s.client.SetTenant(ctx, api.TenantRequest{Name: m.tenant, Prefix: m.mountPoint, Quotas: quotas, IfVersion: "0"})
	if err != nil && fault.From(err).Code == fault.ForceRequired {
		// The import has no flag for that confirmation, because it would hand over data that the operator has not seen.
		return fmt.Errorf("the tenant could read messages that a history has recorded: confirm that with mqcluster tenant set %s --prefix %q, "+
			"which also takes its quotas, and import again", m.tenant, m.mountPoint)
	}
	if err != nil {
		return err
	}
	m.imported["tenants"]++
	return nil
}

// mergeTenantReports adds the tenants' report lines and denied subjects to those of the park.
func (p *Plan) mergeTenantReports() {
	for _, m := range p.tenants {
		m.markRejectedNotes()
		for _, n := range slices.Concat(m.notes, m.outcomes) {
			n.Why = "tenant " + m.tenant + ": " + tenantCommands.ReplaceAllString(n.Why, "$0 --tenant "+m.tenant)
			n.Why = strings.Replace(n.Why, " '"+tenancy.Subject(m.tenant, ""), " '", 1) // A node quotes stored subjects.
			p.outcomes = append(p.outcomes, n)
		}
		for subject := range m.denied {
			p.denied[tenancy.Subject(m.tenant, subject)] = true
		}
	}
}

// tenantCommands matches the commands that the report suggests, and that would act on the park without --tenant.
var tenantCommands = regexp.MustCompile(`mqcluster (acl [gs]et|user add|session end)`)
