package access

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func TestACLWarnings(t *testing.T) {
	for rules, want := range map[string]string{
		"allow publish dev/%u/%c/%{user}/%{client}/%{cert.cn}/#":       "",
		"deny publish dev/${username}/cfg":                             `"${username}" as plain text`,
		"allow both ${{clientid}}/#":                                   `"${{clientid}}" as plain text`,
		"allow both dev/{client_id}":                                   `"{client_id}" as plain text`,
		"deny subscribe eq a/b":                                        "matches eq as part of the topic",
		`deny subscribe {eq, "a/b"}`:                                   "matches eq as part of the topic",
		"deny both 'a/b'":                                              "matches the quotes",
		`deny both "\"a/b\""`:                                          "matches the quotes",
		"deny both “a/b”":                                              "matches the quotes",
		"deny both a/%C":                                               `"%C" as plain text: use %c for the client ID, or %{cert.cn}`,
		"deny both %u/%a":                                              `"%a" as plain text: there is no placeholder`,
		"deny both a/%U":                                               `"%U" as plain text: use %u`,
		"deny both a/${cert_common_name}":                              "use %{cert.cn} for",
		`allow both "eq/it's 5%/%C3%A4%2F"`:                            "",
		"deny subscribe $history/plant/secret/#":                       "write $history/+/+/",
		"deny subscribe $history/+/plant/#":                            "write $history/+/+/",
		"deny subscribe $history/+/+/a; allow subscribe $history/2h/#": "",
		"deny join pool-*":                                             "use # for all groups",
		"deny join #; allow join pool":                                 "rule 2",
		"deny both #; allow join pool; deny join #":                    "",
		"allow both dev/*":                                             "use +",
		"deny subscribe #":                                             "every subscription",
		"allow subscribe a/#; deny both #":                             "",
		"allow both $history/#":                                        "prefix is reserved",
		"allow publish $alarms/x":                                      "prefix is reserved",
		"deny subscribe $queue/#":                                      "write the rule for FILTER",
		"deny subscribe $queued/#; deny join $queue":                   "",
		"allow subscribe $queue/jobs":                                  "$share/GROUP/FILTER",
		"allow both #; allow both $aws/#; allow both $+/#":             "",
		"allow both $+/#; deny both $aws/#":                            "never matches",
		"allow publish $SYS/#":                                         "never matches",
		"allow both #; allow subscribe $SYS/#":                         "",
		"allow both a/#; deny publish a/secret":                        `rule 2, "deny publish a/secret", never matches, because rule 1`,
		"deny publish a/secret; allow both a/#":                        "",
		"allow publish a/#; deny both a/b":                             "",
		"allow publish a/#; allow subscribe a/+; deny both a/b":        "rule 3",
		"allow request #; deny subscribe a":                            "",
		"allow subscribe #; deny receive a":                            "rule 2",
		"allow both a/+; deny both a/%u":                               "rule 2",
		"allow both a/+; deny both a/%{user}":                          "",
		strings.Repeat("allow both a; ", 30) + "allow both different":  "more rules have warnings",
	} {
		a, err := api.Acl{Subject: "role:r", Rules: strings.Split(rules, "; ")}.Parse()
		if got := strings.Join(fault.Texts(ACLWarnings(a)), "\n"); err != nil || (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: %q, %v; want %q", rules, got, err, want)
		}
	}
	if got := ACLWarnings(auth.ACL{Subject: auth.Anonymous, Rules: []auth.Rule{{Action: auth.Both, Filter: "a/%u"}}}); len(got) != 1 {
		t.Errorf("a user name for anonymous clients: %q", got)
	}
}

// A rule that is reported as covered decides nothing for any client.
func TestCoveredRulesNeverDecide(t *testing.T) {
	random := rand.New(rand.NewPCG(43, 1))
	filters := strings.Fields("# + a a/# a/+ a/b +/b +/+ a/%u %u/# a/%{user} a/%{user}/# a/b/c $SYS/#")
	actions := []auth.Action{auth.Publish, auth.Subscribe, auth.Both, auth.Receive, auth.Request}
	covered := 0
	for range 500 {
		rules := make([]auth.Rule, 4)
		for i := range rules {
			rules[i] = auth.Rule{Action: actions[random.IntN(len(actions))], Filter: filters[random.IntN(len(filters))]}
		}
		if findCoveringRule(rules[:3], rules[3]) < 0 {
			continue
		}
		covered++
		policy := auth.NewPolicy(1, nil, slices.Values([]auth.ACL{{Subject: auth.Everyone, Rules: rules}}))
		for _, user := range []string{"", "a", "b", "b/c", "$SYS"} {
			for target := range strings.FieldsSeq("a b a/b b/b a/b/c $SYS/x a/+ a/# #") {
				for _, action := range []auth.Action{auth.Publish, auth.Request, auth.Receive} {
					if policy.ExplainTo(auth.Who{User: user}, action, target).Index == 3 {
						t.Fatalf("%v: the last rule decides whether %q may %v %s", rules, user, action, target)
					}
				}
			}
		}
	}
	if covered < 50 {
		t.Errorf("only %d rules were covered", covered)
	}
}

func TestAllowJoinAloneIsWarnedOf(t *testing.T) {
	allow := auth.ACL{Subject: "role:workers", Rules: []auth.Rule{{Allow: true, Action: auth.Join, Filter: "pool"}}}
	p := auth.NewPolicy(1, nil, nil).WithACL(allow)
	if got := joinWarnings(p, allow); len(got) != 1 {
		t.Errorf("without a deny rule: %q", got)
	}
	p = p.WithACL(auth.ACL{Subject: auth.Everyone, Rules: []auth.Rule{{Action: auth.Join, Filter: "pool"}}})
	if got := joinWarnings(p, allow); len(got) != 0 {
		t.Errorf("with a deny rule: %q", got)
	}
}
