package access

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func namesPolicy() *auth.Policy {
	rules := []auth.Rule{{Allow: true, Action: auth.Publish, Filter: "a"}}
	return auth.NewPolicy(1, slices.Values([]auth.User{
		{Name: "dev1", Roles: []string{"sensors"}},
		{Name: "borrowed", Grant: &auth.Grant{Roles: []string{"staff"}}},
		{Name: "old", Expires: time.Unix(1, 0)},
		{Name: "barred"},
	}), slices.Values([]auth.ACL{{Subject: "role:sensors", Rules: rules}, {Subject: "user:dev1", Rules: rules}}))
}

// warnsOf reports whether there is exactly one warning and it contains want, or none if want is empty.
func warnsOf(warnings []string, want string) bool {
	if want == "" {
		return len(warnings) == 0
	}
	return len(warnings) == 1 && strings.Contains(warnings[0], want)
}

func TestSubjectWarnings(t *testing.T) {
	for _, tt := range []struct{ subject, want, withStrangers string }{
		{"*", "", ""},
		{"anonymous", "", ""},
		{"user:dev1", "", ""},
		{"role:sensors", "", ""},
		{"role:staff", "", ""},
		{"user:Dev1", `"user:dev1"?`, `"user:dev1"?`},
		{"user:dev1 ", `"user:dev1"?`, `"user:dev1"?`},
		{"role:dev1", `"user:dev1"?`, `"user:dev1"?`},
		{"user:sensors", `"role:sensors"?`, `"role:sensors"?`},
		{"role:Staff", `"role:staff"?`, `"role:staff"?`},
		{"user:dev*", "not a wildcard", "not a wildcard"},
		{"user:nobody", `there is no user "nobody"`, ""},
		{"role:nobody", `no user has the role "nobody"`, ""},
	} {
		for strangers, want := range map[bool]string{false: tt.want, true: tt.withStrangers} {
			if got := subjectWarnings(namesPolicy(), tt.subject, strangers); !warnsOf(fault.Texts(got), want) {
				t.Errorf("%q, strangers %v: %q, want %q", tt.subject, strangers, got, want)
			}
		}
	}
}

func TestUserWarnings(t *testing.T) {
	bans := func() []*logpb.Ban {
		return []*logpb.Ban{{Kind: auth.BanUser, Value: "barred"}, {Kind: auth.BanClient, Value: "dev1"}}
	}
	for _, tt := range []struct {
		put  *logpb.UserPut
		want string
	}{
		{&logpb.UserPut{Name: "dev1", Create: true, Roles: []string{"sensors", "without-rules"}}, ""},
		{&logpb.UserPut{Name: "Dev1", Create: true}, `existing user "dev1" is unchanged`},
		{&logpb.UserPut{Name: "dev2 ", Create: true}, "white space"},
		{&logpb.UserPut{Name: "dev1", Roles: []string{"Sensors"}}, `"sensors"?`},
		{&logpb.UserPut{Name: "dev1", Roles: []string{"role:sensors"}}, `"sensors"?`},
		{&logpb.UserPut{Name: "dev1", Roles: []string{"dev1"}}, ""},
		{&logpb.UserPut{Name: "dev1", Disabled: new(false)}, ""},
		{&logpb.UserPut{Name: "old", Disabled: new(false)}, "expired"},
		{&logpb.UserPut{Name: "old", Disabled: new(true)}, ""},
		{&logpb.UserPut{Name: "barred", Disabled: new(false)}, "banned"},
	} {
		if got := userWarnings(namesPolicy(), tt.put, bans, time.Unix(2, 0)); !warnsOf(fault.Texts(got), tt.want) {
			t.Errorf("%v: %q, want %q", tt.put, got, tt.want)
		}
	}
}
