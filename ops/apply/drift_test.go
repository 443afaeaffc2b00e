package apply

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/settings"
	"github.com/mqcluster/mqcluster/ops/shares"
)

func (s *site) drift(text string, prune bool) (drift *api.Drift) {
	s.t.Helper()
	err := s.PlanApply(s.t.Context(), api.ApplyRequest{Text: text, Prune: prune}, func(e api.ApplyEvent) error {
		if e.Result != nil {
			drift = e.Result.Drift
		}
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return drift
}

func TestDrift(t *testing.T) {
	const (
		acls  = "acls: {role:sensors: [allow publish s]}\n"
		users = "users: {dev1: {roles: [sensors, extra]}, dev2: {}}\n"
		whole = acls + users + "settings: {}\nconnectors: {}\nhistories: {}\nshares: {}\n"
	)
	acl := func(subject string) *logpb.Item {
		return access.ACLItem(auth.ACL{Subject: subject, Rules: []auth.Rule{{Allow: true, Action: 1, Filter: "#"}}})
	}
	user := func(name string, roles ...string) *logpb.Item {
		return access.UserItem(&logpb.UserPut{Name: name, SetRoles: true, Roles: roles})
	}
	external := func(source string) *logpb.Item {
		learn := &logpb.UserLearn{Name: "x", Hash: new("hash"), Origin: &logpb.Origin{Source: source, Roles: []string{"sensors"}}}
		return &logpb.Item{Kind: &logpb.Item_UserLearn{UserLearn: learn}}
	}
	history := &logpb.Item{Kind: &logpb.Item_HistoryPut{
		HistoryPut: &logpb.HistoryPut{Name: "h", Filters: []string{"h"}, MaxBytes: 1 << 30},
	}}
	for name, tt := range map[string]struct {
		byHand *logpb.Item
		file   string
		prune  bool
		want   string
	}{
		"nothing":                    {nil, whole, true, "false []"},
		"a difference":               {user("dev2", "r"), whole, false, "true []"},
		"rules of a user":            {acl("user:dev1"), users, true, "true [{acl user:dev1 rules}]"},
		"rules of its role":          {acl("role:extra"), users, true, "true [{acl role:extra rules}]"},
		"rules of everyone":          {acl("*"), users, true, "true [{acl * rules}]"},
		"a stranger in a role":       {user("x", "sensors"), acls, true, "true [{user x role}]"},
		"another user":               {user("x"), whole, true, "true [{user x unowned}]"},
		"a user without a section":   {user("x"), acls, true, "false []"},
		"other rules":                {acl("role:x"), whole, true, "true [{acl role:x unowned}]"},
		"rules without a section":    {acl("role:x"), users, true, "false []"},
		"a setting":                  {settings.PutCommand("presence", "on"), whole, true, "true [{setting presence unowned}]"},
		"a history":                  {history, whole, true, "true [{history h unowned}]"},
		"a strategy":                 {shares.Kind.Put("g", &shares.Definition{Strategy: "first"}), whole, true, "true [{share g unowned}]"},
		"a user of a backend":        {external(auth.FromLDAP), whole, true, "false []"},
		"an enrolled user":           {external(auth.FromEnrolment), whole, true, "false []"},
		"prunable":                   {nil, strings.Replace(whole, ", dev2: {}", "", 1), false, "true [{user dev2 prunable}]"},
		"pruned, so not named twice": {nil, strings.Replace(whole, ", dev2: {}", "", 1), true, "true []"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.init()
			s.writes(1, "owner: other\nusers: {theirs: {roles: [sensors]}}\nacls: {user:dev2: [allow publish t]}", "")
			s.writes(1, "owner: plant\n"+whole, "")
			if tt.byHand != nil {
				s.node.MustPropose(tt.byHand)
			}
			d := s.drift("owner: plant\n"+tt.file, tt.prune)
			if got := fmt.Sprint(d.Found, d.Unlisted); got != tt.want {
				t.Errorf("got %s, want %s", got, tt.want)
			}
			if d := s.drift(s.text(), false); d.Found {
				t.Errorf("an export has drift: %v", d)
			}
		})
	}
}

func TestDriftIsBoundedAndNotPruned(t *testing.T) {
	s := newSite(t)
	const file = "owner: plant\nacls: {role:r: [allow publish s]}\nusers: {}"
	s.writes(1, file, "")
	for i := range maxUnlisted {
		s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: fmt.Sprint("a", i)}))
	}
	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "z", SetRoles: true, Roles: []string{"r"}}))
	s.writes(0, file, "prune force")
	if d := s.drift(file, true); d.UnlistedCount != maxUnlisted+1 || len(d.Unlisted) != maxUnlisted || d.Unlisted[0].Name != "z" {
		t.Errorf("got %+v", d)
	}
}
