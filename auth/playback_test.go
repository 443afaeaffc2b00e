package auth_test

import (
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestExplainBelowHistory(t *testing.T) {
	acl := auth.ACL{Subject: "*"}
	for _, text := range []string{
		"deny subscribe $history/+/+/plant/secret/#", "allow subscribe $history/+/+/plant/#", "allow subscribe $history/+/+/yard/p",
		"allow subscribe plant/#", "allow subscribe shop/#",
	} {
		r, err := auth.ParseRule(text)
		require.NoError(t, err)
		acl.Rules = append(acl.Rules, r)
	}
	p := auth.NewPolicy(0, nil, slices.Values([]auth.ACL{acl}))
	for _, tt := range []struct {
		action auth.Action
		target string
		want   bool
	}{
		{auth.Subscribe, "$history/earliest/+/plant/#", true},
		{auth.Subscribe, "$history/earliest/+/plant/secret/x", false},
		{auth.Subscribe, "$history/earliest/+/yard/p", false},
		{auth.Subscribe, "$history/earliest/+/shop/p", false},
		{auth.Subscribe, "$share/g/$history/earliest/+/plant/#", false},
		{auth.Subscribe, "$history/#", false},
		{auth.Receive, "$history/2h/1-2.3/plant/p", true},
		{auth.Receive, "$history/2h/1-2.3/plant/secret/x", false},
		{auth.Receive, "$history/2h/1-2.3/yard/p", false},
	} {
		if e := p.Explain("ann", "c", tt.action, tt.target); e.Allowed != tt.want {
			t.Errorf("%v %s: %v", tt.action, tt.target, e)
		}
	}
}
