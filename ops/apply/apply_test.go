package apply

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	random "math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/connector"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/histories"
	"github.com/mqcluster/mqcluster/ops/kinds"
	"github.com/mqcluster/mqcluster/ops/resource"
	"github.com/mqcluster/mqcluster/ops/settings"
	"github.com/mqcluster/mqcluster/ops/tenants"
	"github.com/mqcluster/mqcluster/test/support/opstest"
	"github.com/mqcluster/mqcluster/test/support/seed"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

// site is a Service in a cluster of one node.
type site struct {
	*Service
	Connectors *connector.Manager
	node       *opstest.Node
	hasher     opstest.Hasher
	t          testing.TB
	secrets    map[string]string
}

func newSite(t testing.TB) *site {
	n := opstest.NewNode(t)
	s := &site{node: n, t: t, secrets: map[string]string{"env:A": "secret-a", "env:B": "secret-b"}}
	s.Connectors = &connector.Manager{Deps: connector.Deps{Cluster: n.Cluster, Store: n.Store, Sealer: opstest.Sealer{}}}
	s.Service = &Service{
		Store: n.Store, Cluster: n.Cluster, Changes: n.Changes, Registerer: prometheus.NewRegistry(), Hasher: &s.hasher,
		Term:           func() uint64 { return 1 },
		Losses:         func(context.Context, *logpb.Apply) (_ access.NodeLosses, _ []string) { return },
		ExternalLogins: func() bool { return false },
	}
	s.Kinds = s.newKinds()
	if err := s.Register(new(api.Operations)); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *site) newKinds() []resource.AnyKind {
	return kinds.All(s.Connectors, func(context.Context) []histories.NodeSpace {
		return []histories.NodeSpace{{Node: "a", Bytes: 100 << 30}, {Node: "b", Bytes: 10 << 30}}
	}, &tenants.Service{Cluster: s.Cluster, Store: s.node.Store})
}

// init adds what a new cluster has.
func (s *site) init() {
	s.node.MustPropose(settings.PutCommand(fsm.SettingBackupCAKey, "on"))
	s.node.MustPropose(access.ACLItem(auth.ACL{Subject: auth.Everyone, Rules: bootstrap.DefaultRules()}))
}

// try applies a file with flags such as "prune force", and returns all that was reported.
func (s *site) try(text, flags string) (report string, err error) {
	has := func(flag string) bool { return slices.Contains(strings.Fields(flags), flag) }
	var out strings.Builder
	q := api.ApplyRequest{Text: text, Secrets: s.secrets, Prune: has("prune"), Adopt: has("adopt"), Force: has("force")}
	job := jobFromRequest(q, has("dry"))
	job.sharedOwner = job.sharedOwner && has("ownerless") // otherwise as if the file had owner: default
	err = s.runJob(s.t.Context(), job, func(e api.ApplyEvent) error {
		for _, one := range e.Errors {
			fmt.Fprintln(&out, one.In("f"))
		}
		for _, d := range e.Differences {
			fmt.Fprintln(&out, d.Action, d.Kind, d.Name, d.Details)
		}
		if e.Result != nil {
			fmt.Fprintln(&out, e.Result.Summary(), e.Result.Warnings)
		}
		return nil
	})
	return out.String(), err
}

func (s *site) says(report string, words []string) {
	s.t.Helper()
	for _, w := range words {
		if !strings.Contains(report, w) {
			s.t.Errorf("no %q in:\n%s", w, report)
		}
	}
	if strings.Contains(report, "secret-") {
		s.t.Errorf("a secret is in:\n%s", report)
	}
}

// writes applies a file, and checks how many entries the log gained and what was reported.
func (s *site) writes(entries uint64, text, flags string, words ...string) {
	s.t.Helper()
	before := s.node.Index
	report, err := s.try(text, flags)
	if err != nil || s.node.Index-before != entries {
		s.t.Fatalf("%d entries, want %d: %v\n%s\nof:\n%.3000s", s.node.Index-before, entries, err, report, text)
	}
	s.says(report, words)
}

func (s *site) rejects(text, flags string, words ...string) {
	s.t.Helper()
	before := s.text()
	report, err := s.try(text, flags)
	if err == nil || s.text() != before {
		s.t.Fatalf("it was not rejected without a change: %v\n%s", err, report)
	}
	s.says(report+err.Error(), words)
}

func (s *site) text() string {
	s.t.Helper()
	out, err := s.Export(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	s.says(out.Text, nil)
	return out.Text
}

func (s *site) hasUsers(want string) {
	s.t.Helper()
	if got := strings.Join(slices.Sorted(maps.Keys(s.Store.Objects().Users)), " "); got != want {
		s.t.Errorf("the users are %q, want %q", got, want)
	}
}

func TestApplyPasswords(t *testing.T) {
	s := newSite(t)
	const file = "users:\n  a: {password_env: A}\n  b: {password_env: B, roles: [r]}\n"
	s.writes(0, file, "dry", "add user a [password: set]")
	s.writes(1, file, "", "2 added")
	s.writes(0, file, "", "2 unchanged")
	s.writes(0, s.text(), "")
	if n := s.hasher.Hashes.Load(); n != 2 {
		t.Errorf("%d slow hashes for 2 passwords", n)
	}
	s.passwords = access.NewFilePasswords(&s.hasher) // as on another node
	s.writes(0, file, "")

	version := s.Store.User("b").Version
	s.secrets["env:A"] = "secret-new"
	s.writes(1, file, "", "change user a [password: changed]", "1 unchanged")
	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "a", Hash: new("set by hand")}))
	s.writes(1, file, "", "change user a [password: changed]")
	s.writes(1, "settings: {auth.scram: on}\n"+file, "", "change user b [SCRAM keys: added]")
	s.writes(0, file, "")
	if b := s.Store.User("b"); b.Version != version || b.Scram != "scram of secret-b" {
		t.Errorf("the password of b did not stay: %v", b)
	}
	s.rejects("users:\n  c: {password_file: /not/sent}\n", "", "f:2: password_file: the request does not include")
}

// TestApplyResumes: the hashes of an apply that did not commit are not computed again.
func TestApplyResumes(t *testing.T) {
	s := newSite(t)
	const file = "users:\n  a: {password_env: A}\n  b: {password_env: B}\n"
	s.node.BeforePropose = func() error {
		s.node.BeforePropose = nil
		s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "b"}))
		return nil
	}
	if _, err := s.try(file, ""); fault.KindOf(err) != fault.Conflict {
		t.Fatalf("user b was added meanwhile: %v", err)
	}
	s.hasUsers("b")
	s.writes(1, file, "", "1 added, 1 changed")
	if n := s.hasher.Hashes.Load(); n != 2 {
		t.Errorf("%d slow hashes for 2 passwords", n)
	}
}

func someHash(t testing.TB) string {
	hash, err := auth.Hash([]byte("x"), auth.Params{Memory: auth.MinMemory, Time: 1, Parallelism: 1})
	if err != nil {
		t.Fatal(err)
	}
	return hash
}

// TestApplyAfterRehash: a login that strengthens the hash of a file is no difference to that file.
func TestApplyAfterRehash(t *testing.T) {
	s, hash := newSite(t), someHash(t)
	file := "users:\n  a:\n    password_hash: " + hash
	s.writes(1, file, "")
	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "a", Hash: new("stronger"), Replaces: hash}))
	s.writes(0, file, "")
	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "a", Hash: new("another password")}))
	s.writes(1, file, "", "password: changed")
}

func TestApplyOverEditsByHand(t *testing.T) {
	s := newSite(t)
	const file = "users: {a: {roles: [r]}, b: {}, c: {}}"
	s.writes(1, file, "", "no password")
	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "a", Disabled: new(true), SetRoles: true, SetQuota: true, Quota: &logpb.Quota{Inflight: 1}, ExpiresAt: new(int64(2000))}))
	s.writes(1, file, "", "[roles: none -> r expires: 1970-01-01T00:00:02Z -> never limits: inflight 1 -> none]", "stay disabled")
	s.writes(1, "users: {a: {roles: [r], disabled: false}}", "", "disabled: true -> false", "--prune would remove them: user b, user c")

	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "b", Hash: new("edited")}))
	s.node.MustPropose(&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "c"}}})
	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "c"}))
	s.writes(1, "users: {a: {roles: [r]}}", "prune", "remove user b")
	s.hasUsers("a c")
}

func TestApplyOwners(t *testing.T) {
	s := newSite(t)
	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "hand"}))
	s.writes(1, "owner: red\nusers: {r1: {}, r2: {}, hand: {roles: [x]}}", "prune", "2 added, 1 changed", "will not be pruned")
	s.writes(1, "owner: blue\nusers: {b1: {}, r1: {}}", "prune", "1 added", "belong to owner red")
	s.rejects("owner: blue\nusers:\n  b1: {}\n  r1: {roles: [x]}", "force", `f:4: user "r1" belongs to owner red`)
	s.writes(0, s.text(), "prune")
	s.writes(1, "owner: red\nusers: {r1: {}}", "prune", "1 removed")
	s.hasUsers("b1 hand r1")
	s.writes(1, "owner: blue\nusers: {b1: {}, r1: {}, hand: {roles: [x]}}", "adopt", "owner: red -> blue", "owner: none -> blue")
	s.writes(0, "owner: red\nusers: {}", "prune force")
	s.writes(1, "owner: blue\nusers: {b1: {}}", "prune", "2 removed")
}

func TestAdoptUnowned(t *testing.T) {
	s := newSite(t)
	s.init()
	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "listed"}))
	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "unlisted"}))
	s.writes(1, "owner: red\nusers: {r: {}}", "prune")
	const head = "owner: blue\nadopt_unowned: true\n"
	const file = head + "settings: {backup.ca_key: on}\nusers: {b: {}, listed: {}, r: {}}"
	s.writes(1, file, "prune", "owner: none -> blue", "belong to owner red")
	s.writes(0, file, "prune")
	s.writes(1, head+"settings: {}\nusers: {b: {}}", "prune", "1 removed")
	s.hasUsers("b r unlisted")
	if value, _ := s.node.Store.Setting(fsm.SettingBackupCAKey); value != "on" {
		t.Errorf("backup.ca_key is %q", value)
	}
}

func manyUsers(n int, hash string) string {
	var b strings.Builder
	b.WriteString("users:\n")
	for i := range n {
		fmt.Fprintf(&b, "  device-%06d:\n    password_hash: %s\n    roles: [sensors]\n", i, hash)
	}
	return b.String()
}

func TestPruneGuards(t *testing.T) {
	s, hash := newSite(t), someHash(t)
	const acls = "acls: {role:sensors: [allow publish a]}\n"
	s.writes(1, acls+manyUsers(30, hash), "")
	s.rejects("", "prune force", "empty")
	s.rejects(acls+"users:\n", "prune force", "users has no value")
	s.writes(0, acls, "prune", "whole section is missing")
	s.rejects(acls+manyUsers(14, hash), "prune", "16 of the 30 users")
	s.rejects(acls+manyUsers(14, hash), "prune dry", "remove user device-000029")
	s.writes(1, acls+manyUsers(15, hash), "prune", "15 removed")
	s.writes(1, acls+manyUsers(2, hash), "prune force", "13 removed")
	const another = "acls: {}\nusers: {other: {}}\n"
	s.rejects(another, "prune", "all 3 objects of owner default")
	s.writes(1, another+"allow_mass_prune: true", "prune", "3 removed")
}

func TestPruneHasAnAbsoluteBound(t *testing.T) {
	s, hash := newSite(t), someHash(t)
	s.writes(1, manyUsers(400, hash), "")
	s.rejects(manyUsers(299, hash), "prune", "101 of the 400 users")
	s.writes(1, manyUsers(300, hash), "prune", "100 removed")
}

func TestPruneRequiresAnOwner(t *testing.T) {
	for _, owner := range []string{defaultOwner, applyFileKey} {
		s, named := newSite(t), "owner: "+owner+"\n"
		s.writes(1, named+"users: {a: {}, b: {}}", "")
		s.writes(0, s.text(), "prune ownerless")
		s.rejects("users: {a: {}}", "prune force ownerless", "pruning requires an owner")
		if report, err := s.try("users: {a: {}}", "prune dry ownerless"); err == nil || strings.Contains(report, "remove user") {
			t.Errorf("the preview: %v\n%s", err, report)
		}
		s.writes(1, named+"users: {a: {}}", "prune ownerless", "remove user b")
	}
}

func TestPruneShowsLostRules(t *testing.T) {
	s := newSite(t)
	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "hand"}))
	s.writes(1, "users: {a: {roles: [r, kept]}, b: {}}\nacls: {user:hand: [deny both x, allow both y], user:b: [deny both b], role:r: [deny both r], role:idle: [deny both i], role:kept: [deny both k, deny both l]}", "")
	report, err := s.try("users: {a: {roles: [r, kept]}}\nacls: {role:kept: [deny both l]}", "prune dry")
	const loses = " is still in use and loses deny rules, so its clients may gain access: "
	s.says(report, []string{"remove acl user:hand [- deny both x - allow both y]", "user:hand" + loses + `"deny both x"`, "role:r" + loses, "role:kept" + loses + `"deny both k"`})
	if err != nil || strings.Count(report, loses) != 3 {
		t.Errorf("%v in:\n%s", err, report)
	}
}

func TestApplyWarnsAboutTypos(t *testing.T) {
	s := newSite(t)
	s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "hand"}))
	s.node.MustPropose(access.ACLItem(auth.ACL{Subject: "role:hand", Rules: bootstrap.DefaultRules()}))
	report, err := s.try(`acls:
  "user: a": [deny both x]
  user:nobody: [deny both x]
  user:hand: [deny both x]
  user:a: [deny both x]
  role:r: [deny both x]
users:
  a: {roles: [r, hand, typo]}
  "b ": {roles: [typo, "r "]}
`, "dry")
	want := []string{`line 2: the name in subject "user: a" begins`, `line 3: there is no user "nobody"`, `line 8: role "typo" has no rules`, `line 9: user "b " begins`, `line 9: role "r " begins`}
	if s.says(report, want); err != nil || strings.Count(report, "line ") != len(want) {
		t.Errorf("%v in:\n%s", err, report)
	}
}

func TestApplyACLsAndSettings(t *testing.T) {
	s := newSite(t)
	s.writes(1, "settings: {presence: on}\nacls: {role:a: [allow both a, deny both b, allow both c], role:b: ['allow both ${username}']}", "", "line 2: role:b: rule 1")
	s.writes(1, "settings: {}\nacls: {role:a: [allow both a, allow both c, deny both b], role:b: []}", "prune",
		"remove setting presence", "[- deny both b - allow both c + allow both c + deny both b]", "remove acl role:b")
	if versions := s.node.Store.Versions(); len(versions) != 2 || len(s.Store.Objects().Owners) != 1 {
		t.Errorf("versions %v, owners %v", versions, s.Store.Objects().Owners)
	}
}

// TestPruneRulesOfEveryone: a file that replaces the rule that init made can take its rules away again.
func TestPruneRulesOfEveryone(t *testing.T) {
	s := newSite(t)
	s.init()
	s.writes(0, s.text(), "prune")
	s.writes(1, "users: {a: {}}\nacls: {'*': ['allow both #']}", "prune", "change acl *")
	s.writes(1, "users: {a: {}}\nacls: {}", "prune", "remove acl *")
}

func selfSigned(t *testing.T) (cert, key string) {
	certPEM, keyPEM := testcert.PEM(t, testcert.Issue(t, &x509.Certificate{}, nil))
	return string(certPEM), string(keyPEM)
}

const connectorsFile = `connectors:
  bridge:
    mqtt:
      address: tls://127.0.0.1:1
      version: 5
      keep_alive: 90s
      retain: false
      ca_file: cert
      cert_env: CERT
      key_file: key
      topics: ["# out 1 a/ b/"]
  hook:
    from: [a/#, b/#]
    qos0: []
    queue: {max_messages: 1000}
    map: {when: "payload.t > 1", fields: {z: payload.t float, "no": {from: topic.2, required: true}}}
    webhook:
      url_env: URL
      headers: {content-type: application/json, X-Inline: secret-inline}
      header_envs: {x-key: A}
      reject: [409]
      oauth: {token_url: "https://127.0.0.1:1/t", client_id: "007", client_secret_env: B, ca_file: cert}
  table:
    from: [a/#, b/#]
    qos0: [a/#]
    postgres: {url: "postgres://u@127.0.0.1:1/db", table: t, password_env: A, columns: {x: topic.2 integer}}
`

func TestApplyConnectors(t *testing.T) {
	s, empty := newSite(t), newSite(t)
	cert, key := selfSigned(t)
	maps.Copy(s.secrets, map[string]string{"file:cert": cert, "env:CERT": cert, "file:key": key, "env:URL": "https://127.0.0.1:1/secret-path?k=1"})
	s.writes(1, connectorsFile, "", "3 added")
	s.writes(0, connectorsFile, "")
	exported := s.text()
	s.says(exported, []string{"ca_pem: |-\n        -----BEGIN CERTIFICATE", "key_file: (stored)", "qos0: []", "127.0.0.1:1/(stored)"})
	if strings.Contains(exported, "PRIVATE") {
		t.Errorf("the key is in:\n%s", exported)
	}
	s.writes(0, exported, "")

	empty.rejects(exported, "", "key_file is (stored), but this cluster has no such secret", "password_file is (stored)", "client_secret_file is (stored)")
	empty.secrets = s.secrets
	empty.writes(1, strings.NewReplacer(
		"key_file: (stored)", "key_file: key", "password_file: (stored)", "password_env: A", "client_secret_file: (stored)", "client_secret_env: B",
		`url: "https://127.0.0.1:1/(stored)"`, "url_env: URL", "header_files", "header_envs", "(stored)", "A",
	).Replace(exported), "")
	if diff := cmp.Diff(exported, empty.text()); diff != "" {
		t.Errorf("the second export differs:\n%s", diff)
	}

	s.rejects(strings.ReplaceAll(exported, "127.0.0.1:1", "127.0.0.2:1"), "", `"bridge": its address changes`, `"hook": its address changes`, `"table": its address changes`)
	s.writes(1, strings.Replace(exported, "table: t", "table: u", 1), "", `change connector table [postgres.table: "t" -> "u"]`)
	s.secrets["env:B"] = "secret-rotated"
	s.writes(1, connectorsFile, "", `change connector table [postgres.table: "u" -> "t"]`, "change connector hook [secrets: changed]")

	const loop = "connectors:\n  x: {mqtt: {address: 'tcp://127.0.0.1:2', topics: [a out]}}\n  y: {mqtt: {address: 'tcp://127.0.0.1:2', topics: [a in]}}\n"
	s.rejects(loop, "", "f:2: connector \"x\": together with connector y")
	s.node.MustPropose(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: "b/1", Qos: 1}}})
	s.rejects("allow_mass_prune: true\nconnectors: {}", "prune", "connector table discards 1 undelivered")
	s.writes(1, "connectors: {}", "prune force", "3 removed")
}

// awkward returns a name made of what YAML gives a meaning to.
func awkward(r *random.Rand) string {
	parts := strings.Split(`no|No|y|null|~|true|on|007|1e3|0x1F|1_000|.inf|12:30|2027-01-01|<<|=|-|--- |...|?|:|: | #|#|&a|*a|!t|%|@|`+
		"`|'|\"|\\|[|]|{|}|,|>| |  |a|B|ü|中|😀|\u00a0|\u2028|\ufeff|\ufffd|\u200b|(stored)|$|/", "|")
	parts = append(parts, "|", strings.Repeat("\u00a0", 40))
	name := ""
	for range 1 + r.IntN(3) {
		name += parts[r.IntN(len(parts))]
	}
	return name
}

func fillAtRandom(s *site, r *random.Rand) {
	for range r.IntN(20) {
		put := &logpb.UserPut{Name: awkward(r), SetRoles: true, Disabled: new(r.IntN(4) == 0), Hash: new([]string{"", "a hash"}[r.IntN(2)])}
		for range r.IntN(3) {
			put.Roles = append(put.Roles, awkward(r))
		}
		if r.IntN(3) == 0 {
			put.ExpiresAt, put.SetQuota, put.Quota = new(1000+r.Int64N(1<<42)), true, &logpb.Quota{ByteRate: r.Uint64N(1 << 40), Inflight: r.Uint32N(2)}
		}
		s.node.MustPropose(access.UserItem(put))
		acl := auth.ACL{Subject: []string{"*", "anonymous", "user:" + put.Name, "role:" + awkward(r)}[r.IntN(4)]}
		for range r.IntN(4) {
			rule := auth.Rule{Allow: r.IntN(2) == 0, Action: []auth.Action{1, 2, 3, 4, 8}[r.IntN(5)], Filter: awkward(r) + []string{"", "/#", "\t", "\n"}[r.IntN(4)]}
			if _, err := auth.ParseRule(rule.String()); err == nil {
				acl.Rules = append(acl.Rules, rule)
			}
		}
		s.node.MustPropose(access.ACLItem(acl))
	}
	for _, k := range fsm.SettingKeys() {
		if value := []string{"on", "off", "1 KiB", "010", "90m", "3", "follow", k.Default}[r.IntN(8)]; fsm.CheckSetting(k.Key, value) == nil {
			s.node.MustPropose(settings.PutCommand(k.Key, value))
		}
	}
	body := []string{"", " ", "\n", "\t"}[r.IntN(4)] + awkward(r) + []string{"", "\n", "\n\n x\n"}[r.IntN(3)]
	// Not every such connector is valid, and a rejected one changes nothing.
	_, _ = s.try(fmt.Sprintf("connectors:\n  %s:\n    from: [%q]\n    webhook: {url: 'http://127.0.0.1:1', user: %q, body: %q}\n",
		[]string{"no", "007", "1e3", "a.b", "null"}[r.IntN(5)], awkward(r), awkward(r), body), "")
}

// TestExportRoundTrip: an export changes nothing in its cluster, and makes an empty one export the same bytes.
func TestExportRoundTrip(t *testing.T) {
	connectors := 0
	for seed := range seed.Cases(uint64(100)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			s, empty := newSite(t), newSite(t)
			empty.init()
			fillAtRandom(s, random.New(random.NewPCG(seed, 0)))
			connectors += len(s.node.Store.Connectors())
			exported := s.text()
			s.writes(0, exported, "prune ownerless")
			empty.writes(1, exported, "")
			if diff := cmp.Diff(exported, empty.text()); diff != "" {
				t.Errorf("the second export differs:\n%s", diff)
			}
			empty.writes(0, exported, "prune ownerless")
		})
	}
	t.Logf("%d clusters had a connector", connectors)
}

// TestApplyFileFollowsLinks swaps a directory as the kubelet does, and changes only a secret.
func TestApplyFileFollowsLinks(t *testing.T) {
	s, dir := newSite(t), t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	publish := func(version, password string) {
		if err := errors.Join(
			os.Mkdir(in(version), 0o700), os.WriteFile(in(version+"/pw"), []byte(password), 0o600), os.Chtimes(in(version+"/pw"), time.Unix(1, 0), time.Unix(1, 0)),
			os.Symlink(version, in("..new")), os.Rename(in("..new"), in("..data")),
		); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.WriteFile(in("f"), []byte("users:\n  a: {password_file: pw}\n"), 0o600), os.Symlink("..data/pw", in("pw"))); err != nil {
		t.Fatal(err)
	}
	files := fileStates{}
	apply := func(leads func() bool) error {
		files = fileStates{}
		_, err := s.applyFile(t.Context(), in("f"), files, leads)
		return err
	}
	leads := func() bool { return true }
	if err := apply(leads); fault.KindOf(err) != fault.Invalid || !strings.Contains(err.Error(), "f:2: password_file") || files.anyChanged() {
		t.Fatalf("without the secret: %v", err)
	}
	if publish("v1", "one"); !files.anyChanged() {
		t.Error("the new secret went unnoticed")
	}
	for name, meanwhile := range map[string]func() bool{"a new leader": func() bool { return false }, "a swap": func() bool { publish("v2", "two"); return true }} {
		if err := apply(meanwhile); !errors.Is(err, errSuperseded) || s.Store.User("a") != nil {
			t.Errorf("%s before the commit: %v", name, err)
		}
	}
	if err := apply(leads); err != nil || files.anyChanged() || !strings.HasSuffix(s.Store.User("a").GetHash(), "two") {
		t.Errorf("user %v: %v", s.Store.User("a"), err)
	}
}

// BenchmarkApply reads, plans and stores a file of new users with password hashes, without Raft.
func BenchmarkApply(b *testing.B) {
	for _, users := range []int{5_000, 50_000} {
		file, steps := manyUsers(users, someHash(b)), uint64(users/stepChanges)
		b.Run(fmt.Sprint("first/", users), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				s := newSite(b)
				b.StartTimer()
				s.writes(steps, file, "")
			}
		})
		s := newSite(b)
		s.writes(steps, file, "")
		b.Run(fmt.Sprint("again/", users), func(b *testing.B) {
			for b.Loop() {
				s.writes(0, file, "")
			}
		})
		b.Run(fmt.Sprint("export/", users), func(b *testing.B) {
			for b.Loop() {
				s.text()
			}
		})
	}
}
