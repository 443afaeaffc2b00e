package auth_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
)

func TestJoin(t *testing.T) {
	// Rules without the action join say nothing about groups, whatever their filter.
	old := acl(t, "user:old", "allow both #", "deny both $+/#", "deny both other")
	old.Rules = slices.Insert(old.Rules, 0, auth.Rule{Action: auth.Both, Filter: "$share/other/#"})
	p := auth.NewPolicy(1, slices.Values([]auth.User{{Name: "worker", Roles: []string{"workers"}}}), slices.Values([]auth.ACL{
		old,
		acl(t, "role:workers", "allow join pool"),
		acl(t, "user:none", "deny join #"),
		acl(t, "user:own", "allow join %u-%c", "deny join #"),
		acl(t, "*", "deny join pool", "allow subscribe jobs/#"),
	}))
	token := &auth.Grant{Rules: acl(t, "", "allow join pool").Rules}
	for _, tt := range []struct {
		user   string
		grant  *auth.Grant
		filter string
		want   bool
		why    string
	}{
		{"worker", nil, "$share/pool/jobs/+", true, `may join "pool" by rule 1 of role:workers`},
		{"worker", nil, "$share/pool/secret", false, "denied by default"},
		{"worker", nil, "pool", false, "denied by default"},
		{"ann", nil, "$share/pool/jobs/+", false, `may not join "pool" by rule 1 of *`},
		{"ann", token, "$share/pool/jobs/+", true, "rule 1 of token"},
		{"ann", nil, "$share/pool2/jobs/+", true, "rule 2 of *"},
		{"none", nil, "jobs/+", true, "rule 2 of *"},
		{"none", nil, "$share/other/jobs/+", false, "rule 1 of user:none"},
		{"none", nil, "$share/$other/jobs/+", false, "rule 1 of user:none"},
		{"own", nil, "$share/own-c/jobs/+", true, `expanded to "own-c"`},
		{"own", nil, "$share/own-d/jobs/+", false, "rule 2 of user:own"},
		{"old", nil, "$share/other/jobs/+", true, "rule 2 of user:old"},
		{"old", nil, "$share/$other/jobs/+", true, "rule 2 of user:old"},
		{"old", nil, "$share/pool/jobs/+", false, "rule 1 of *"},
	} {
		w := auth.Who{User: tt.user, ClientID: "c", Grant: tt.grant}
		got, e := p.RightsOf(w).MaySubscribe(tt.filter), p.ExplainTo(w, auth.Subscribe, tt.filter)
		if got != tt.want || e.Allowed != tt.want || !strings.Contains(e.Why, tt.why) {
			t.Errorf("%s, %s: %v, %v; want %v, %s", tt.user, tt.filter, got, e, tt.want, tt.why)
		}
	}
	for group, want := range map[string]string{
		"pool": "denied: user", "other": "allowed: user \"ann\" may join \"other\", because no join rule", "$share/pool": "denied: cannot check",
	} {
		if got := p.ExplainTo(auth.Who{User: "ann"}, auth.Join, group).String(); !strings.HasPrefix(got, want) {
			t.Errorf("join %s: %s, want %s", group, got, want)
		}
	}
}

func TestJoinRuleNeedsAGroup(t *testing.T) {
	for _, group := range []string{"$share/pool/#", "pool/#", "+", "$+", "pool#", `""`} {
		if _, err := auth.ParseRule("deny join " + group); err == nil || !strings.Contains(err.Error(), "is not a group") {
			t.Errorf("%s: %v", group, err)
		}
	}
}
