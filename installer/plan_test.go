package installer

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

func addressOf(name string) string { return fmt.Sprint("10.0.0.", name[0]-'a'+1) }

// world is a survey that a test can edit. The names of its hosts are letters.
type world struct {
	*survey
	members *[]api.Member
}

// newWorld returns the wanted hosts, and a healthy cluster of the members whose hosts are all current.
func newWorld(wanted, members string) world {
	w := world{&survey{site: &site{Hosts: map[string]string{}, Address: "10.0.0.10"}, reports: map[string]report{}, level: fsm.Level}, new([]api.Member)}
	for name := range strings.SplitSeq(wanted, "") {
		w.Hosts[name], w.reports[name] = addressOf(name), report{Host: name}
	}
	for name := range strings.SplitSeq(members, "") {
		*w.members = append(*w.members, api.Member{Node: name, Address: addressOf(name) + ":7883", Role: api.RoleVoter, Up: true})
	}
	for i, m := range *w.members {
		w.reports[m.Node] = report{Host: m.Node, facts: facts{
			Record: &datadir.Record{Node: m.Node, ClusterID: "1", ClusterName: "plant", Peers: map[string]string{"a": "", "b": ""}},
			Status: &api.Status{
				ClusterID: "1", Node: m.Node, Leader: "b", Quorum: true, Members: *w.members, Level: fsm.Level, ReachedLevel: fsm.Level,
				Readiness: api.Readiness{Lease: true, CaughtUp: true, Serving: true},
			},
			RunsPackage: true, NodeIsCurrent: true, EndpointIsCurrent: true, HasEndpoint: true, Holds: i == 0, MACs: []string{m.Node},
		}}
	}
	return w
}

func (w world) edit(names string, change func(*report)) world {
	for name := range strings.SplitSeq(names, "") {
		r := w.reports[name]
		change(&r)
		w.reports[name] = r
	}
	return w
}

func (w world) editMember(name string, change func(*api.Member)) world {
	change(&(*w.members)[slices.IndexFunc(*w.members, func(m api.Member) bool { return m.Node == name })])
	return w
}

func (w world) stopped(name string) world {
	return w.edit(name, func(r *report) { r.Status, r.RunsPackage, r.NodeIsCurrent = nil, false, false }).editMember(name, func(m *api.Member) { m.Up = false })
}

func (w world) reinstalled(name string) world {
	return w.stopped(name).edit(name, func(r *report) { r.facts = facts{} })
}

func (w world) unreachable(name string) world {
	delete(w.reports, name)
	return w
}

func outdated(r *report)         { r.RunsPackage, r.NodeIsCurrent, r.NeedsRestart = false, false, true }
func changedLive(r *report)      { r.NodeIsCurrent = false }
func changedApplyFile(r *report) { r.NodeIsCurrent, r.AwaitsApplyFile = false, true }
func locksOut(r *report)         { r.NodeIsCurrent, r.Lockouts = false, []string{"30 devices"} }
func outdatedEndpoint(r *report) { r.EndpointIsCurrent = false }

func TestPlan(t *testing.T) {
	witness := newWorld("abc", "")
	witness.Witness = "a"
	allowed := newWorld("abc", "abc")
	allowed.AllowLockout = true
	for name, tt := range map[string]struct {
		world world
		want  string
	}{
		"create":         {newWorld("abc", ""), "a create, b join a, c join a, a endpoint, b endpoint, c endpoint"},
		"with a witness": {witness.edit("a", func(r *report) { r.EndpointIsCurrent = true }), "b create, a join b, c join b, b endpoint, c endpoint"},
		"no change":      {newWorld("abc", "abc"), ""},
		"upgrade":        {newWorld("abc", "abc").edit("abc", outdated), "b backup, a update, b update, c update, a balance"},
		"a live change":  {newWorld("abc", "abc").edit("ab", func(r *report) { r.NodeIsCurrent = false }), "a update, b update"},
		"the address moves during the inspection": {
			newWorld("abc", "abc").edit("a", func(r *report) { r.Holds = false }).edit("bc", func(r *report) { r.OtherOwner = "a" }), "",
		},
		"a live change without a host":             {newWorld("abc", "abc").edit("bc", changedLive).stopped("a").unreachable("a"), "b update, c update"},
		"a killed keepalived has left the address": {newWorld("abc", "abc").edit("a", func(r *report) { r.OtherOwner = "c" }).edit("c", outdatedEndpoint), "c endpoint"},
		"an allowed lockout":                       {allowed.edit("a", locksOut), "a update"},
		"separate backup disks":                    {newWorld("abc", "abc").edit("abc", func(r *report) { r.Backup = backupAccess{r.Host, r.Host, true} }), ""},
		"the leader's apply.file":                  {newWorld("abc", "abc").edit("b", changedApplyFile), "b update, a check_apply_file"},
		"a follower's apply.file":                  {newWorld("abc", "abc").edit("c", changedApplyFile), "c update"},
		"upgrade again":                            {newWorld("abc", "abc").edit("c", outdated), "c update, a balance"},
		"a node that is not ready is updated first": {
			newWorld("abc", "abc").edit("ac", outdated).edit("c", func(r *report) { r.Status.Serving = false }), "c update, a update, a balance",
		},
		"a stopped node is started first": {newWorld("abc", "abc").stopped("c").edit("a", outdated), "c start, a update, a balance"},
		"a new host gets its endpoint last": {
			newWorld("abcd", "bcd").edit("bcd", outdatedEndpoint), "a join b, b endpoint, c endpoint, d endpoint, a endpoint, a balance",
		},
		"reinstalled": {newWorld("abc", "abc").reinstalled("a").edit("c", func(r *report) { r.Holds = true }), "a join b, a endpoint, a balance"},
		"shrink, the dead first": {
			newWorld("abc", "abcde").stopped("e").unreachable("e"), "b forget e, d retire, b forget d",
		},
		"replace": {newWorld("abd", "abc").stopped("c").unreachable("c"), "d join b, b forget c, d endpoint, a balance"},
		"a former host with another job is left alone": {
			newWorld("abc", "abcd").stopped("d").edit("d", func(r *report) { r.Record.ClusterID = "2" }), "b forget d",
		},
		"a removed node joins again": {
			newWorld("abcd", "abc").edit("d", func(r *report) { r.Record = &datadir.Record{Node: "d", ClusterID: "1"} }), "d join b, d endpoint, a balance",
		},
		"a node from before a recovery joins again": {
			newWorld("abc", "abc").stopped("c").edit("ab", func(r *report) { r.Record.Generation = "2" }), "c join b, a balance",
		},
		"a first node that is stopped": {
			newWorld("abc", "a").stopped("a").edit("a", func(r *report) { r.Record.Peers = nil }), "a start, b join a, c join a, b endpoint, c endpoint",
		},
	} {
		steps, err := tt.world.plan()
		var got []string
		for _, one := range steps {
			if one.action != "connect" && one.action != "check_alarms" {
				got = append(got, one.String())
			}
		}
		if strings.Join(got, ", ") != tt.want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", name, strings.Join(got, ", "), err, tt.want)
		}
	}
}

func TestRefusals(t *testing.T) {
	healthy := func() world { return newWorld("abc", "abc") }
	for want, w := range map[string]world{
		"host a, c: no systemd": healthy().edit("ac", func(r *report) { r.Problems = []string{"no systemd"} }),
		"host b is at least 8 s ahead": healthy().edit("b", func(r *report) {
			r.Sent, r.Started, r.Ended, r.Received = 100, 110, 111, 101
		}),
		"10.0.0.10 is in use":        newWorld("abc", "").edit("a", func(r *report) { r.OtherOwner = "x" }),
		"MAC address is y":           healthy().edit("bc", func(r *report) { r.OtherOwner = "a" }).edit("a", func(r *report) { r.OtherOwner = "y" }),
		"host a, b: 30 devices":      healthy().edit("ab", locksOut),
		"c (10.0.0.3) cannot be":     healthy().unreachable("c"),
		"b (10.0.0.2) cannot be":     newWorld("abc", "").unreachable("b"),
		"would restart, add":         healthy().edit("a", outdated).stopped("c").unreachable("c"),
		"add or remove a node":       newWorld("abcd", "abc").stopped("c").unreachable("c"),
		"have different numbers":     healthy().edit("ab", func(r *report) { r.Backup = backupAccess{"share", r.Host, true} }),
		"a and c both hold":          healthy().edit("a", func(r *report) { r.OtherOwner = "c" }),
		"c has plant (2)":            healthy().edit("c", func(r *report) { r.Record.ClusterID = "2" }),
		"host c has the data of":     healthy().edit("c", func(r *report) { r.Record.Node = "x" }),
		"on a, b, c has no quorum":   healthy().stopped("a").stopped("b").edit("c", func(r *report) { r.Status.Quorum = false }),
		"on a has no quorum":         healthy().stopped("a").reinstalled("b").reinstalled("c"),
		"only 1 of the 3 voters":     newWorld("ade", "abc"),
		"host 10.0.0.4 cannot be":    newWorld("abc", "abcd").unreachable("d"),
		"another name":               healthy().edit("c", func(r *report) { r.facts = facts{} }),
		"stop being a witness":       healthy().editMember("c", func(m *api.Member) { m.Witness = true }),
		"node c is drained":          healthy().editMember("c", func(m *api.Member) { m.Draining = true }),
		"older than the cluster":     healthy().edit("b", func(r *report) { r.Status.ReachedLevel = fsm.Level + 1 }),
		"serve different copies of ": healthy().edit("c", func(r *report) { r.Record.Generation = "2" }),
	} {
		if steps, err := w.plan(); len(steps) > 0 || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("want %q, got %v and %v", want, steps, err)
		}
	}
}

func TestUpgradePath(t *testing.T) {
	const advice = "upgrade to 0.6.0 first, or stop all nodes and start them with the new version"
	// running returns a cluster that has reached a level, and whose nodes a, b and c have these levels.
	running := func(reached uint32, levels ...uint32) world {
		w := newWorld("abc", "abc")
		for i, name := range []string{"a", "b", "c"} {
			w.editMember(name, func(m *api.Member) { m.Level = levels[i] }).edit(name, func(r *report) {
				if r.Status.Level, r.Status.ReachedLevel = levels[i], reached; levels[i] != fsm.Level {
					outdated(r)
				}
			})
		}
		return w
	}
	const old, previous, wanted = fsm.MinLevel - 1, fsm.MinLevel, fsm.Level
	for name, tt := range map[string]struct {
		world   world
		refused bool
	}{
		"from the previous release":        {running(previous, previous, previous, previous), false},
		"a repeated run":                   {running(previous, wanted, previous, previous), false},
		"the last stopped node is started": {running(old, wanted, wanted, old).stopped("c"), false},
		"from an older release":            {running(old, old, old, old).edit("abc", locksOut), true},
		"without a reached level":          {running(0, old, old, old), true},
		"an older member is stopped":       {running(old, previous, previous, old).stopped("c"), true},
		"an older member is unreachable":   {running(old, previous, previous, old).stopped("c").unreachable("c"), true},
	} {
		steps, err := tt.world.plan()
		text := fmt.Sprint(err)
		if (len(steps) == 0) != tt.refused || strings.Contains(text, advice) != tt.refused || strings.Contains(text, "allow_lockout") {
			t.Errorf("%s: got %v and %v", name, steps, err)
		}
	}
}

func TestSlowConnectionIsNoClockDifference(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		w := newWorld("abc", "abc")
		ahead := rapid.Int64Range(-1e9, 1e9).Draw(t, "milliseconds that all hosts are ahead of the operator")
		now := int64(2e12)
		advance := func() int64 { now += rapid.Int64Range(0, 30_000).Draw(t, "delay"); return now }
		w.edit("abc", func(r *report) {
			r.Sent, r.Started, r.Ended, r.Received = advance()/1000, (advance()+ahead)/1000, (advance()+ahead)/1000, advance()/1000
		})
		if problems := w.clockProblems(); len(problems) > 0 {
			t.Fatal(problems)
		}
	})
}

// TestPlansKeepTheData draws the state of each host, and checks the rules that protect a cluster's data and its quorum.
func TestPlansKeepTheData(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		names := strings.Split("abcdefg", "")
		wanted := rapid.SliceOfNDistinct(rapid.SampledFrom(names), 3, 6, rapid.ID).Draw(t, "wanted")
		members := names[:rapid.IntRange(3, 5).Draw(t, "members")]
		w, up := newWorld(strings.Join(wanted, ""), strings.Join(members, "")), 0
		for _, name := range members {
			switch rapid.IntRange(0, 6).Draw(t, "state of "+name) {
			case 0:
				w.stopped(name)
			case 1:
				w.reinstalled(name)
			case 3:
				w.stopped(name).unreachable(name)
			case 2:
				w.edit(name, outdated)
				fallthrough
			default:
				up++
			}
		}
		for _, r := range w.reports {
			if r.Status != nil {
				r.Status.Quorum = 2*up > len(members)
			}
		}
		steps, _ := w.plan()
		updated := false
		for _, s := range steps {
			r := w.reports[s.host]
			switch {
			case !w.isReached(s.host), len(w.unreached()) > 0 && (s.action == "create" || s.action == "retire" || s.action == "update" && r.NeedsRestart):
				t.Fatalf("with %v down: %v", w.unreached(), steps)
			case s.action == "create" && len(w.withData()) > 0:
				t.Fatalf("a second cluster: %v", steps)
			case s.action == "join" && r.Record != nil:
				t.Fatalf("the data of member %s is set aside: %v", s.host, steps)
			case s.action == "start" && r.Status != nil:
				t.Fatalf("the running node %s is stopped without a check: %v", s.host, steps)
			case s.action == "retire" && w.Hosts[s.host] != "", s.action == "forget" && w.Hosts[s.argument] != "":
				t.Fatalf("a wanted host is removed: %v", steps)
			case updated && (s.action == "start" || s.action == "join"):
				t.Fatalf("a node is stopped while another could have been started: %v", steps)
			}
			updated = updated || s.action == "update"
		}
	})
}

func TestVerify(t *testing.T) {
	holder, err := newWorld("abc", "abc").verify()
	if require.NoError(t, err); holder != "a" {
		t.Errorf("the holder is %q", holder)
	}
	for want, w := range map[string]world{
		"2 hosts hold":              newWorld("abc", "abc").edit("c", func(r *report) { r.Holds = true }),
		"0 hosts hold":              newWorld("abc", "abc").edit("a", func(r *report) { r.Holds = false }),
		"in use by another machine": newWorld("abc", "abc").edit("a", func(r *report) { r.OtherOwner = "x" }),
		"b does not run":            newWorld("abc", "abc").edit("b", outdated),
		"b does not use":            newWorld("abc", "abc").edit("b", outdatedEndpoint),
		"node c is not ready":       newWorld("abc", "abc").stopped("c"),
		"node d is still a member":  newWorld("abc", "abcd"),
	} {
		if _, err := w.verify(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}
