package fsm

import (
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// userCreators has each command that can create a user, for a tenant or for the park.
var userCreators = map[string]func(r *tape, tenant, name string) error{
	"put": func(r *tape, tenant, name string) error { return r.admin("a", tenantUser(tenant, name)).Err },
	"file": func(r *tape, tenant, name string) error {
		change := &logpb.ObjectChange{Kind: KindUser, Name: name, Items: []*logpb.Item{tenantUser(tenant, name)}}
		return r.admin("a", &logpb.Item{Kind: &logpb.Item_Apply{Apply: &logpb.Apply{Changes: []*logpb.ObjectChange{change}}}}).Err
	},
	"old broker": func(r *tape, tenant, name string) error {
		c := &logpb.UserLearn{Name: name, Hash: new("hash"), Origin: &logpb.Origin{Source: auth.FromBroker}}
		return r.admin("a", &logpb.Item{Tenant: tenant, Kind: &logpb.Item_UserLearn{UserLearn: c}}).Err
	},
	"HTTP backend": func(r *tape, tenant, name string) error {
		c := &logpb.UserLearn{Name: name, Add: "hash", Client: new("c"), Origin: &logpb.Origin{Source: auth.FromHTTP}}
		return r.admin("a", &logpb.Item{Tenant: tenant, Kind: &logpb.Item_UserLearn{UserLearn: c}}).Err
	},
	"enrolment": func(r *tape, tenant, name string) error {
		code := &logpb.TokenPut{Id: tenant + "/" + name, Hash: codeHash(), ExpiresAt: 1 << 60, Uses: 1, Enrolment: &logpb.Enrolment{Group: "g"}}
		r.mustApply(&logpb.Item{Tenant: tenant, Kind: &logpb.Item_TokenPut{TokenPut: code}})
		return r.enrols(code.Id, name, "key")
	},
}

// tapeWithFormerUsers has removed a user of the park, two that were moved into acme, and the tenants gone and typo.
func tapeWithFormerUsers(t *testing.T, level uint32) *tape {
	r := newTapeAt(t, level)
	for _, name := range []string{"acme", "beta", "gone", "typo"} {
		r.mustApply(tenantItem(name, nil))
	}
	for _, name := range []string{"parked", "moved", "own", "left"} {
		r.mustApply(tenantUser("", name))
	}
	r.mustApply(moveItem("acme", false, "moved", "own"))
	r.mustApply(moveItem("gone", false, "left"))
	for _, name := range []string{"parked", "moved", "own"} {
		r.mustApply(&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: name}}})
	}
	r.removeTenant("gone")
	r.removeTenant("typo")
	return r
}

func TestNoCommandCreatesAUserWithATenantsName(t *testing.T) {
	for way, create := range userCreators {
		r := tapeWithFormerUsers(t, Level)
		for _, c := range []struct{ tenant, name, owner string }{
			{"", "moved", "acme"}, {"beta", "moved", "acme"}, {"", "acme.new", "acme"}, {"", "left", "gone"},
			{"", "parked", ""}, {"acme", "own", ""}, {"acme", "acme.new", ""}, {"", "typo.new", ""}, {"", "acmeter", ""},
		} {
			err := create(r, c.tenant, c.name)
			if created := r.store.User(c.name) != nil; created != (c.owner == "") {
				t.Errorf("%s, %+v: created is %t: %v", way, c, created, err)
			} else if !created && (fault.From(err).Code != fault.TenantOwnsName || fault.From(err).Args["tenant"] != c.owner) {
				t.Errorf("%s, %+v: %v", way, c, err)
			}
		}
		r.checkReplay(7)

		if err := create(tapeWithFormerUsers(t, levelV050), "", "moved"); err != nil {
			t.Errorf("%s: a log of release 0.5.0 replays differently: %v", way, err)
		}
	}
}

func TestOperatorGivesATenantsNameANewOwner(t *testing.T) {
	r := tapeWithFormerUsers(t, Level)
	r.wantRefusal(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "moved", Update: true}}}, fault.UserNotFound)
	for _, name := range []string{"moved", "left", "acme.x"} {
		r.mustApply(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: name, Create: true, TakeName: true}}})
		r.mustApply(tenantUser("", name)) // An import may change the user from now on.
	}
}
