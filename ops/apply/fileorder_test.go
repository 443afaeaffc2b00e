package apply

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/access"
)

// voters are nodes that share one state, each with its own copy of apply.file.
type voters struct {
	*site
	dir      string
	term     uint64
	leader   string
	members  map[string]*Service // nil while the node is down
	handlers map[string]http.Handler
	writes   int
}

// voter is the Raft log and the network as one of the voters sees them.
type voter struct {
	cluster.Log
	all  *voters
	name string
}

func (v voter) IsLeader() bool                     { return v.all.leader == v.name }
func (v voter) ServeHTTP(_ string, h http.Handler) { v.all.handlers[v.name] = h }
func (v voter) HTTPClient(_, _ string) *http.Client {
	return &http.Client{Transport: v.all}
}

func (v *voters) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	v.handlers[r.URL.Host].ServeHTTP(w, r)
	return w.Result(), nil
}

func (v *voters) Reached() uint32 { return fsm.Level }

func (v *voters) Members() (all []*logpb.Member) {
	for _, name := range slices.Sorted(maps.Keys(v.members)) {
		m := &logpb.Member{Node: name, Voter: true, Level: fsm.Level}
		if v.members[name] != nil {
			m.Incarnation = 1
		}
		all = append(all, m)
	}
	return all
}

func (v *voters) start(name, file string) {
	cfg := &config.Config{Apply: config.Apply{File: file}}
	node := voter{v.node, v, name}
	s := &Service{
		Config: func() *config.Config { return cfg }, Cluster: cluster.New(name, node, v, node), Term: func() uint64 { return v.term },
		Store: v.Store, Changes: v.Changes, Kinds: v.Kinds, Hasher: v.Hasher, ExternalLogins: v.ExternalLogins,
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	}
	if err := s.Register(new(api.Operations)); err != nil {
		v.t.Fatal(err)
	}
	v.members[name], s.settleDelay = s, 0
}

// replace renames a file into place. Each has an earlier time than the last, as if the clocks were wrong.
func (v *voters) replace(node, name, text string) {
	v.writes++
	path, at := filepath.Join(v.dir, node, name), time.Unix(int64(1e6-v.writes), 0)
	if err := errors.Join(
		os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path+".new", []byte(text), 0o600),
		os.Chtimes(path+".new", at, at), os.Rename(path+".new", path),
	); err != nil {
		v.t.Fatal(err)
	}
}

func versionFile(version string) string {
	return fmt.Sprintf("users: {stays: {password_file: pw}, %s: {}}", version)
}

// do performs one step of a script, which is an action, the nodes by their letters, and an argument.
func (v *voters) do(action, nodes, argument string) {
	for name := range strings.SplitSeq(nodes, "") {
		switch action {
		case "file":
			v.replace(name, "f", versionFile(argument))
		case "secret":
			v.replace(name, "pw", argument)
		case "start":
			v.start(name, filepath.Join(v.dir, name, "f"))
		case "unset":
			v.start(name, "")
		case "stop":
			v.members[name] = nil
		case "remove":
			delete(v.members, name)
		case "lead":
			v.leader, v.term = name, v.term+1
		case "refuse":
			v.node.BeforePropose = func() error { return fault.UpgradeRequired.New("a change", fsm.MinLevel, name, 0) }
		case "accept":
			v.node.BeforePropose = nil
		case "edit":
			v.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "stays", Hash: new("a hash of manual")}))
		case "apply":
			v.site.writes(1, fmt.Sprintf("owner: apply.file\nusers: {stays: {}, %s: {}}", argument), "prune")
		default:
			v.t.Fatalf("unknown action %q", action)
		}
	}
}

// look lets the leader look at its file, and returns the version and password in effect, and the alarm.
func (v *voters) look() (inEffect, alarm string) {
	s := v.members[v.leader]
	for range maxQuietFailures + 1 {
		s.watched.retryAt = time.Time{}
		s.WatchApplyFile(v.t.Context())
	}
	users := v.Store.Objects().Users
	_, password, _ := strings.Cut(users["stays"].GetHash(), " of ")
	delete(users, "stays")
	return strings.Join(append(slices.Sorted(maps.Keys(users)), password), " "), s.watched.failureText()
}

// TestApplyFileOrder begins each script with v1 and the password p1 on the nodes a, b and c, applied by a.
// A step "= VERSION PASSWORD" says what is in effect once the leader has looked. After "!" comes its alarm.
func TestApplyFileOrder(t *testing.T) {
	const differs, down = " ! those of node a differ", " ! node a applied those and is not responding"
	for name, script := range map[string]string{
		"an older copy leads":        "file a v2; = v2 p1; lead b; = v2 p1" + differs + "; file b v2; = v2 p1; file b v3; = v3 p1",
		"the only new copy is down":  "file a v2; = v2 p1; stop a; lead b; = v2 p1" + down,
		"a copy never applied":       "file bc v2; file a v3; = v3 p1; stop a; lead b; = v3 p1" + down,
		"an older copy arrives late": "file a v3; = v3 p1; lead b; = v3 p1" + differs + "; file b v2; = v3 p1" + differs,
		"a follower is ahead":        "file b v2; lead b; = v1 p1" + differs + "; file ac v2; = v2 p1",
		"a follower goes back":       "file abc v2; = v2 p1; lead b; = v2 p1; file c v1; lead c; = v2 p1" + differs,
		"all restart at once":        "stop abc; file abc v2; start bc; lead b; = v1 p1" + down + "; start a; = v2 p1",
		"all restart in turn": "file a v2; start a; lead b; = v1 p1; file b v2; start b; lead a; = v1 p1 ! node c differ; " +
			"file c v2; start c; = v2 p1",
		"a restart with one down":   "stop c; file ab v2; start ab; lead b; = v2 p1",
		"a single node restarts":    "remove bc; file a v2; start a; lead a; = v2 p1",
		"a revert":                  "file abc v2; = v2 p1; file abc v1; = v1 p1",
		"a revert with a restart":   "file abc v2; = v2 p1; file abc v1; start abc; lead c; = v1 p1",
		"down during two changes":   "stop c; file ab v2; = v2 p1; file ab v3; = v3 p1; start c; lead c; = v3 p1" + differs,
		"only a secret":             "secret a p2; = v1 p2; lead b; = v1 p2" + differs + "; secret b p2; = v1 p2",
		"a secret with a restart":   "secret abc p2; start abc; lead b; = v1 p2",
		"an edit by hand":           "edit a; = v1 manual; stop a; lead b; = v1 p1",
		"the applier is removed":    "stop a; file bc v2; lead b; = v1 p1" + down + "; remove a; = v2 p1",
		"the applier has no file":   "unset a; file bc v2; lead b; = v2 p1",
		"the operator applies it":   "stop a; file bc v2; lead b; = v1 p1" + down + "; apply b v2; = v2 p1; file b v3; = v3 p1",
		"restored with other nodes": "remove abc; secret d p2; file d v2; start d; lead d; = v2 p2",
		"a refusal is retried":      "refuse b; file abc v2; = v1 p1 ! requires feature level; accept b; = v2 p1",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := &voters{
				site: newSite(t), dir: t.TempDir(),
				members: map[string]*Service{}, handlers: map[string]http.Handler{},
			}
			for i, step := range strings.Split("file abc v1; secret abc p1; start abc; lead a; = v1 p1; "+script, "; ") {
				want, isCheck := strings.CutPrefix(step, "= ")
				if !isCheck {
					words := append(strings.Fields(step), "")
					v.do(words[0], words[1], words[2])
					continue
				}
				want, wantAlarm, held := strings.Cut(want, " ! ")
				if got, alarm := v.look(); got != want || held != (alarm != "") || !strings.Contains(alarm, wantAlarm) {
					t.Fatalf("step %d, %q: got %q with the alarm %q", i, step, got, alarm)
				}
			}
		})
	}
}

func TestFingerprintCoversVariables(t *testing.T) {
	of := func(value string) string {
		return fingerprint([]byte("text"), map[string]string{"env:A": value, "env:B": "b"})
	}
	if first := of("1"); first != of("1") || first == of("2") {
		t.Error("the fingerprint does not follow the value of a variable")
	}
}

func TestFileRecordIsBounded(t *testing.T) {
	s, old := newSite(t), &logpb.AppliedFile{Hash: "hash of own"}
	for i := range maxFileNodes {
		old.Nodes = append(old.Nodes, fmt.Sprint(i))
	}
	p := &applyPlan{Service: s.Service, now: fsm.Objects{Applies: &logpb.ApplyState{File: old}}}
	if err := p.checkFileOrder(t.Context(), "own", false); err != nil || !slices.Equal(p.fileRecord.GetNodes(), append(old.Nodes[1:], "a")) {
		t.Errorf("the record is %v: %v", p.fileRecord, err)
	}
}
