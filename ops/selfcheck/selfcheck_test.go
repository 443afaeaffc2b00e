package selfcheck

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// group is a cluster of nodes a, b, c…, each holding one letter of content; '-' is a node that is down.
type group struct {
	content  string
	leader   string
	interval time.Duration
	nodes    []*member
	servers  []consensus.Server
	hashed   int
	// forked is true if each content comes from another leader of the same term.
	forked bool
}

type member struct {
	cluster.Log
	*group
	name, file string
	handler    http.Handler
	checker    *Checker
	rebuilt    bool
	stopped    bool
}

func newGroup(t *testing.T, content string, voters int) *group {
	g := &group{content: content, leader: "a", interval: 24 * time.Hour}
	dir := t.TempDir()
	for i := range content {
		name := string(rune('a' + i))
		g.servers = append(g.servers, consensus.Server{Node: name, Store: "s", Voter: i < voters})
		g.nodes = append(g.nodes, &member{group: g, name: name, file: filepath.Join(dir, name)})
	}
	g.restart()
	return g
}

func (g *group) restart() {
	for _, m := range g.nodes {
		m.checker = Open(Deps{
			Cluster: cluster.New(m.name, m, m, m), State: m, Log: m, StoreID: "s", File: m.file, Logger: slog.New(slog.DiscardHandler),
			Servers: func() []consensus.Server { return g.servers }, Interval: func() time.Duration { return g.interval },
			HashStates: g.hash, Rebuild: func(string) { m.rebuilt = true },
		})
	}
}

func (g *group) hash(context.Context) (uint64, map[string]string, error) {
	g.hashed++
	sums := map[string]string{}
	for _, m := range g.nodes {
		if m.holds() != '-' {
			sums[m.name] = string(m.holds())
		}
	}
	return 7, sums, nil
}

// run calls check on every node that is up, once a minute.
func (g *group) run(t *testing.T, d time.Duration, check func(*Checker, context.Context)) {
	for range d / time.Minute {
		time.Sleep(time.Minute) // in a bubble
		for _, m := range g.nodes {
			if m.holds() != '-' {
				check(m.checker, t.Context())
			}
		}
	}
}

// outcome has a letter for each node: rebuilt, stopped, disputed, confirmed, or '-' for none of them.
func (g *group) outcome() string {
	var out strings.Builder
	for _, m := range g.nodes {
		switch s := m.checker.Status(); {
		case m.rebuilt:
			out.WriteByte('r')
		case m.stopped:
			out.WriteByte('s')
		case s.Disputed:
			out.WriteByte('d')
		case s.EntriesChecked > 0 || !s.StateChecked.IsZero():
			out.WriteByte('c')
		default:
			out.WriteByte('-')
		}
	}
	return out.String()
}

func (m *member) holds() byte                         { return m.content[m.name[0]-'a'] }
func (m *member) IsLeader() bool                      { return m.leader == m.name }
func (m *member) AppliedIndex() uint64                { return 7 }
func (m *member) EntryDigest(i uint64) (uint64, bool) { return uint64(m.holds()), i == 7 }
func (m *member) Reached() uint32                     { return fsm.Level }
func (m *member) ServeHTTP(_ string, h http.Handler)  { m.handler = h }

func (m *member) CommittedTerms() consensus.TermHistory {
	if m.forked {
		return consensus.TermHistory{{Term: 1, First: 1, Last: 7, Began: int64(m.holds())}}
	}
	return nil
}

func (m *member) StopIfContradicted(theirs consensus.TermHistory) bool {
	m.stopped = m.stopped || len(theirs) > 0 && theirs[0] != m.CommittedTerms()[0]
	return m.stopped
}

func (m *member) Members() (all []*logpb.Member) {
	for _, n := range m.nodes {
		all = append(all, &logpb.Member{Node: n.name, Incarnation: 1})
	}
	return all
}

func (m *member) HTTPClient(peer, _ string) *http.Client {
	return &http.Client{Transport: m.nodes[peer[0]-'a']}
}

func (m *member) RoundTrip(r *http.Request) (*http.Response, error) {
	if m.holds() == '-' {
		return nil, errors.New("connection refused")
	}
	w := httptest.NewRecorder()
	m.handler.ServeHTTP(w, r)
	return w.Result(), nil
}

func TestOnlyAQuorumOverwrites(t *testing.T) {
	for _, tt := range []struct {
		content string
		voters  int
		want    string
	}{
		{"x", 1, "c"},
		{"xxx", 3, "ccc"},
		{"xxy", 3, "ccr"},
		{"yxx", 3, "rcc"}, // the leader
		{"xx-", 3, "cc-"},
		{"x--", 3, "---"},
		{"xy", 2, "dd"},
		{"xy-", 3, "dd-"},
		{"xyz", 3, "ddd"},
		{"xxy--", 5, "ddd--"},
		{"xxxyy", 5, "cccrr"},
		{"xy-xx", 3, "dd-dd"}, // nodes that do not vote do not count
		{"xxyyy", 3, "ccrrr"},
	} {
		for name, check := range map[string]func(*Checker, context.Context){"entries": (*Checker).CheckEntries, "state": (*Checker).CheckState} {
			synctest.Test(t, func(t *testing.T) {
				g := newGroup(t, tt.content, tt.voters)
				if g.run(t, startupDelay, check); g.outcome() != tt.want {
					t.Errorf("%s %s with %d voters: %s, want %s", name, tt.content, tt.voters, g.outcome(), tt.want)
				}
			})
		}
	}
}

func TestAnotherStoreHasNoVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t, "yxx", 3)
		g.servers[2].Store = "replaced"
		if g.run(t, startupDelay, (*Checker).CheckEntries); g.nodes[0].rebuilt {
			t.Error("a was outvoted with the help of a store that is no voter")
		}
	})
}

func TestScheduleSurvivesRestartsAndLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t, "xxx", 3)
		for i := range 14 {
			g.run(t, 5*time.Hour, (*Checker).CheckState)
			g.restart()
			g.leader = g.nodes[i%3].name
		}
		if g.hashed != 3 {
			t.Errorf("%d checks in 70 hours, want 3", g.hashed)
		}
	})
}

func TestDisputeLastsUntilAQuorumAgrees(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t, "xy-", 3)
		g.run(t, startupDelay, (*Checker).CheckState)
		if g.restart(); g.outcome() != "dd-" {
			t.Errorf("after a restart: %s", g.outcome())
		}
		g.content = "xyx"
		if g.run(t, retryDelay, (*Checker).CheckState); g.outcome() != "crc" {
			t.Errorf("with the third node back: %s", g.outcome())
		}
	})
}

func TestVerifyBringsTheCheckForward(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*group)
		want   string
	}{
		"by default":     {func(*group) {}, "ccr"},
		"checks are off": {func(g *group) { g.interval = 0 }, "---"},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newGroup(t, "xxy", 3)
			tt.change(g)
			g.nodes[1].checker.ReportVerification(true)
			if g.run(t, time.Minute, (*Checker).CheckState); g.outcome() != tt.want {
				t.Errorf("%s: %s, want %s", name, g.outcome(), tt.want)
			}
		})
	}
}

func TestNodeWithLostEntriesIsNotRebuilt(t *testing.T) {
	for _, check := range []func(*Checker, context.Context){(*Checker).CheckEntries, (*Checker).CheckState} {
		synctest.Test(t, func(t *testing.T) {
			g := newGroup(t, "xxy", 3)
			g.forked = true
			g.run(t, time.Hour, check)
			if got := g.outcome(); got != "ccs" {
				t.Errorf("outcome %s", got)
			}
		})
	}
}
