package alarm

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// healthy is a cluster of three that has no alarm.
func healthy(now time.Time) *api.Overview {
	o := &api.Overview{Status: api.Status{Node: "a", Leader: "a", Quorum: true}, At: now}
	for _, id := range []string{"a", "b", "c"} {
		o.Nodes = append(o.Nodes, api.NodeReport{
			Member:    api.Member{Node: id, Role: api.RoleVoter, Up: true, Lease: 4000, Disk: "ok", Version: "v1", Ready: true},
			CertUntil: now.Add(60 * 24 * time.Hour),
		})
	}
	return o
}

// evaluate is Evaluate for an overview of which a test has only changed the nodes.
func evaluate(o *api.Overview, f Inputs) []api.Alarm {
	o.Members = nil
	for _, r := range o.Nodes {
		o.Members = append(o.Members, r.Member)
	}
	o.CriticalZones = o.FindCriticalZones()
	return Evaluate(o, f)
}

// dueCerts is the leader's count of n certificates that expire at a time.
func dueCerts(n int, at time.Time) *FleetCount {
	return &FleetCount{Complete: true, Certs: Overdue{Count: n, Last: []LastHeard{{Name: "dev", At: -at.UnixMilli()}}}}
}

func TestAlarms(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	for _, tt := range []struct {
		name  string
		spoil func(*api.Overview)
		fleet *FleetCount
		want  []string // level, kind, node
	}{
		{name: "healthy", spoil: func(*api.Overview) {}},
		{"a node is down", func(o *api.Overview) {
			o.Nodes[2] = api.NodeReport{Member: api.Member{Node: "c", Role: api.RoleVoter, Lease: -1}}
		}, nil, []string{"critical node_down c"}},
		{"two are down", func(o *api.Overview) {
			o.Leader, o.Quorum, o.Nodes[1].Up, o.Nodes[2].Up = "", false, false, false
		}, nil, []string{"critical no_leader ", "critical node_down b", "critical node_down c"}},
		{"an election", func(o *api.Overview) { o.Leader, o.Quorum = "", false }, nil, []string{"warning electing "}},
		{"no quorum, and a leader that does not know yet", func(o *api.Overview) { o.Nodes[1].Up, o.Nodes[2].Up = false, false },
			nil, []string{"critical no_quorum ", "critical node_down b", "critical node_down c"}},
		{"drained", func(o *api.Overview) { o.Nodes[1].Draining, o.Nodes[1].Ready = true, false }, nil, []string{"notice draining b"}},
		{"not ready", func(o *api.Overview) { o.Nodes[1].Ready = false }, nil, []string{"warning not_ready b"}},
		{"no lease", func(o *api.Overview) { o.Nodes[1].Ready, o.Nodes[1].Lease = false, 0 }, nil, []string{"warning no_lease b"}},
		{"behind", func(o *api.Overview) { o.Nodes[1].Ready, o.Nodes[1].Lag = false, maxStartingLag+1 }, nil, []string{"warning lagging b"}},
		{"excluded", func(o *api.Overview) { o.Nodes[1].Ready, o.Nodes[1].Lease, o.Nodes[1].Excluded = false, 0, "disk" }, nil, []string{"warning lagging b"}},
		{"stores nothing", func(o *api.Overview) { o.Nodes[1].Lagging = true }, nil, []string{"warning lagging b"}},
		{"too old", func(o *api.Overview) { o.Nodes[1].Lease, o.Nodes[1].TooOld = 0, true }, nil, []string{"critical version_too_old b"}},
		{"a broken link", func(o *api.Overview) { o.Nodes[1].Unreachable, o.Nodes[2].Unreachable = []string{"c"}, []string{"b"} }, nil, []string{"warning link_broken "}},
		{"disks", func(o *api.Overview) { o.Nodes[0].Disk, o.Nodes[1].Disk, o.Refusing = "low", "full", true }, nil, []string{"critical refusing_publishes ", "critical disk_full b", "warning disk_low a"}},
		{"memory", func(o *api.Overview) { o.Nodes[1].Refusing = "new clients are refused" }, nil, []string{"warning memory_short b"}},
		{"a node's certificate", func(o *api.Overview) { o.Nodes[0].CertUntil = now.Add(30 * time.Hour) }, nil, []string{"critical node_certificate a"}},
		{"clients' certificates", func(*api.Overview) {}, dueCerts(2, now.Add(72*time.Hour)), []string{"warning client_certificates "}},
		{"all are drained", func(o *api.Overview) {
			o.Nodes[0].Draining, o.Nodes[1].Draining, o.Nodes[2].Witness = true, true, true
		}, nil, []string{"critical no_service ", "notice draining a", "notice draining b"}},
		{"two rooms", func(o *api.Overview) { o.Nodes[0].Zone, o.Nodes[1].Zone, o.Nodes[2].Zone = "A", "A", "B" }, nil, []string{"warning zone_critical "}},
		{"three rooms", func(o *api.Overview) { o.Nodes[0].Zone, o.Nodes[1].Zone, o.Nodes[2].Zone = "A", "B", "C" }, nil, nil},
		{"an unknown version", func(o *api.Overview) { o.Nodes[2].Up, o.Nodes[2].Version = false, "" }, nil, []string{"critical node_down c"}},
		{"two voters, and one that serves", func(o *api.Overview) { o.Nodes[2].Role = api.RoleServing }, nil, []string{"warning few_voters "}},
		{"two voters of two versions", func(o *api.Overview) { o.Nodes = o.Nodes[:2]; o.Nodes[1].Version = "v2" }, nil, []string{"warning few_voters ", "notice mixed_versions "}},
	} {
		o := healthy(now)
		tt.spoil(o)
		var got []string
		all := evaluate(o, Inputs{Nodes: make([]NodeStatus, len(o.Nodes)), Fleet: tt.fleet})
		if all == nil {
			t.Errorf("%s: the JSON would have null for a list", tt.name)
		}
		for _, a := range all {
			got = append(got, a.Level+" "+a.Kind+" "+a.Node)
			if a.Text == "" {
				t.Errorf("%s: an alarm says nothing", tt.name)
			}
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s:\n%s", tt.name, diff)
		}
	}
}

// While a node is down, the cluster's own time tells which of the two other clocks is wrong.
func TestWrongClockIsNamedWhileANodeIsDown(t *testing.T) {
	for _, off := range []time.Duration{-time.Hour, time.Hour} {
		o := healthy(time.Unix(1_000_000, 0))
		o.Nodes[2].Up = false
		var got []string
		for _, a := range evaluate(o, Inputs{Nodes: []NodeStatus{{}, {Clock: off}, {}}}) {
			if a.Kind == "clock" {
				got = append(got, a.Node)
			}
		}
		if diff := cmp.Diff([]string{"b"}, got); diff != "" {
			t.Errorf("%v: %s", off, diff)
		}
	}
}

func TestDays(t *testing.T) {
	for d, want := range map[time.Duration]string{
		-time.Hour: "0 hours", time.Hour: "1 hour", 30 * time.Hour: "30 hours", 72 * time.Hour: "3 days",
	} {
		if got := daysOrHours(d).en; got != want {
			t.Errorf("%v: %q, want %q", d, got, want)
		}
	}
}

// TestTroubles: what is the same of many clients is one alarm, whichever nodes it hits.
func TestTroubles(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	trouble := func(reason string, whom int, count int64) problems.Trouble {
		kind, name, what, remedy := problems.Explain(reason, "")
		tr := problems.Trouble{Kind: kind, Reason: name, What: what, Remedy: remedy, Count: count, Since: now.Add(-time.Minute), Last: now, Names: []string{"dev0"}}
		for i := range whom {
			tr.Whom = append(tr.Whom, uint32(i))
		}
		return tr
	}
	for _, tt := range []struct {
		name string
		of   [2]problems.Trouble
		want string // "" is no alarm
	}{
		{"20 devices at two nodes", [2]problems.Trouble{trouble(problems.WrongPassword, 20, 30), trouble(problems.WrongPassword, 11, 30)}, `warning clients_refused: 20 devices are being refused, wrong password: dev0 and 19 more. Remedy: correct the password`},
		{"one slip", [2]problems.Trouble{trouble(problems.WrongPassword, 1, 2)}, ""},
		{"one again and again", [2]problems.Trouble{trouble(problems.WrongPassword, 1, 2), trouble(problems.WrongPassword, 1, 1)}, "warning clients_refused: 1 device is being refused, wrong"},
		{"a queue", [2]problems.Trouble{trouble(problems.QueueFull, 1, 1702)}, "warning messages_dropped: 1702 messages dropped for 1 device (queue full"},
		{"a share group", [2]problems.Trouble{trouble(problems.ShareFull, 1, 9)}, "warning messages_dropped: 9 messages dropped for 1 share group (backlog"},
		{"overdue", [2]problems.Trouble{trouble(problems.DelayedLate, 1, 2)}, "warning messages_dropped: 2 messages of 1 device not published (a delayed"},
		{"set aside", [2]problems.Trouble{trouble(problems.DelayedOverdue, 1, 2)}, ""},
		{"a tenant's quota", [2]problems.Trouble{trouble(problems.TenantFull, 1, 9)}, "warning messages_dropped: 9 messages dropped for 1 device (tenant's quota"},
		{"twins", [2]problems.Trouble{trouble(problems.DuplicateID, 1, 3)}, "warning client_id_flaps: 1 client ID repeatedly connected and took over an existing connection, which happens when two devices share a client ID: dev0."},
		{"who scans ports", [2]problems.Trouble{trouble("protocol", 9, 9)}, "notice clients_refused: 9 devices"},
		{"what waits and is not lost", [2]problems.Trouble{trouble("message_rate", 9, 900)}, ""},
		{"while the node served nobody", [2]problems.Trouble{trouble("unavailable", 9, 900)}, ""},
	} {
		o := healthy(now)
		f := Inputs{Nodes: make([]NodeStatus, 3)}
		for i, tr := range tt.of {
			if tr.Reason != "" {
				f.Nodes[i].Troubles = []problems.Trouble{tr}
			}
		}
		got := ""
		for _, a := range evaluate(o, f) {
			got += a.Level + " " + a.Kind + ": " + a.Text
			if !a.Since.Equal(now.Add(-time.Minute)) {
				t.Errorf("%s: since %v", tt.name, a.Since)
			}
		}
		if !strings.HasPrefix(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}

// TestClocks: the clock that is off is named, and not those of the others, whoever asked.
func TestClocks(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	for _, tt := range []struct {
		ahead [3]time.Duration // of that of node a, which asked
		want  string
	}{
		{[3]time.Duration{0, time.Second, -time.Second}, ""},
		{[3]time.Duration{0, 0, time.Hour}, "clock c"},
		{[3]time.Duration{0, time.Hour, time.Hour}, "clock a"},
	} {
		f := Inputs{Nodes: make([]NodeStatus, 3)}
		for i, d := range tt.ahead {
			f.Nodes[i].Clock = d
		}
		got := ""
		for _, a := range evaluate(healthy(now), f) {
			got += a.Kind + " " + a.Node
		}
		if got != tt.want {
			t.Errorf("%v: %q, want %q", tt.ahead, got, tt.want)
		}
	}
}

// TestWatch: an alarm is logged once when it begins and once when it ends, by the node that
// speaks, and also when another one speaks then.
func TestWatch(t *testing.T) {
	var out bytes.Buffer
	log := slog.New(slog.NewTextHandler(&out, nil))
	now := time.Unix(1_000_000, 0)
	down := []api.Alarm{{Level: api.AlarmCritical, Kind: "node_down", Node: "c", Text: "Node c does not answer."}}
	var w Tracker
	for i, tt := range []struct {
		alarms []api.Alarm
		voice  LogRole
		want   string
	}{
		{down, SelfLogs, ""}, {nil, SelfLogs, ""}, // an election
		{down, SelfLogs, ""}, {down, LogUndecided, ""}, {down, SelfLogs, "alarm raised"}, {down, SelfLogs, ""}, {down, PeerLogs, ""},
		{nil, LogUndecided, ""}, {nil, SelfLogs, "after=30s"}, {nil, SelfLogs, ""},
		{down, PeerLogs, ""}, {down, PeerLogs, ""}, {down, SelfLogs, ""}, {nil, SelfLogs, "alarm cleared"}, // another node told of its begin
	} {
		out.Reset()
		now = now.Add(5 * time.Second)
		w.Update(tt.alarms, tt.voice, now, log)
		if got := out.String(); !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("look %d: %q, want %q", i, got, tt.want)
		}
		if since, known := w.FirstSeen()["node_down c "]; known != (len(tt.alarms) > 0 || tt.voice == LogUndecided) || known && since.After(now) {
			t.Errorf("look %d: known %v since %v", i, known, since)
		}
	}
}

func TestApplyCopiesDiffer(t *testing.T) {
	all := evaluate(healthy(time.Now()), Inputs{ApplyCopies: []string{"a 1", "b 2"}})
	if len(all) != 1 || all[0].Kind != "apply_differs" || !strings.Contains(all[0].Text, "(a 1, b 2)") {
		t.Errorf("got %v", all)
	}
}

func TestRefusedUsersAreListedAsNames(t *testing.T) {
	if got, want := refusedUsers(`"anna", "a, \"b\""`), (phrase{`anna, "a, \"b\""`, `anna、“a, "b"”`}); got != want {
		t.Errorf("got %s and %s", got.en, got.zh)
	}
}
