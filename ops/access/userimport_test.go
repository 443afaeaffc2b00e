package access

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// The error is audited, so it may quote no field.
func TestCheckImportQuotesNothing(t *testing.T) {
	password := []byte("p")
	for want, e := range map[string]api.UserEntry{
		"control characters":      {Name: "dev\thunter2", Password: password},
		"same name as user 1":     {Name: "a,hunter2", Password: password},
		"exactly one of":          {Name: "hunter2", Password: password, NoPassword: true},
		"no_password is required": {Name: "hunter2"},
		"hash is damaged":         {Name: "b", Hash: "$hunter2$x"},
		"too many roles, or":      {Name: "b", Password: password, Roles: []string{"hunter2\n"}},
		"not a valid date":        {Name: "b", Password: password, Expires: "hunter2"},
	} {
		err := checkImport(api.UserImport{Users: []api.UserEntry{{Name: "a,hunter2", NoPassword: true}, e}})
		if err == nil || !strings.HasPrefix(err.Error(), "user 2 of") || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("got %v, want %q and no password", err, want)
		}
	}
}

func TestPlanImportedUser(t *testing.T) {
	const expires = "2040-01-01T00:00:00Z"
	old := auth.User{Name: "a", Hash: "old", Roles: []string{"r"}, Expires: time.Date(2040, 1, 1, 0, 0, 0, 0, time.UTC)}
	keep, roles := api.UserImport{KeepExisting: true}, api.UserImport{Roles: &[]string{"all"}}
	for _, tt := range []struct {
		r       api.UserImport
		e       api.UserEntry
		old     auth.User
		outcome string
		want    *logpb.UserPut
	}{
		{keep, api.UserEntry{Hash: "new", Expires: expires}, auth.User{}, "add", &logpb.UserPut{Create: true, Hash: new("new"), ExpiresAt: new(old.Expires.UnixMilli())}},
		// "never" for a new user sets nothing.
		{api.UserImport{}, api.UserEntry{Hash: "new", Expires: "never"}, auth.User{}, "add", &logpb.UserPut{Hash: new("new")}},
		{keep, api.UserEntry{NoPassword: true}, auth.User{}, "add", &logpb.UserPut{Create: true, NoPassword: true}},
		{keep, api.UserEntry{Hash: "old", Roles: []string{"r"}, Expires: expires}, old, "none", nil},
		{keep, api.UserEntry{Hash: "new", Roles: []string{"x"}, Expires: "never"}, old, "skip password roles expiry", nil},
		{api.UserImport{}, api.UserEntry{NoPassword: true}, old, "none", nil},
		{api.UserImport{}, api.UserEntry{Hash: "new"}, old, "change password", &logpb.UserPut{Update: true, Hash: new("new")}},
		{api.UserImport{}, api.UserEntry{Hash: "old", Expires: "never"}, old, "change expiry", &logpb.UserPut{Update: true, ExpiresAt: new(int64)}},
		{api.UserImport{}, api.UserEntry{NoPassword: true, Expires: "9999-12-31"}, old, "change expiry", &logpb.UserPut{Update: true, ExpiresAt: new(int64)}},
		{roles, api.UserEntry{Hash: "old"}, old, "change roles", &logpb.UserPut{Update: true, SetRoles: true, Roles: []string{"all"}}},
		{roles, api.UserEntry{Hash: "old", Roles: []string{"r"}}, old, "none", nil},
	} {
		put, o := PlanUser(tt.r, tt.e, tt.old, tt.old.Name != "")
		if outcome := strings.Join(append([]string{o.Action}, o.Differs...), " "); outcome != tt.outcome || !proto.Equal(put, tt.want) {
			t.Errorf("%+v: %s, %v; want %s, %v", tt.e, outcome, put, tt.outcome, tt.want)
		}
	}
}

func TestImportGrantsNoAPIRoleUnasked(t *testing.T) {
	person := auth.User{Name: "anna", Hash: "old", Roles: []string{"api-admin"}}
	for name, tt := range map[string]struct {
		asked   []string
		e       api.UserEntry
		old     auth.User
		noLogin bool
		refused string
	}{
		"a row names the role":    {e: api.UserEntry{Hash: "new", Roles: []string{"device", "api-viewer"}}, refused: "api-viewer"},
		"a higher one than asked": {asked: []string{"api-viewer"}, e: api.UserEntry{Hash: "new", Roles: []string{"api-admin", "api-viewer"}}, refused: "api-admin"},
		"a person's password":     {e: api.UserEntry{Hash: "new"}, old: person, refused: "api-admin"},
		"no local login":          {e: api.UserEntry{Hash: "new"}, old: person, noLogin: true},
		"granted without it":      {e: api.UserEntry{Hash: "new", Roles: []string{"api-viewer"}}, noLogin: true, refused: "api-viewer"},
		"asked for":               {asked: []string{"api-viewer"}, e: api.UserEntry{Hash: "new"}},
		"a person is unchanged":   {e: api.UserEntry{Hash: "old", Roles: []string{"api-admin", "staff"}}, old: person},
		"the role is taken away":  {e: api.UserEntry{Hash: "new", Roles: []string{"device"}}, old: person},
	} {
		var r api.UserImport
		if tt.asked != nil {
			r.Roles = &tt.asked
		}
		put, _ := PlanUser(r, tt.e, tt.old, tt.old.Name != "")
		if got := unrequestedAPIRole(r, put, tt.old, !tt.noLogin); got != tt.refused {
			t.Errorf("%s: %q is refused, want %q", name, got, tt.refused)
		}
	}
}
