package migrate

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

// mountedFiles has the user ops in the park on port 1, the user ann under acme/ on port 2, and then more.
func mountedFiles(more, acl string) memoryFiles {
	const hash = ":$6$Bpqlu/yzRoOHDuZP$r52jxiNfrf9iJO/vPxTcW/ehpVb3j98S+y08SxUDZZFKuf0QxHiFE7LZCFdDVC+IinP7N09aFb2Gkm+mR3vimA==\n"
	return memoryFiles{
		"m.conf": "per_listener_settings true\nlistener 1\npassword_file ops\nlistener 2\nmount_point acme/\npassword_file ann\nacl_file a\n" + more,
		"ops":    "ops" + hash, "ann": "ann" + hash, "bob": "bob" + hash, "a": acl,
		"long": strings.Repeat("topic b/x\n", fsm.MaxTenantRules/2),
	}
}

func TestTenantNames(t *testing.T) {
	p := plan(t, mountedFiles("", ""))
	for mountPoint, want := range map[string]string{
		"tenants/b/": "b", "/Site/B_1/": "site-b-1", "park/": "park-", "ACME/": "acme-", "园区/": "tenant-",
		strings.Repeat("x", 33) + "/": strings.Repeat("x", 23) + "-",
	} {
		got := p.chooseTenantName(mountPoint)
		if strings.HasSuffix(want, "-") {
			got = got[:len(got)-8] // the checksum
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", mountPoint, got, want)
		}
	}
}

func TestListenersShareTenant(t *testing.T) {
	p := plan(t, mountedFiles("listener 3\nmount_point acme/\npassword_file ann\nacl_file a\n", "pattern deny %u/x\n"))
	if text := p.configFragment(); strings.Count(text, "\n    tenant: \"acme\"") != 2 || strings.Count(text, "\n    tenant: \"park\"") != 1 {
		t.Error(text)
	}
	if len(p.tenants) != 1 || len(p.users) != 1 || p.tenants[0].users[0].Tenant != "acme" {
		t.Errorf("tenants %v, users of the park %v", p.tenants, p.users)
	}
	p.mergeTenantReports()
	if len(p.denied) != 1 || !p.denied["acme/*"] || !strings.Contains(fmt.Sprint(p.outcomes), "acl set --tenant acme '*'") {
		t.Errorf("denied %v: %v", p.denied, p.outcomes)
	}
}

func TestUnsupportedMountPoints(t *testing.T) {
	for conf, why := range map[string]string{
		"b\npassword_file bob":  "must end in /",
		"$b/":                   "not a valid prefix",
		"acme/b/":               "overlaps",
		"b/\npassword_file ops": "user ops also belongs",
		"b/\nplugin other.so":   "a plugin",
		"b/\nacl_file long":     "10003 rules",
	} {
		p := plan(t, mountedFiles("listener 3\nmount_point "+conf+"\n", ""))
		reported := slices.ContainsFunc(p.notes, func(n mosquitto.Note) bool {
			return strings.HasPrefix(n.Text, "mount_point") && n.Verdict == mosquitto.NotSupported && strings.Contains(n.Why, why)
		})
		if !reported || len(p.tenants) != 1 || len(p.users) != 1 || !strings.Contains(p.configFragment(), `#    address: "0.0.0.0:3"`) {
			t.Errorf("%q: %v\n%s", conf, p.notes, p.configFragment())
		}
	}
}

// No client gains access, and none loses any unless the report says so or a name in a pattern could begin with $.
func TestMountedRulesNeverWiden(t *testing.T) {
	filters := []string{"#", "+", "+/#", "+/+/+", "+/b/x", "a/#", "a/b", "a/b/", "a/b/#", "a/b/+/x", "a/b/$y/#", "a/b/$SYS/#",
		"a/bc/#", "x", "%u/#", "a/%u/x", "a/z%u/#", "a/b/%u/#", "a/b/x/%u"}
	for _, allow := range filters {
		for _, deny := range filters {
			m := plan(t, memoryFiles{"m.conf": aclConf + "mount_point a/b/\n", "a": "pattern " + allow + "\npattern deny " + deny + "\n"}).tenants[0]
			policy, lines := policyOf(t, m), []aclLine{{"*", "readwrite", allow}, {"*", "deny", deny}}
			reported := slices.ContainsFunc(m.notes, func(n mosquitto.Note) bool { return n.File == "a" && n.Verdict == mosquitto.NotSupported })
			for _, user := range []string{"a", "b", "a/b", "$y"} {
				rights := policy.RightsOf(auth.Who{User: user, ClientID: "c"})
				for _, topic := range []string{"x", "/x", "a/x", "x/b", "a/b/x", "$y", "$y/x"} {
					want := mosquittoAllows(lines, user, "read", "a/b/"+topic)
					mayLose := reported || topic[0] == '$' && strings.Contains(allow+deny, "a/b/%u")
					if got := rights.MayReceive(topic); got != rights.MayPublish(topic) || got != want && (got || !mayLose) {
						t.Errorf("allow %s, deny %s: %s on %s: got %v, want %v", allow, deny, user, topic, got, want)
					}
				}
				if rights.MayReceive("$SYS/x") {
					t.Errorf("allow %s opens $SYS", allow)
				}
			}
		}
	}
}

func TestMountedSessions(t *testing.T) {
	for _, tt := range []struct {
		user          string
		port          int
		filters, want string
	}{
		{"ann", 2, "acme/# acme/$y/x acme/$share/g/x", "$tenant/acme/c acme/# $tenant/acme/$y/x"},
		{"ann", 0, "acme/#", "$tenant/acme/c acme/#"},
		{"", 2, "acme/#", "$tenant/acme/c acme/#"},
		{"ops", 1, "acme/#", "c acme/#"},
		{"", 0, "x", "c x"},
		{"", 0, "acme/#", ""},
		{"ann", 1, "acme/#", ""},
		{"ann", 2, "#", ""},
		{"bob", 3, "bx", ""},
	} {
		p := plan(t, mountedFiles("listener 3\nmount_point b\npassword_file bob\n", ""))
		c := &mosquitto.Client{ID: "c", User: tt.user, Port: tt.port, Expiry: 60}
		for filter := range strings.FieldsSeq(tt.filters) {
			c.Subscriptions = append(c.Subscriptions, mosquitto.Subscription{Filter: filter})
		}
		_, why := p.planSession(&mosquitto.Database{Version: 6}, c)
		got := ""
		for _, s := range p.sessions {
			got = s.Client
			for _, sub := range s.Subscriptions {
				got += " " + sub.Filter
			}
		}
		if got != tt.want {
			t.Errorf("%+v: got %q: %s", tt, got, why)
		}
	}
}
