package fsm

import (
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestDeviceHasTheRolesOfItsOwnLogin(t *testing.T) {
	r := newTape(t)
	r.mustApply(tenantItem("acme", nil))
	for _, role := range []string{"meter", "panel"} {
		c := &logpb.UserLearn{Name: "fleet", Add: "hash", Client: new(role + "1"), Origin: &logpb.Origin{Source: auth.FromHTTP, Roles: []string{role}}}
		r.mustApply(&logpb.Item{Tenant: "acme", Kind: &logpb.Item_UserLearn{UserLearn: c}})
	}
	d := Device{Client: "$tenant/acme/meter1", Device: &logpb.Device{User: "fleet"}}
	if p := r.store.Policy(); !d.HasRole(p, "meter") || d.HasRole(p, "panel") {
		t.Error("the meter has the roles of the client that logged in last")
	}
}
