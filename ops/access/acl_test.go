package access

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// aclTest has cases by so many rules, the last of which allows.
func aclTest(cases, rules int) api.AclTest {
	a := api.Acl{Subject: auth.Everyone}
	for i := range rules - 1 {
		a.Rules = append(a.Rules, fmt.Sprintf("deny publish plant/%d/#", i))
	}
	a.Rules = append(a.Rules, "allow publish plant/x")
	t := api.AclTest{Rules: []api.Acl{a}}
	for range cases {
		t.Cases = append(t.Cases, api.AclCase{AclQuestion: api.AclQuestion{User: "u", Client: "c", Action: "publish", Topic: "plant/x"}, Allowed: true})
	}
	return t
}

// What people have is tested; what would keep the node busy for long is refused, and
// ends when nobody waits for it.
func TestAclTestsAreBounded(t *testing.T) {
	policy := auth.NewPolicy(1, nil, nil)
	got, err := testACL(t.Context(), policy, aclTest(api.MaxAclCases, 1000))
	if err != nil || len(got) != api.MaxAclCases {
		t.Fatal(len(got), err)
	}
	for i, r := range got {
		if !r.Passed {
			t.Fatalf("case %d: %+v", i+1, r)
		}
	}
	_, err = testACL(t.Context(), policy, aclTest(1000, 100_000))
	if err == nil || !strings.Contains(err.Error(), "send at most 500 cases per request") {
		t.Error("too much:", err)
	}
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err = testACL(gone, policy, aclTest(500, 100_000)); !errors.Is(err, context.Canceled) {
		t.Error("nobody waits:", err)
	}
}

func TestAclsAt(t *testing.T) {
	rule := func(f string) []*logpb.Rule { return []*logpb.Rule{{Allow: true, Action: 1, Filter: f}} }
	versions := []*logpb.AclVersion{
		{Version: 4, Changes: []*logpb.AclChange{{Subject: "*", Before: rule("old"), After: rule("a")}}},
		{Version: 5, Changes: []*logpb.AclChange{{Subject: "user:u", After: rule("u")}}},
		{Version: 6, Changes: []*logpb.AclChange{{Subject: "*", Before: rule("a"), After: rule("b")}, {Subject: "user:u", Before: rule("u")}}},
	}
	for _, tt := range []struct {
		at   uint64
		want map[string]string
		ok   bool
	}{
		{6, map[string]string{}, true},
		{5, map[string]string{"*": "a", "user:u": "u"}, true},
		{4, map[string]string{"*": "a", "user:u": ""}, true},
		{3, map[string]string{"*": "old", "user:u": ""}, true},
		{2, nil, false}, {7, nil, false},
	} {
		got, err := rulesAtVersion(versions, tt.at, 6)
		if (err == nil) != tt.ok {
			t.Errorf("version %d: %v", tt.at, err)
		}
		if err != nil {
			continue
		}
		flat := map[string]string{}
		for subject, rules := range got {
			flat[subject] = ""
			for _, r := range rules {
				flat[subject] += r.Filter
			}
		}
		if diff := cmp.Diff(tt.want, flat); diff != "" {
			t.Errorf("version %d: %s", tt.at, diff)
		}
	}
}

func TestACLEditNeedsTheCurrentRules(t *testing.T) {
	a, _ := api.Acl{Subject: "role:r", Rules: []string{"allow publish a"}}.Parse()
	current, one, other := fsm.RuleRecords(a.Rules), []string{"allow publish a"}, []string{"allow publish b"}
	for _, tt := range []struct {
		before, after []string
		current       []*logpb.Rule
		want          fault.Kind
	}{
		{one, other, current, ""}, {one, nil, current, ""}, {nil, one, nil, ""},
		{nil, other, current, fault.Conflict}, {other, one, current, fault.Conflict}, {one, other, nil, fault.Conflict},
		{nil, nil, nil, fault.Invalid}, {one, []string{"permit all"}, current, fault.Invalid},
	} {
		if _, err := checkACLEdit(api.AclEdit{Subject: "role:r", Before: tt.before, After: tt.after}, tt.current); fault.KindOf(err) != tt.want {
			t.Errorf("%v to %v: %v", tt.before, tt.after, err)
		}
	}
}
