package alarm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
)

// well is a cluster of three in which everything is well.
func well() api.Status {
	s := api.Status{Node: "a", Leader: "a", CommitIndex: 10_000, ReachedLevel: 2}
	for _, name := range []string{"a", "b", "c"} {
		s.Members = append(s.Members, api.Member{Node: name, Role: api.RoleVoter, Up: true, Ready: true, Lease: 4000, Applied: 9_999, Level: 2, Disk: "ok"})
	}
	s.Members[0].Role = api.RoleLeader
	return s
}

func TestCheckStop(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*api.Status)
		node   string
		level  int
		bad    []string
	}{
		{"all well", func(*api.Status) {}, "a", 2, nil},
		{"a newer program", func(*api.Status) {}, "b", 3, nil},
		{"an older program", func(*api.Status) {}, "b", 1, []string{"feature level"}},
		{"a rollback during an upgrade", func(s *api.Status) { s.Members[2].Level = 3 }, "c", 2, nil},
		{"a rollback that is too late", func(s *api.Status) { s.Members[2].Level, s.ReachedLevel = 3, 3 }, "c", 2, []string{"feature level"}},
		{"another voter stores nothing", func(s *api.Status) { s.Members[1].Lagging = true }, "a", 0, []string{"quorum without it", "caught up"}},
		{"another voter is down", func(s *api.Status) { s.Members[1].Up = false }, "a", 0, []string{"quorum without it", "members up"}},
		{"it is the one that is down", func(s *api.Status) { s.Members[1].Up = false }, "b", 0, []string{"members up"}},
		{"a non-voter is down", func(s *api.Status) {
			s.Members = append(s.Members, api.Member{Node: "d", Role: api.RoleNonVoter, Level: 2})
		}, "a", 0, []string{"members up"}},
		{"one is behind", func(s *api.Status) { s.Members[1].Applied = 7_000 }, "a", 0, []string{"caught up"}},
		{"one is a little behind", func(s *api.Status) { s.Members[1].Applied = 8_500 }, "a", 0, nil},
		{"this node is behind", func(s *api.Status) { s.CommitIndex = 5_000; s.Members[1].Applied = 5_000 }, "a", 0, []string{"caught up"}},
		{"another has a slow disk", func(s *api.Status) { s.Members[1].SlowSync = 1200 }, "a", 0, []string{"disks"}},
		{"its own disk is slow", func(s *api.Status) { s.Members[1].SlowSync = 1200 }, "b", 0, nil},
		{"another is drained", func(s *api.Status) { s.Members[1].Draining = true }, "a", 0, []string{"others serving"}},
		{"it is the one that is drained", func(s *api.Status) { s.Members[1].Draining = true }, "b", 0, nil},
		{"the others have a closed listener", func(s *api.Status) {
			s.Members[1].Closed, s.Members[2].Closed = []api.ClosedListener{{}}, []api.ClosedListener{{}}
		}, "a", 0, []string{"others serving"}},
		{"no lease", func(s *api.Status) { s.Members[1].Lease = 0 }, "a", 0, []string{"leases"}},
		{"a low disk", func(s *api.Status) { s.Members[1].Disk = "low" }, "a", 0, []string{"disks"}},
		{"no leader", func(s *api.Status) { s.Leader = "" }, "a", 0, []string{"quorum without it"}},
		{"two voters", func(s *api.Status) { s.Members = s.Members[:2] }, "a", 0, []string{"quorum without it"}},
		{"one voter", func(s *api.Status) { s.Members = s.Members[:1] }, "a", 0, []string{"quorum without it", "others serving"}},
		{"not a member", func(*api.Status) {}, "x", 0, []string{"quorum without it"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := well()
			tt.change(&s)
			var bad []string
			for _, c := range CheckStop(&s, api.StopQuery{Node: tt.node, Level: tt.level}, "").Checks {
				if c.OK != (c.Remedy == "") || c.Found == "" {
					t.Errorf("%+v: a check that fails has a remedy, and only that", c)
				}
				if !c.OK {
					bad = append(bad, c.Check)
				}
			}
			if d := cmp.Diff(tt.bad, bad); d != "" {
				t.Error(d)
			}
		})
	}
}

// clusterOf returns a cluster that a leads, with a member for each letter: v is a voter, s serves without a vote, w is a
// witness and d is drained. A capital means that it is down, and x that it cannot reach the others that have an x.
func clusterOf(layout string) *api.Status {
	s := &api.Status{Node: "a", Leader: "a"}
	for i, r := range layout {
		m := api.Member{Node: string(rune('a' + i)), Role: api.RoleVoter, Up: r >= 'a', Lease: 1, Witness: r == 'w', Draining: r == 'd'}
		if m.Ready = m.Up; r == 's' {
			m.Role = api.RoleServing
		}
		for j, other := range layout {
			if r == 'x' && other == 'x' && i != j {
				m.Unreachable = append(m.Unreachable, string(rune('a'+j)))
			}
		}
		s.Members = append(s.Members, m)
	}
	return s
}

func TestJudge(t *testing.T) {
	for layout, want := range map[string]string{
		"v": "ok 0", "vs": "ok 0", "vv": "ok 0", "vvv": "ok 1", "vvvs": "ok 1", "vvV": "ok 0", "vvvvv": "ok 2", "vvvvV": "ok 1",
		"vxx": "ok 0", "vvvxx": "ok 2", "vvd": "ok 1", "vdd": "ok 0", "vvw": "ok 1", "vww": "ok 0",
		"vV": "lost 0 node b", "vVV": "lost 0 1 of the nodes b, c", "vVVVv": "lost 0 1 of the nodes b, c, d",
	} {
		h := Judge(clusterOf(layout))
		if got := strings.TrimSpace(fmt.Sprint(h.Quorum, " ", h.Tolerated, " ", h.MissingVoters())); got != want {
			t.Errorf("%s: got %q, want %q", layout, got, want)
		}
	}
	if back := Judge(new(api.Status)).MissingVoters(); back != "" {
		t.Errorf("a node that is joining says to bring back %q", back)
	}
}

func TestStopThatEndsTheServiceHasAWarning(t *testing.T) {
	for layout, want := range map[string]string{
		"vvv": "", "vvd": "", "vvV": "no quorum", "v": "no quorum", "vxx": "no quorum", "vdd": "no node serves", "vww": "no node serves",
	} {
		v := CheckStop(clusterOf(layout), api.StopQuery{Node: "a"}, "")
		if got := strings.Join(v.Warnings, ""); v.EndsService != (want != "") || v.EndsService && v.Safe || !strings.Contains(got, want) || got != "" && want == "" {
			t.Errorf("%s: %+v", layout, v)
		}
	}
	if v := CheckStop(clusterOf("vvv"), api.StopQuery{Node: "a"}, "no such file"); v.Safe || v.EndsService || len(v.Warnings) != 1 {
		t.Errorf("a node that would not start again: %+v", v)
	}
}
