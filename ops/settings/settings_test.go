package settings

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func newService(t *testing.T) (*Service, *opstest.Node) {
	n := opstest.NewNode(t)
	return &Service{Store: n.Store, Changes: n.Changes}, n
}

func TestOfflineRoleThatNobodyHas(t *testing.T) {
	const key = "alarms.offline_roles"
	s, n := newService(t)
	n.MustPropose(access.UserItem(&logpb.UserPut{Name: "u", Roles: []string{"sensor"}, SetRoles: true}))
	for range 2 {
		got, err := s.SetSetting(t.Context(), api.SettingChange{Key: key, Value: "sensor, sensr"})
		if err != nil || len(got.Warnings) != 1 || !strings.HasPrefix(got.Warnings[0], `no user has the role "sensr"`) {
			t.Errorf("got %q, %v", got.Warnings, err)
		}
	}
	for _, r := range []api.SettingChange{{Key: key, Value: "none"}, {Key: key, Unset: true}, {Key: "queue.qos0", Value: "on"}} {
		if got, err := s.SetSetting(t.Context(), r); err != nil || got.Warnings != nil {
			t.Errorf("%+v: %q, %v", r, got.Warnings, err)
		}
	}
}

func TestSetSetting(t *testing.T) {
	const key = "queue.max_age"
	s, n := newService(t)
	for _, step := range []struct {
		api.SettingChange
		stored, detail string
		refused        fault.Kind
	}{
		{api.SettingChange{Key: key, Unset: true}, "", "", ""},
		{api.SettingChange{Key: key, Value: "7d"}, "168h", "value: 168h", ""},
		{api.SettingChange{Key: key, Value: "7d"}, "168h", "", ""},
		{api.SettingChange{Key: key, Value: "1h", IfValue: new("7d")}, "1h", "value: 168h -> 1h", ""},
		{api.SettingChange{Key: key, Value: "2h", IfValue: new("7d")}, "1h", "", fault.Conflict},
		{api.SettingChange{Key: key}, "1h", "", fault.Invalid},
		{api.SettingChange{Key: "queue.qos0", Value: "maybe"}, "1h", "", fault.Invalid},
		{api.SettingChange{Key: "queue.qos0", Value: "true"}, "1h", "value: on", ""},
		{api.SettingChange{Key: "queue.qos0", Value: "false", IfValue: new("true")}, "1h", "value: on -> off", ""},
		{api.SettingChange{Key: "nothing", Value: "1"}, "1h", "", fault.NotFound},
		{api.SettingChange{Key: key, Unset: true}, "", "value: 1h -> none", ""},
	} {
		asked, before := new(api.Asked), n.Index
		_, err := s.SetSetting(api.WithAsked(t.Context(), asked), step.SettingChange)
		if fault.KindOf(err) != step.refused || (n.Index > before) != (err == nil) ||
			n.Store.Settings()[key] != step.stored || asked.Detail != step.detail {
			t.Errorf("%+v: %v, stored %q, detail %q", step, err, n.Store.Settings()[key], asked.Detail)
		}
	}
}

func TestOverlappingSetsWithoutAConditionBothSucceed(t *testing.T) {
	s, n := newService(t)
	n.BeforePropose = func() error {
		n.BeforePropose = nil
		n.MustPropose(PutCommand("queue.max_age", "1h"))
		return nil
	}
	_, err := s.SetSetting(t.Context(), api.SettingChange{Key: "queue.max_age", Value: "2h"})
	if got := n.Store.Settings()["queue.max_age"]; err != nil || got != "2h" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestListNamesTheOwnerOfAnAppliedSetting(t *testing.T) {
	const applied = "queue.max_age"
	s, n := newService(t)
	n.MustPropose(PutCommand("queue.qos0", "on"))
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_Apply{Apply: &logpb.Apply{Owner: "site", Changes: []*logpb.ObjectChange{
		{Kind: fsm.KindSetting, Name: applied, Own: true, Items: []*logpb.Item{PutCommand(applied, "1h")}},
	}}}})
	all, err := s.ListSettings(t.Context(), "")
	if err != nil || len(all) == 0 {
		t.Fatal(all, err)
	}
	for _, setting := range all {
		if want := map[string]string{applied: "site"}[setting.Key]; setting.Owner != want {
			t.Errorf("%s has the owner %q, want %q", setting.Key, setting.Owner, want)
		}
	}
}
