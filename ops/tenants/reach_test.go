package tenants

import (
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestWhichRulesReachATenant(t *testing.T) {
	for text, want := range map[string]int{"allow request #": 0, "allow receive #": 1, "allow publish acme/a": 1, "allow both park/#": 0, "deny both #": 0} {
		rule, err := auth.ParseRule(text)
		require.NoError(t, err)
		policy := auth.NewPolicy(1, slices.Values([]auth.User{}), slices.Values([]auth.ACL{{Subject: "*", Rules: []auth.Rule{rule}}}))
		if got := reachingRules(policy, tenancy.NewNamespace("acme", "acme/")); len(got) != want {
			t.Errorf("%s: %v", text, got)
		}
	}
}
