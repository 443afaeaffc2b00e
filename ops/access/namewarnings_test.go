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
		{"role:sensros", `"role:sensors"?`, `"role:sensors"?`},
		{"role:staf", `"role:staff"?`, `"role:staff"?`},
		{"user:barerd", `"user:barred"?`, `"user:barred"?`},
		{"user:dev2", "check the spelling", ""},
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
		{&logpb.UserPut{Name: "dev1", Roles: []string{"sensor"}}, `"sensors"?`},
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

func TestIsMisspelling(t *testing.T) {
	for pair, want := range map[string]bool{
		"metre meter": true, "vavle-1 valve-1": true, "valve1 valve-1": true,
		"meter meter": false, "meter heater": false, "floor1 floor2": false, "floor1 floor12": false,
		"zone-a zone-b": false, "zoneA zoneB": false, "一号楼 三号楼": false,
	} {
		if a, b, _ := strings.Cut(pair, " "); isMisspelling(a, b) != want {
			t.Errorf("%s: want %v", pair, want)
		}
	}
}

func TestStoredSubjectWarnings(t *testing.T) {
	rules := []auth.Rule{{Allow: true, Action: auth.Publish, Filter: "a"}}
	p := namesPolicy().WithUser(auth.User{Name: "acme.c", Tenant: "acme"})
	for _, role := range []string{"meter", "metre", "heating"} {
		p = p.WithACL(auth.ACL{Subject: auth.RoleSubject(role), Rules: rules})
	}
	for subject, want := range map[string]string{
		"user:acme.c": "--tenant acme", "acme/user:acme.c": "", "user:dev1": "", "other/user:acme.c": "",
		"role:metre": `"role:meter"?`, "role:heating": "", "acme/role:metre": "",
	} {
		if got := storedSubjectWarnings(p, subject, true); !warnsOf(fault.Texts(got), want) {
			t.Errorf("%s: %q, want %q", subject, got, want)
		}
	}
}

func TestCertNameWarnings(t *testing.T) {
	for name, want := range map[string]string{"dev1": "", "dve1": `did you mean "dev1"?`, "dev2": `there is no user "dev2" yet`} {
		if got := certNameWarnings(namesPolicy(), name); !warnsOf(fault.Texts(got), want) {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}
