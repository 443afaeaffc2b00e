package auth

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestSparkplugCertificates(t *testing.T) {
	const topic = SparkplugCertificates + "spBv1.0/g/NBIRTH/n"
	who := Who{User: "u", ClientID: "c"}
	for rules, receives := range map[string]bool{
		"allow both $sparkplug/#, allow subscribe spBv1.0/g/#":               true,
		"allow both $+/#, allow both #":                                      true,
		"allow both $sparkplug/#":                                            false,
		"allow both $sparkplug/#, allow publish spBv1.0/#":                   false,
		"allow both $+/#, deny subscribe spBv1.0/g/#, allow both #":          false,
		"allow both $+/#, allow receive #":                                   false,
		"allow both $+/#, allow request #":                                   false,
		"deny subscribe $sparkplug/#, allow publish $+/#, allow subscribe #": false,
	} {
		acl := ACL{Subject: Everyone}
		for line := range strings.SplitSeq(rules, ", ") {
			rule, err := ParseRule(line)
			require.NoError(t, err)
			acl.Rules = append(acl.Rules, rule)
		}
		on := NewPolicy(1, nil, nil).WithSparkplugAware(true).WithACL(acl).WithUser(User{Name: "x"}).WithoutUser("x")
		r := on.RightsOf(who)
		if e := on.ExplainTo(who, Receive, topic); r.MayReceive(topic) != receives || e.Allowed != receives {
			t.Errorf("%s: receives is %t, and the explanation is %s", rules, r.MayReceive(topic), e)
		}
		if e := on.ExplainTo(who, Publish, topic); r.MayPublish(topic) || e.Allowed || !r.MayPublish("$sparkplug/other") {
			t.Errorf("%s: not exactly the certificates are reserved: %s", rules, e)
		}
		if n := testing.AllocsPerRun(10, func() { r.MayReceive(topic); r.MayPublish(topic) }); n != 0 {
			t.Errorf("%s: the checks allocate %v times", rules, n)
		}

		off := on.WithSparkplugAware(false)
		if r = off.RightsOf(who); !r.MayPublish(topic) || r.MayReceive(topic) == strings.HasPrefix(rules, "deny") {
			t.Errorf("%s: the topic is not an ordinary one while the setting is off", rules)
		}
		if off.Version() <= on.Version() {
			t.Error("connected clients would keep their cached permissions")
		}
	}
}
