package apply

import (
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/settings"
)

func TestApplyIsRefusedIfAnObjectWasEditedAfterPlanning(t *testing.T) {
	const first = "settings: {queue.max_age: 1h}\nacls: {role:r: [allow both a]}\nusers: {a: {}, pruned: {}, same: {}}"
	const second = "settings: {queue.max_age: 2h}\nacls: {role:r: [allow both b]}\nusers: {a: {roles: [r]}, same: {}}"
	disable := func(name string) *logpb.Item { return access.UserItem(&logpb.UserPut{Name: name, Disabled: new(true)}) }
	for name, c := range map[string]struct {
		edit *logpb.Item
		want fault.Kind
	}{
		"a setting":         {settings.PutCommand("queue.max_age", "3h"), fault.Conflict},
		"an ACL":            {access.ACLItem(auth.ACL{Subject: "role:r", Rules: []auth.Rule{{Action: auth.Both, Filter: "c"}}}), fault.Conflict},
		"a changed user":    {disable("a"), fault.Conflict},
		"a pruned user":     {disable("pruned"), fault.Conflict},
		"an unchanged user": {disable("same"), ""},
	} {
		s := newSite(t)
		s.writes(1, first, "")
		s.node.BeforePropose = func() error {
			s.node.BeforePropose = nil
			s.node.MustPropose(c.edit)
			return nil
		}
		_, err := s.try(second, "prune")
		if fault.KindOf(err) != c.want || (s.Store.User("pruned") == nil) != (c.want == "") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestEditBetweenStepsLeadsToANewPlan(t *testing.T) {
	const file = "users: {a: {roles: [r]}, b: {roles: [r]}, c: {roles: [r]}}"
	for step := range 3 {
		s := newSite(t)
		s.writes(1, "users: {a: {}, b: {}, c: {}}", "")
		s.stepChanges = 1
		s.beforeProposal(step, func() {
			edit := &logpb.UserPut{Name: string(rune('a' + step)), Roles: []string{"hand"}, SetRoles: true}
			s.node.MustPropose(access.UserItem(edit))
		})
		report, err := s.try(file, "")
		if step == 0 {
			if err == nil || fault.From(err).Code != fault.EditConflict || s.Store.User("b").Roles != nil {
				t.Errorf("before the first step: %v", err)
			}
			continue
		}
		if err != nil {
			t.Fatal(report, err)
		}
		s.writes(0, file, "")
	}
}
