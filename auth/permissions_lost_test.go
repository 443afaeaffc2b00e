package auth

import (
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestLost(t *testing.T) {
	rights := func(text string) *Rights {
		acl := ACL{Subject: Everyone}
		for line := range strings.SplitSeq(text, ", ") {
			rule, err := ParseRule(line)
			require.NoError(t, err)
			acl.Rules = append(acl.Rules, rule)
		}
		return NewPolicy(1, nil, slices.Values([]ACL{acl})).RightsOf(Who{User: "u", ClientID: "c"})
	}
	for _, c := range []struct{ before, after, publish, receive string }{
		{"allow both a/#", "allow both a/#", "", ""},
		{"allow both a/#", "allow both #", "", ""},
		{"allow both a/#", "allow publish a/#", "", "a/+/x"},
		{"allow both a/%c/#", "allow both b/#", "a/c/#", "a/c/x"},
		{"allow both a/+/x", "deny both a/b/#, allow both #", "a/b/x", "a/b/x"},
		{"allow both #", "deny both z, allow both #", "z", ""},
		{"allow both #", "allow both #, deny both a/#", "", ""},
		{"deny both a/#, allow both a/b/#", "deny both #", "", ""},
		{"allow both #", "deny both $SYS/#, allow both #", "", ""},
		{"allow both $+/#", "deny both $x/y, allow both $+/#", "$x/y", ""},
	} {
		before, after := rights(c.before), rights(c.after)
		publish, receive := strings.Join(before.PublishLost(after), " "), strings.Join(before.ReceiveLost(after, "a/+/x"), " ")
		if publish != c.publish || receive != c.receive {
			t.Errorf("from %s to %s: lost publish %q and receive %q, want %q and %q", c.before, c.after, publish, receive, c.publish, c.receive)
		}
	}
}
