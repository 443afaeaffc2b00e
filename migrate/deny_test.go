package migrate

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

const (
	aclConf    = "listener 1883\nallow_anonymous true\nacl_file a\n"
	dynsecConf = "listener 1883\nallow_anonymous true\nplugin mosquitto_dynamic_security.so\nplugin_opt_config_file d\n"
)

// policyOf fails the test if a node would refuse any user or rule of the plan.
func policyOf(t *testing.T, p *Plan) *auth.Policy {
	t.Helper()
	policy := auth.NewPolicy(1, nil, nil)
	for _, u := range p.users {
		if err := u.Check(false); err != nil {
			t.Fatal(err)
		}
		policy = policy.WithUser(auth.User{Name: u.Name, Roles: u.Roles, Disabled: u.Disabled})
	}
	for _, l := range p.acls {
		acl, err := l.Parse()
		if err != nil {
			t.Fatal(err)
		}
		policy = policy.WithACL(acl)
	}
	return policy
}

// aclLine is a rule of a generated ACL file. user is * for a pattern.
type aclLine struct{ user, access, topic string }

// mosquittoAllows is a model of mosquitto's check of an ACL file.
func mosquittoAllows(lines []aclLine, user, access, topic string) bool {
	for _, subject := range []string{user, "*"} {
		allowed := false
		for _, l := range lines {
			filter := l.topic
			if subject == "*" {
				filter = strings.ReplaceAll(filter, "%u", user)
			}
			if l.user != subject || user == "" && filter != l.topic || !topics.Match(filter, topic) {
				continue
			}
			if l.access == "deny" {
				return false
			}
			allowed = allowed || strings.Contains(l.access, access)
		}
		if allowed {
			return true
		}
	}
	return false
}

// TestImportNeverWidens: a node takes all that is planned, no client gains access, and none loses
// any unless the report has a line that is not supported.
func TestImportNeverWidens(t *testing.T) {
	users := []string{"", "ann", "bob", strings.Repeat("n", 300), "tab\tname"}
	plain := []string{"#", "a/#", "a/+", "a/b", "$SYS/#", "$presence/#", "$aws/#", "$share/g/a/#", "$share/#", "$share/+/a/#"}
	odd := []string{"a/%u", "a/%{x}", strings.Repeat("+/", topics.MaxLevels) + "#"}
	probes := []string{"a", "a/b", "a/ann", "a/%u", "a/%{x}", "c", "$aws/x", "$presence/x", strings.Repeat("a/", topics.MaxLevels-1) + "a"}
	exact, denied := 0, 0
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		pick := func(from ...string) string { return from[random.IntN(len(from))] }
		var lines []aclLine
		var file strings.Builder
		for _, user := range slices.Concat(users[:max(3, random.IntN(6))], []string{"*"}) {
			word := "topic"
			if user == "*" {
				word = "pattern"
			} else if user != "" {
				fmt.Fprintln(&file, "user", user)
			}
			for range random.IntN(4) {
				l := aclLine{user, pick("read", "write", "readwrite", "deny"), pick(slices.Concat(plain, plain, odd)...)}
				lines = append(lines, l)
				fmt.Fprintln(&file, word, l.access, l.topic)
			}
		}
		p := plan(t, memoryFiles{"m.conf": aclConf, "a": file.String()})
		policy := policyOf(t, p)
		whole := !slices.ContainsFunc(p.notes, func(n mosquitto.Note) bool { return n.File == "a" && n.Verdict == mosquitto.NotSupported })
		if denied += min(len(p.denied), 1); whole {
			exact++
		}
		for _, user := range users[:3] {
			rights := policy.RightsOf(auth.Who{User: user, ClientID: "c"})
			for _, topic := range probes {
				for access, got := range map[string]bool{"read": rights.MayReceive(topic), "write": rights.MayPublish(topic)} {
					if want := mosquittoAllows(lines, user, access, topic); got != want && (got || whole) {
						t.Fatalf("seed %d: %q may %s %s: %v, in mosquitto %v\n%s", seed, user, access, topic, got, want, &file)
					}
				}
			}
		}
	}
	if exact < 50 || denied < 50 {
		t.Errorf("too little was compared: %d exact imports, %d with denied subjects", exact, denied)
	}
}

func TestImportDeniesSubjects(t *testing.T) {
	dynsec := func(role, rule string) memoryFiles {
		return memoryFiles{"m.conf": dynsecConf, "d": fmt.Sprintf(`{"defaultACLAccess": {"publishClientSend": true},
			"clients": [{"username": "ann", "groups": [{"groupname": "g"}]}, {"username": "bob"}], "anonymousGroup": "g",
			"groups": [{"groupname": "g", "roles": [{"rolename": %q}]}], "roles": [{"rolename": %[1]q, "acls": [%s]}]}`, role, rule)}
	}
	acl := func(text string) memoryFiles {
		return memoryFiles{"m.conf": aclConf, "a": text + "pattern readwrite #\n"}
	}
	const denyB = `{"acltype": "publishClientSend", "topic": "b", "allow": false}`
	both := dynsec("r", denyB)
	both["m.conf"], both["a"] = dynsecConf+"acl_file a\n", "pattern readwrite #\n"
	for name, tt := range map[string]struct {
		files     memoryFiles
		denied    string
		publishes string // which of ann, bob and a client without a name may publish to a
	}{
		"shared lines":             {acl("user ann\ntopic read $share/g/a\ntopic deny $share/#\n"), "", "ann bob -"},
		"a grant":                  {acl("user ann\ntopic read %u\n"), "", "ann bob -"},
		"a user's denial":          {acl("user ann\ntopic deny %u\n"), "user:ann", "bob -"},
		"a misspelt denial":        {acl("topic Deny b\n"), "anonymous", "ann bob"},
		"a pattern's denial":       {acl("user bob\ntopic write a\npattern deny %{x}\n"), "*", "bob"},
		"an unreadable user line":  {acl("user bob\nuser\tann\ntopic write a\ntopic deny b\n"), "*", ""},
		"another listener's file":  {memoryFiles{"m.conf": "per_listener_settings true\n" + aclConf + "listener 1884\nacl_file b\n", "a": "pattern readwrite #\n", "b": "user ann\ntopic deny b\n"}, "user:ann", "bob -"},
		"a missing file":           {memoryFiles{"m.conf": aclConf}, "*", ""},
		"a role that is imported":  {dynsec("r", denyB), "", "ann bob -"},
		"a role's denial":          {dynsec("r", `{"acltype": "subscribeLiteral", "topic": "#", "allow": false}`), "anonymous role:r", "bob"},
		"a role with a wrong name": {dynsec("a\tb", denyB), "role:a\tb user:ann", "bob -"},
		"a role of the API":        {dynsec("api-admin", denyB), "user:ann", "bob -"},
		"roles beside an ACL file": {both, "anonymous user:ann", "bob"},
	} {
		p := plan(t, tt.files)
		var publishes []string
		for _, user := range []string{"ann", "bob", "-"} {
			if policyOf(t, p).RightsOf(auth.Who{User: strings.Trim(user, "-"), ClientID: "c"}).MayPublish("a") {
				publishes = append(publishes, user)
			}
		}
		if denied := strings.Join(slices.Sorted(maps.Keys(p.denied)), " "); denied != tt.denied || strings.Join(publishes, " ") != tt.publishes {
			t.Errorf("%s: denied %q, want %q; %q publish, want %q", name, denied, tt.denied, publishes, tt.publishes)
		}
	}
}

func TestImportSharedDynsecRules(t *testing.T) {
	p := plan(t, memoryFiles{"m.conf": dynsecConf, "d": `{"roles": [{"rolename": "r", "allowwildcardsubs": true, "acls": [
		{"acltype": "subscribeLiteral", "topic": "$share/pool/a/+", "allow": true},
		{"acltype": "subscribePattern", "topic": "$share/+/b/#", "allow": false},
		{"acltype": "subscribePattern", "topic": "$share/#", "allow": true},
		{"acltype": "subscribePattern", "topic": "$share/g/$share/h/c", "allow": true},
		{"acltype": "publishClientReceive", "topic": "$share/pool/#", "allow": false},
		{"acltype": "publishClientSend", "topic": "d", "allow": false}]}]}`})
	if got, want := rules(p.acls), "role:r: allow request a/+; deny request b/#; allow request #; deny publish d\n"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestPlanLeavesOutWhatNodesRefuse(t *testing.T) {
	const hash = ":$6$Bpqlu/yzRoOHDuZP$r52jxiNfrf9iJO/vPxTcW/ehpVb3j98S+y08SxUDZZFKuf0QxHiFE7LZCFdDVC+IinP7N09aFb2Gkm+mR3vimA==\n"
	bridge := func(name, topic string) string {
		return "connection " + name + "\naddress 127.0.0.1:1\ntopic " + topic + "\n"
	}
	p := plan(t, memoryFiles{
		"m.conf": "listener 1883\npassword_file p\n" + bridge("up", "a/# out 1") + bridge("down", "a/# in 1") + bridge("_up", "b/# out 1"),
		"p":      strings.Repeat("n", 300) + hash + "ann:$argon2id$broken\n",
	})
	deep := strings.Repeat("a/", topics.MaxLevels) + "a"
	db := &mosquitto.Database{Version: 6, Retained: []*mosquitto.Message{{Topic: deep, Payload: []byte("v")}}}
	p.planRetained(db)
	verdict, _ := p.planSession(db, &mosquitto.Client{ID: "c", Expiry: 60, Subscriptions: []mosquitto.Subscription{{Filter: deep}}})
	if len(p.users)+len(p.retained)+len(p.sessions) > 0 || len(p.bridges) != 1 || verdict != mosquitto.NotSupported {
		t.Errorf("%d users, %d retained messages, %d sessions (%v), %d bridges", len(p.users), len(p.retained), len(p.sessions), verdict, len(p.bridges))
	}
	for _, n := range p.notes {
		if (n.File == "p" || strings.Contains(n.Text, "retained") || n.Text == "connection down") && n.Verdict != mosquitto.NotSupported {
			t.Error(n)
		}
	}
}

func TestOnlyRealErrorsAreBlamedOnMosquitto(t *testing.T) {
	for line, rejects := range map[string]bool{"topic $share/#": false, "topic $share/+/a/#": false, "topic " + strings.Repeat("a/", 150): false, "topic a+": true} {
		if _, notes := mosquitto.ParseACL("a", []byte(line)); strings.Contains(notes[0].Why, "also rejects") != rejects {
			t.Error(notes[0])
		}
	}
}
