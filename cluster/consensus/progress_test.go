package consensus

import (
	"maps"
	"slices"
	"testing"
	"time"
)

// condition is how a node of a judgeRun is doing.
type condition struct {
	selfReport
	lag    time.Duration
	silent bool
}

// judgeRun drives a progressJudge whose leader is a, with the default lease. The voters are a, b and c.
type judgeRun struct {
	*progressJudge
	view       leaderView
	conditions map[string]condition
	// excludedAt and gaveWayAt are the first times at which that happened. changes counts exclusions and returns.
	excludedAt map[string]time.Duration
	gaveWayAt  time.Duration
	cause      Cause
	changes    int
}

func newJudgeRun() *judgeRun {
	r := &judgeRun{
		progressJudge: newProgressJudge("a", limitsFor(5*time.Second), 0), view: leaderView{self: "a", voters: []string{"a", "b", "c"}},
		conditions: map[string]condition{"a": {}, "b": {}, "c": {}}, excludedAt: map[string]time.Duration{},
	}
	r.pass(10 * time.Second)
	return r
}

func (r *judgeRun) pass(d time.Duration) {
	for end := r.now + d; r.now < end; {
		now := r.now + 200*time.Millisecond
		if cause := r.update(r.view, now); cause != "" && r.gaveWayAt == 0 {
			r.gaveWayAt, r.cause = now, cause
		}
		for _, node := range slices.Sorted(maps.Keys(r.conditions)) {
			c := r.conditions[node]
			if c.silent || now%time.Second != 0 {
				continue
			}
			c.Process += "1"
			r.record(node, c.selfReport, c.lag, true, now)
			if before := r.nodes[node].excluded; (r.admit(node) == "") != (before == "") {
				if r.changes++; r.excludedAt[node] == 0 {
					r.excludedAt[node] = now
				}
			}
		}
	}
}

func TestWhoIsExcluded(t *testing.T) {
	const s = time.Second
	type conditions = map[string]condition
	lagging, busy := condition{lag: 10 * s}, condition{selfReport{Busy: true}, 0, false}
	slowDisk, closed := condition{selfReport{Write: 2 * s}, 4 * s, false}, condition{selfReport{Closed: true}, 0, false}
	for name, tt := range map[string]struct {
		conditions conditions
		storm      bool
		want       Cause // for c
	}{
		"nothing is wrong":              {},
		"a little behind":               {conditions: conditions{"c": {lag: s}}},
		"steadily behind":               {conditions: conditions{"c": {lag: 1200 * time.Millisecond}}, want: CauseNetwork},
		"far behind":                    {conditions: conditions{"c": lagging}, want: CauseNetwork},
		"its batches do not arrive":     {conditions: conditions{"c": {selfReport: selfReport{Waiting: 10 * s}}}, want: CauseNetwork},
		"a slow disk":                   {conditions: conditions{"c": slowDisk}, want: CauseDisk},
		"starved of CPU":                {conditions: conditions{"c": {busy.selfReport, 10 * s, false}}, want: CauseCPU},
		"the quorum needs it":           {conditions: conditions{"b": {silent: true}, "c": lagging}},
		"all are slow":                  {conditions: conditions{"a": {lag: 3 * s}, "b": {lag: 4 * s}, "c": lagging}},
		"overload":                      {conditions: conditions{"a": busy, "c": {busy.selfReport, 10 * s, false}}},
		"hopelessly behind in overload": {conditions: conditions{"a": busy, "c": {busy.selfReport, 40 * s, false}}, want: CauseCPU},
		"a thin link in overload":       {conditions: conditions{"a": busy, "b": busy, "c": lagging}, want: CauseNetwork},
		"far behind in a storm":         {conditions: conditions{"c": {busy.selfReport, 40 * s, false}}, storm: true, want: CauseCPU},
		"overload in a storm":           {conditions: conditions{"a": busy, "c": {busy.selfReport, 40 * s, false}}, storm: true},
		"a storm":                       {conditions: conditions{"c": lagging}, storm: true},
		"a slow disk in a storm":        {conditions: conditions{"c": slowDisk}, storm: true, want: CauseDisk},
		"the last that takes clients":   {conditions: conditions{"a": closed, "b": closed, "c": lagging}},
	} {
		r := newJudgeRun()
		began := r.now
		maps.Copy(r.conditions, tt.conditions)
		r.view.storm = tt.storm
		r.pass(time.Minute)
		if got := r.nodes["c"].excluded; got != tt.want || r.changes != min(len(tt.want), 1) || r.excludedAt["c"]-began > 6*s {
			t.Errorf("%s: excluded for %q after %v, with %d changes; want %q", name, got, r.excludedAt["c"]-began, r.changes, tt.want)
		}
	}
}

func TestOnlyAnOverloadedNodeHasGrace(t *testing.T) {
	busy := condition{selfReport: selfReport{Busy: true}}
	type conditions = map[string]condition
	for name, tt := range map[string]struct {
		conditions              conditions
		stormBefore, stormAfter bool // before and after c falls silent
		want                    time.Duration
	}{
		"overload in a storm":          {conditions{"a": busy, "c": busy}, true, true, 10 * time.Second},
		"overload alone":               {conditions{"a": busy, "c": busy}, false, false, 0},
		"only it is busy":              {conditions{"c": busy}, true, true, 0},
		"only the others are busy":     {conditions{"a": busy, "b": busy}, true, true, 0},
		"its failure causes the storm": {conditions{"a": busy, "b": busy, "c": busy}, false, true, 0},
	} {
		r := newJudgeRun()
		maps.Copy(r.conditions, tt.conditions)
		r.view.storm = tt.stormBefore
		r.pass(5 * time.Second)
		r.conditions["c"], r.view.storm = condition{silent: true}, tt.stormAfter
		if r.pass(6 * time.Second); r.graceOf("c") != tt.want {
			t.Errorf("%s: the grace is %v, want %v", name, r.graceOf("c"), tt.want)
		}
	}
}

func TestWhoMustCatchUp(t *testing.T) {
	const s = time.Second
	type conditions = map[string]condition
	closed := condition{selfReport: selfReport{Closed: true}}
	for name, tt := range map[string]struct {
		conditions  conditions
		storm, want bool // for c
	}{
		"far behind in a storm":       {conditions{"c": {lag: 20 * s}}, true, true},
		"a little behind in a storm":  {conditions{"c": {lag: 10 * s}}, true, false},
		"far behind without a storm":  {conditions{"c": {lag: 20 * s}}, false, false},
		"all are behind":              {conditions{"a": {lag: 15 * s}, "b": {lag: 15 * s}, "c": {lag: 20 * s}}, true, false},
		"no other node takes clients": {conditions{"a": closed, "b": closed, "c": {lag: 20 * s}}, true, false},
	} {
		r := newJudgeRun()
		maps.Copy(r.conditions, tt.conditions)
		r.view.storm = tt.storm
		if r.pass(2 * s); r.mustCatchUp("c") != tt.want {
			t.Errorf("%s: got %v", name, !tt.want)
		}
	}
}

// A new leader measures a node's lag from the start of its term.
func TestNewLeaderKeepsAnExclusionInAStorm(t *testing.T) {
	r := newJudgeRun()
	r.progressJudge, r.view.storm = newProgressJudge("a", r.progressLimits, r.now), true
	for began := r.now; r.now-began < time.Minute; {
		r.conditions["c"] = condition{selfReport: selfReport{Excluded: CauseCPU}, lag: r.now - began + time.Second}
		if r.pass(time.Second); r.nodes["c"].excluded == "" {
			t.Fatalf("the node has a lease again after %v", r.now-began)
		}
	}
}

func TestProbationGrows(t *testing.T) {
	r := newJudgeRun()
	// probation makes c slow, or silent, for ten seconds, and returns how long it then waits for its lease.
	probation := func(fault condition) time.Duration {
		r.conditions["c"] = fault
		r.pass(10 * time.Second)
		r.conditions["c"] = condition{}
		began := r.now
		for r.pass(time.Second); r.nodes["c"].excluded != "" && r.now-began < time.Hour; {
			r.pass(time.Second)
		}
		return r.now - began - time.Second
	}
	silent, lagging := condition{silent: true}, condition{lag: time.Minute}
	got := []time.Duration{probation(silent), probation(silent), probation(lagging), probation(lagging)}
	r.pass(r.memory)
	got = append(got, probation(lagging))
	if want := []time.Duration{0, 10e9, 20e9, 40e9, 5e9}; !slices.Equal(got, want) {
		t.Errorf("the probations took %v, want %v", got, want)
	}

	r.conditions["c"] = lagging
	r.pass(10 * time.Second)
	r.conditions["a"], r.conditions["b"] = condition{selfReport: selfReport{Closed: true}}, condition{selfReport: selfReport{Closed: true}}
	if r.pass(time.Second); r.nodes["c"].excluded != "" {
		t.Error("the node stays excluded although no other takes clients")
	}
}

// The delays that a leader has caused are no excuse for it under its successor.
func TestFormerLeaderIsJudgedByThePresent(t *testing.T) {
	for _, resigned := range []bool{false, true} {
		r := newJudgeRun()
		r.peakDelay, r.conditions["c"] = 8*time.Second, condition{selfReport: selfReport{Resigned: resigned}, lag: 5 * time.Second}
		if r.pass(5 * time.Second); (r.nodes["c"].excluded != "") != resigned {
			t.Errorf("resigned: %v, and excluded for %q", resigned, r.nodes["c"].excluded)
		}
	}
}

func TestLeaderThatGaveWayIsExcludedAtOnceIfItStaysSlow(t *testing.T) {
	r := newJudgeRun()
	r.conditions["b"] = condition{lag: 1500 * time.Millisecond}
	r.conditions["c"] = condition{selfReport: selfReport{Resigned: true, GaveWay: true, Waiting: 5 * time.Second}}
	if r.pass(time.Second); r.nodes["c"].excluded == "" || r.nodes["b"].excluded != "" || !r.isLate("b") || r.isLate("a") {
		t.Errorf("want c excluded and b only late: %+v, %+v", r.nodes["c"], r.nodes["b"])
	}
}

// Large batches do not reach the leader. The client that sends one moves from follower to follower.
func TestLeaderGivesWayWhenASecondLinkIsSlow(t *testing.T) {
	r := newJudgeRun()
	stuck := condition{selfReport: selfReport{Waiting: 4 * time.Second}}
	r.conditions["b"] = stuck
	if r.pass(5 * time.Second); r.nodes["b"].excluded != CauseNetwork || r.cause != "" {
		t.Fatalf("b is excluded for %q, and the leader gave way for %q", r.nodes["b"].excluded, r.cause)
	}
	r.conditions["b"], r.conditions["c"] = condition{}, stuck
	if r.pass(3 * time.Second); r.nodes["c"].excluded != "" || r.cause != CauseNetwork {
		t.Errorf("c is excluded for %q, and the leader gave way for %q", r.nodes["c"].excluded, r.cause)
	}
}

// The last leader, c, has a bad link, for which it has blamed b.
func TestLeaderStaysAfterAnEarlierLeadersExclusion(t *testing.T) {
	r := newJudgeRun()
	delete(r.nodes, "b") // as at the start of a term
	r.conditions["b"] = condition{selfReport: selfReport{Excluded: CauseNetwork}}
	r.conditions["c"] = condition{selfReport: selfReport{Waiting: 4 * time.Second}}
	if r.pass(5 * time.Second); r.nodes["c"].excluded != CauseNetwork || r.cause != "" {
		t.Errorf("c is excluded for %q, and the leader gave way for %q", r.nodes["c"].excluded, r.cause)
	}
}

func TestWhenTheLeaderGivesWay(t *testing.T) {
	const s = time.Second
	type conditions = map[string]condition
	slowDisk, busy := condition{selfReport: selfReport{Write: s}}, condition{selfReport: selfReport{Busy: true}}
	for name, tt := range map[string]struct {
		view       leaderView
		conditions conditions
		want       Cause
	}{
		"nothing is wrong":             {},
		"a slow disk":                  {view: leaderView{write: s / 4}, want: CauseDisk},
		"a slow disk in a storm":       {view: leaderView{write: s / 4, storm: true}},
		"a very slow disk in a storm":  {view: leaderView{write: 2 * s, storm: true}, want: CauseDisk},
		"all disks are slow":           {view: leaderView{write: s, commitDelay: s}, conditions: conditions{"b": slowDisk, "c": slowDisk}},
		"the quorum needs the leader":  {view: leaderView{write: 2 * s}, conditions: conditions{"c": {silent: true}}},
		"it does not apply":            {conditions: conditions{"a": {lag: 10 * s}}, want: CauseCPU},
		"it does not apply in a storm": {view: leaderView{storm: true}, conditions: conditions{"a": {lag: 40 * s}}},
		"slow commits":                 {view: leaderView{commitDelay: 5 * s}, want: CauseNetwork},
		"slow commits in a storm":      {view: leaderView{commitDelay: 5 * s, storm: true}},
		"slow commits in overload":     {view: leaderView{commitDelay: 5 * s}, conditions: conditions{"b": busy}},
		"another leader did not help":  {view: leaderView{commitDelay: 5 * s}, conditions: conditions{"b": {selfReport: selfReport{GaveWay: true}}}},
	} {
		r := newJudgeRun()
		began := r.now
		maps.Copy(r.conditions, tt.conditions)
		r.view.write, r.view.commitDelay, r.view.storm = tt.view.write, tt.view.commitDelay, tt.view.storm
		if r.pass(time.Minute); r.cause != tt.want || r.gaveWayAt-began > 6*s {
			t.Errorf("%s: it gave way for %q after %v, want %q", name, r.cause, r.gaveWayAt-began, tt.want)
		}
	}
}

func TestTimeline(t *testing.T) {
	var line timeline
	for now, index := range []uint64{5, 5, 9, 20} {
		line.add(index, time.Duration(now), 0)
	}
	for index, want := range map[uint64]time.Duration{0: 10, 5: 8, 8: 8, 9: 7, 20: 0, 21: 0} {
		if got := line.lag(index, 10); got != want {
			t.Errorf("entry %d lags by %d, want %d", index, got, want)
		}
	}
	if line.add(20, 100, 50); len(line) != 1 || line.lag(0, 100) != 97 {
		t.Errorf("after the old values were forgotten: %v", line)
	}
}

func TestStormDetector(t *testing.T) {
	var d stormDetector
	var count uint64
	now := time.Hour
	for _, phase := range []struct {
		rate    uint64
		seconds int
		want    bool
	}{{20, 60, false}, {2000, 1, true}, {0, 10, true}, {0, 20, false}, {300, 10, true}, {300, 600, true}, {300, 1200, false}, {3000, 2, true}} {
		storm := false
		for range phase.seconds {
			count, now = count+phase.rate, now+time.Second
			storm = d.update(count, now)
		}
		if storm != phase.want {
			t.Errorf("after %d s at %d a second: storm is %v", phase.seconds, phase.rate, storm)
		}
	}
}
