package bootstrap

import (
	"errors"
	"io"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// PartialRestore selects the records of a backup to import into a running cluster.
type PartialRestore struct {
	Users, ACLs, Retained bool
	// Filter is a topic filter that selects retained messages, with a tenant's short names if that is the Owner. If it is
	// empty, all are selected.
	Filter string
	// Owner, if it is valid, selects the records of one tenant or of the park.
	Owner tenancy.Owner
	// UserNames, if there are any, select those users and their own rules.
	UserNames []string
	// DryRun asks only for the outcomes.
	DryRun bool
	// Overwrite replaces objects in the cluster that differ from those in the backup.
	Overwrite bool
	// Tenants are those in the backup; see NoteTenant.
	Tenants tenancy.Prefixes
}

// The limits of one import batch, which are well below those of the admin API.
const (
	maxBatchRecords = 500
	maxBatchBytes   = 2 << 20
)

// ReadImportBatches reads a backup and passes the selected records to send in batches. backupTime is the backup's
// cluster time. Damage is detected only at the end of the stream, so the caller should verify it first.
func ReadImportBatches(in io.Reader, want PartialRestore, backupTime time.Time, send func(api.ImportBatch) error) error {
	for prefix, tenant := range want.Tenants {
		if want.Owner == tenancy.OwnerNamed(tenant) {
			want.Filter = tenancy.NewNamespace(tenant, prefix).Filter(want.Filter)
		}
	}
	empty := api.ImportBatch{Overwrite: want.Overwrite, DryRun: want.DryRun}
	batch := empty
	records, bytes := 0, 0
	flush := func() error {
		if records == 0 {
			return nil
		}
		err := send(batch)
		batch, records, bytes = empty, 0, 0
		return err
	}
	_, err := backup.Read(in, func(k, v []byte) error {
		p, err := fsm.ReadPart(k, v)
		if err != nil || !want.addIfSelected(&batch, p, backupTime) {
			return err
		}
		records, bytes = records+1, bytes+len(k)+len(v)
		if records < maxBatchRecords && bytes < maxBatchBytes {
			return nil
		}
		return flush()
	})
	return errors.Join(err, flush())
}

// NoteTenant adds a backup record to Tenants if it is one. That needs an earlier pass, because tenants follow their data.
func (w PartialRestore) NoteTenant(k, v []byte) error {
	p, err := fsm.ReadPart(k, v)
	if p.Tenant != nil {
		w.Tenants[p.Tenant.Prefix] = p.Tenant.Name
	}
	return err
}

// addIfSelected appends a backup record to the batch if w selects it, and reports whether it did.
func (w PartialRestore) addIfSelected(b *api.ImportBatch, p fsm.Part, backupTime time.Time) bool {
	switch {
	case !w.selectsOwnerAndName(p):
		return false
	case p.User != nil && w.Users:
		if (auth.User{Source: p.User.Origin.GetSource()}).Borrowed() {
			return false // an import would make this backend's user a local one; its next login recreates it
		}
		u := api.ImportUser{Name: p.User.Name, Hash: p.User.Hash, Disabled: p.User.Disabled, Roles: slices.Concat(p.User.Roles, p.User.Origin.GetRoles())}
		if p.User.ExpiresAt != 0 {
			u.Expires = time.UnixMilli(p.User.ExpiresAt)
		}
		u.Tenant, u.Description = p.User.Tenant, p.User.Description
		b.Users = append(b.Users, u)
	case p.ACL != nil && w.ACLs:
		acl := api.Acl{Subject: p.ACL.Subject}
		for _, r := range p.ACL.Rules {
			acl.Rules = append(acl.Rules, auth.Rule{Allow: r.Allow, Action: auth.Action(r.Action), Filter: r.Filter}.String())
		}
		b.Acls = append(b.Acls, acl)
	case p.Retained != nil && w.Retained && (w.Filter == "" || topics.Match(w.Filter, p.Retained.Topic)):
		return w.addRetained(b, p.Retained, backupTime)
	default:
		return false
	}
	return true
}

// selectsOwnerAndName reports whether a record passes Owner and UserNames.
func (w PartialRestore) selectsOwnerAndName(p fsm.Part) bool {
	var tenant, subject string
	switch {
	case p.User != nil:
		tenant, subject = p.User.Tenant, auth.UserSubject(p.User.Name)
	case p.ACL != nil:
		tenant, subject = tenancy.SplitSubject(p.ACL.Subject)
	case p.Retained != nil && len(w.Tenants) > 0:
		tenant = w.Tenants.TenantOf(p.Retained.Topic)
	}
	isNamed := slices.ContainsFunc(w.UserNames, func(name string) bool { return auth.UserSubject(name) == subject })
	return (!w.Owner.IsValid() || w.Owner == tenancy.OwnerOfRecord(tenant)) && (len(w.UserNames) == 0 || isNamed)
}

// addRetained appends m with the lifetime that it had left at backupTime. It reports false if m had expired.
func (w PartialRestore) addRetained(b *api.ImportBatch, m *session.Message, backupTime time.Time) bool {
	out := api.ImportMessage{Topic: m.Topic, Payload: m.Payload, Properties: m.Properties, QoS: m.QoS, Retain: true}
	if len(w.Tenants) > 0 {
		out.Tenant = w.Tenants.TenantOf(m.Topic)
	}
	if m.ExpiresAt != 0 {
		left := m.ExpiresAt - backupTime.UnixMilli()
		if left <= 0 {
			return false
		}
		out.Expiry = new(uint32((left + 999) / 1000))
	}
	b.Retained = append(b.Retained, out)
	return true
}
