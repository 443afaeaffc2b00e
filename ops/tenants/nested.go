package tenants

import (
	"reflect"
	"slices"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

// A file nests each tenant's ACLs and users in its entry. They are stored like the park's, so they are moved to the
// sections acls and users after a file is read, and back before one is written. Owners and pruning then apply to them too.

// ReadKey reads p if it is a nested section, and reports whether it is.
func (d *Definition) ReadKey(r *manifest.Reader, p manifest.Pair) bool {
	switch p.Key {
	case access.ACLKind.Key:
		d.acls = access.ACLKind.ReadNested(r, p)
	case access.UserKind.Key:
		d.users = access.UserKind.ReadNested(r, p)
	default:
		return false
	}
	return true
}

func flatten(r *manifest.Reader, f *manifest.File) {
	tenants := manifest.Entries[Definition](f, fsm.KindTenant)
	if len(tenants) == 0 {
		return
	}
	for _, t := range tenants {
		acls := slices.Clone(t.Value.acls)
		for i := range acls {
			acls[i].Name = tenancy.Subject(t.Name, acls[i].Name)
		}
		for i := range t.Value.users {
			t.Value.users[i].Value.Tenant = t.Name
		}
		manifest.AddNested(f, fsm.KindACL, t.Name, acls)
		manifest.AddNested(f, fsm.KindUser, t.Name, t.Value.users)
	}
	lines := map[string]int{}
	for _, u := range manifest.Entries[access.User](f, fsm.KindUser) {
		if line, taken := lines[u.Name]; taken {
			r.Fail(u.Line, fault.FileUserTwice.New(u.Name, line))
		}
		lines[u.Name] = u.Line
	}
}

func nest(f *manifest.File) {
	tenants, byName := manifest.Entries[Definition](f, fsm.KindTenant), map[string]*Definition{}
	for i := range tenants {
		d := &tenants[i].Value
		// A new tenant gets rules for *, which the export must remove if this one has none.
		d.ACLs, d.Users = map[string][]auth.Rule{auth.Everyone: nil}, map[string]access.User{}
		byName[tenants[i].Name] = d
	}
	// The objects of a tenant that is being removed are left out.
	acls := slices.DeleteFunc(manifest.Entries[[]auth.Rule](f, fsm.KindACL), func(e manifest.Entry[[]auth.Rule]) bool {
		tenant, subject := tenancy.SplitSubject(e.Name)
		if d := byName[tenant]; d != nil {
			d.ACLs[subject] = e.Value
		}
		return tenant != ""
	})
	users := slices.DeleteFunc(manifest.Entries[access.User](f, fsm.KindUser), func(e manifest.Entry[access.User]) bool {
		if d := byName[e.Value.Tenant]; d != nil {
			d.Users[e.Name] = e.Value
		}
		return e.Value.Tenant != ""
	})
	manifest.SetEntries(f, fsm.KindACL, acls)
	manifest.SetEntries(f, fsm.KindUser, users)
}

func adjustSchema(t reflect.Type, s manifest.Object) manifest.Object {
	if t == reflect.TypeFor[map[string][]auth.Rule]() {
		return manifest.SchemaOf(t, access.ACLKind.AdjustSchema)
	}
	return access.UserKind.AdjustSchema(t, s)
}
