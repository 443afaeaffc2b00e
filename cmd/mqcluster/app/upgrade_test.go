package app

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/require"
)

// well is a cluster of three in which everything is well.
func well() api.Status {
	s := api.Status{Node: "a", Leader: "a", CommitIndex: 10_000}
	for _, name := range []string{"a", "b", "c"} {
		s.Members = append(s.Members, api.Member{Node: name, Role: api.RoleVoter, Up: true, Lease: 4000, Applied: 9_999, Level: 2, Disk: "ok"})
	}
	s.Members[0].Role = api.RoleLeader
	return s
}

func TestUpgradeChecks(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*api.Status)
		node   string
		to     *Build
		bad    []string
	}{
		{"all well", func(*api.Status) {}, "a", &Build{Level: 2}, nil},
		{"a newer program", func(*api.Status) {}, "b", &Build{Level: 3}, nil},
		{"an older program", func(*api.Status) {}, "b", &Build{Level: 1}, []string{"feature level"}},
		{"a rollback during an upgrade", func(s *api.Status) { s.Members[2].Level = 3 }, "c", &Build{Level: 2}, nil},
		{"a rollback that is too late", func(s *api.Status) { s.Members[2].Level, s.ReachedLevel = 3, 3 }, "c", &Build{Level: 2}, []string{"feature level"}},
		{"another voter stores nothing", func(s *api.Status) { s.Members[1].Lagging = true }, "a", nil, []string{"quorum without it", "caught up"}},
		{"another voter is down", func(s *api.Status) { s.Members[1].Up = false }, "a", nil, []string{"quorum without it", "members up"}},
		{"it is the one that is down", func(s *api.Status) { s.Members[1].Up = false }, "b", nil, []string{"members up"}},
		{"a non-voter is down", func(s *api.Status) {
			s.Members = append(s.Members, api.Member{Node: "d", Role: api.RoleNonVoter, Level: 2})
		}, "a", nil, []string{"members up"}},
		{"one is behind", func(s *api.Status) { s.Members[1].Applied = 7_000 }, "a", nil, []string{"caught up"}},
		{"one is a little behind", func(s *api.Status) { s.Members[1].Applied = 8_500 }, "a", nil, nil},
		{"this node is behind", func(s *api.Status) { s.CommitIndex = 5_000; s.Members[1].Applied = 5_000 }, "a", nil, []string{"caught up"}},
		{"no lease", func(s *api.Status) { s.Members[1].Lease = 0 }, "a", nil, []string{"leases"}},
		{"a low disk", func(s *api.Status) { s.Members[1].Disk = "low" }, "a", nil, []string{"disks"}},
		{"no leader", func(s *api.Status) { s.Leader = "" }, "a", nil, []string{"quorum without it"}},
		{"two voters", func(s *api.Status) { s.Members = s.Members[:2] }, "a", nil, []string{"quorum without it"}},
		{"one voter", func(s *api.Status) { s.Members = s.Members[:1] }, "a", nil, []string{"quorum without it"}},
		{"not a member", func(*api.Status) {}, "x", nil, []string{"quorum without it"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := well()
			tt.change(&s)
			var bad []string
			for _, c := range upgradeChecks(s, tt.node, tt.to) {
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

func TestReadBuildOf(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string, mode os.FileMode) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte(text), mode))
		return path
	}
	for _, path := range []string{
		file("version.json", ` {"version":"v2","feature_level":3}`, 0o600),
		file("program", "#!/bin/sh\necho '{\"version\":\"v2\",\"feature_level\":3}'\n", 0o700),
	} {
		if b, err := readTargetBuild(t.Context(), path); err != nil || b.Level != 3 {
			t.Errorf("%s: %+v %v", path, b, err)
		}
	}
	for _, path := range []string{
		file("none.json", `{"version":"v2"}`, 0o600), file("broken", "#!/bin/sh\nexit 1\n", 0o700), filepath.Join(dir, "missing"),
	} {
		if _, err := readTargetBuild(t.Context(), path); err == nil || !strings.Contains(err.Error(), " ") {
			t.Errorf("%s: %v", path, err)
		}
	}
}
