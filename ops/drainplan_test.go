package ops

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
)

func TestPlanDrain(t *testing.T) {
	status := func(up, ready bool) api.Status {
		return api.Status{Leader: "a", Members: []api.Member{
			{Node: "a", Role: api.RoleLeader, Up: true, Ready: true, Clients: 5},
			{Node: "b", Role: api.RoleVoter, Up: up, Ready: up, Clients: 7},
			{Node: "c", Role: api.RoleNonVoter, Up: true, Ready: ready, Clients: 9},
		}}
	}
	got := planDrain(status(true, true), "a", 10*time.Second)
	want := api.DrainPlan{Node: "a", Clients: 5, Leads: true, Others: []api.ClientsOf{{Node: "b", Clients: 7}, {Node: "c", Clients: 9}}, Timeout: 10, Warnings: []string{}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	for _, tt := range []struct {
		up, ready bool
		node      string
		warnings  int
	}{
		{false, true, "a", 1},  // no heir
		{false, false, "a", 1}, // nobody
		{false, true, "b", 1},  // it is down
		{true, false, "b", 1},  // one is left
	} {
		if got := planDrain(status(tt.up, tt.ready), tt.node, time.Second); len(got.Warnings) != tt.warnings {
			t.Errorf("%+v: %q", tt, got.Warnings)
		}
	}
}
