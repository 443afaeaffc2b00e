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
	lag       time.Duration
	silent    bool
	down      bool          // it has no incarnation
	stalledAt time.Duration // if set, the lag has been growing since then
}

// judgeRun drives a progressJudge whose leader is a, with the default lease. The voters are a, b and c.
type judgeRun struct {
	*progressJudge
	view       leaderView
	conditions map[string]condition
	verdicts   map[string]verdict
	// excludedAt and gaveWayAt are the first times at which that happened. changes counts exclusions and returns.
	excludedAt map[string]time.Duration
	gaveWayAt  time.Duration
	cause      Cause
	changes    int
}

func newJudgeRun() *judgeRun {
	r := &judgeRun{
		progressJudge: newProgressJudge("a", limitsFor(5*time.Second), 0), view: leaderView{self: "a", voters: []string{"a", "b", "c"}},
		conditions: map[string]condition{"a": {}, "b": {}, "c": {}}, excludedAt: map[string]time.Duration{}, verdicts: map[string]verdict{},
	}
	r.pass(time.Minute)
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
			if c.Process += "1"; c.stalledAt != 0 {
				c.lag = now - c.stalledAt
			}
			r.record(node, c.selfReport, c.lag, !c.down, now)
			before := r.nodes[node].excluded
			if r.verdicts[node] = r.admit(node); (r.verdicts[node].Excluded == "") != (before == "") {
				if r.changes++; r.excludedAt[node] == 0 {
					r.excludedAt[node] = now
				}
			}
		}
	}
}

// stall stops c for a time, and then lets it keep up for another.
func (r *judgeRun) stall(d, then time.Duration) {
	r.conditions["c"] = condition{stalledAt: r.now}
	r.pass(d)
	r.conditions["c"] = condition{}
	r.pass(then)
}

func TestWhoIsExcluded(t *testing.T) {
	const s = time.Second
	type conditions = map[string]condition
	with := func(r selfReport, lag time.Duration) condition { return condition{selfReport: r, lag: lag} }
	isBusy, isSaturated := selfReport{Busy: true}, selfReport{Busy: true, Saturated: true}
	lagging, busy, closed := condition{lag: 10 * s}, with(isBusy, 0), with(selfReport{Closed: true}, 0)
	for name, tt := range map[string]struct {
		conditions conditions
		want       Cause // for c
	}{
		"nothing is wrong":              {},
		"a little behind":               {conditions: conditions{"c": {lag: s}}},
		"steadily behind":               {conditions{"c": {lag: 1200 * time.Millisecond}}, CauseNetwork},
		"far behind":                    {conditions{"c": lagging}, CauseNetwork},
		"its batches do not arrive":     {conditions{"c": {selfReport: selfReport{Waiting: 10 * s}}}, CauseNetwork},
		"a slow disk":                   {conditions{"c": with(selfReport{Write: 2 * s}, 4*s)}, CauseDisk},
		"starved of CPU":                {conditions{"c": with(isBusy, 10*s)}, CauseCPU},
		"only it is saturated":          {conditions{"c": with(isSaturated, 10*s)}, CauseCPU},
		"the quorum needs it":           {conditions: conditions{"b": {silent: true}, "c": lagging}},
		"all are slow":                  {conditions: conditions{"a": {lag: 3 * s}, "b": {lag: 4 * s}, "c": lagging}},
		"overload":                      {conditions: conditions{"a": busy, "c": with(isBusy, 10*s)}},
		"hopelessly behind in overload": {conditions{"a": busy, "c": with(isBusy, 40*s)}, CauseCPU},
		"a thin link in overload":       {conditions{"a": busy, "b": busy, "c": lagging}, CauseNetwork},
		"saturated in overload":         {conditions: conditions{"a": busy, "c": with(isSaturated, 40*s)}},
		"a slow disk in overload":       {conditions{"a": busy, "c": with(selfReport{Busy: true, Saturated: true, Write: 2 * s}, 4*s)}, CauseDisk},
		"the last that takes clients":   {conditions: conditions{"a": closed, "b": closed, "c": lagging}},
	} {
		r := newJudgeRun()
		began := r.now
		maps.Copy(r.conditions, tt.conditions)
		r.pass(2 * time.Minute)
		if got := r.nodes["c"].excluded; got != tt.want || r.changes != min(len(tt.want), 1) || r.excludedAt["c"]-began > 9*s || r.verdicts["c"].Late {
			t.Errorf("%s: excluded for %q after %v, with %d changes; want %q", name, got, r.excludedAt["c"]-began, r.changes, tt.want)
		}
	}
}

func TestStallsThatExclude(t *testing.T) {
	const s = time.Second
	for name, tt := range map[string]struct {
		stall, then time.Duration
		times       int
		want        bool
	}{
		"one of 7.8 s":                 {7800 * time.Millisecond, time.Minute, 1, false},
		"one of 9 s":                   {9 * s, s, 1, true},
		"7 s every 20 s":               {7 * s, 13 * s, 20, false},
		"7 s every 12 s":               {7 * s, 5 * s, 2, true},
		"2 s every 10 s":               {2 * s, 8 * s, 100, false},
		"3.5 s every 6 s, three times": {3600 * time.Millisecond, 2400 * time.Millisecond, 3, true},
	} {
		for phase := time.Duration(0); phase < s; phase += 200 * time.Millisecond {
			r := newJudgeRun()
			r.pass(phase)
			for range tt.times {
				r.stall(tt.stall, tt.then)
			}
			if got := r.changes > 0; got != tt.want {
				t.Errorf("%s, %v after a report: excluded is %v", name, phase, got)
			}
		}
	}
}

func TestLateNodeTakesNoClientsAtOnce(t *testing.T) {
	r := newJudgeRun()
	r.conditions["c"] = condition{selfReport: selfReport{Write: 2 * time.Second}, stalledAt: r.now}
	if r.pass(2 * time.Second); !r.verdicts["c"].Late || r.verdicts["c"].LateCause != CauseDisk || r.verdicts["b"].Late {
		t.Errorf("during the stall: %+v", r.verdicts)
	}
	r.conditions["c"] = condition{}
	if r.pass(time.Second); r.verdicts["c"].Late {
		t.Errorf("after the stall: %+v", r.verdicts)
	}
}

func TestOnlyASecondOutageExcludes(t *testing.T) {
	r := newJudgeRun()
	for outage := range 2 {
		r.conditions["c"] = condition{silent: true}
		r.pass(20 * time.Second)
		r.conditions["c"] = condition{}
		if r.pass(4 * time.Second); r.changes != outage {
			t.Errorf("%d exclusions after outage %d", r.changes, outage+1)
		}
	}
}

// The reports that a node sends during a cut may be lost. The next one then shows no delay, although its clients have waited.
func TestCutsThatExclude(t *testing.T) {
	const s = time.Second
	for name, tt := range map[string]struct {
		lost, arrived time.Duration // for how long its reports do that
		times         int
		want          bool
	}{
		"one of 4 s":                 {3 * s, time.Minute, 1, false},
		"2 s every 6 s":              {s, 5 * s, 100, false},
		"3 s every 12 s":             {2 * s, 10 * s, 100, false},
		"3 s every 6 s, three times": {2 * s, 4 * s, 3, true},
	} {
		r := newJudgeRun()
		for range tt.times {
			r.conditions["c"] = condition{silent: true}
			r.pass(tt.lost)
			r.conditions["c"] = condition{}
			r.pass(tt.arrived)
		}
		if got := r.changes > 0; got != tt.want || r.gaveWayAt != 0 {
			t.Errorf("%s: excluded is %v, and the leader gave way at %v", name, got, r.gaveWayAt)
		}
	}
}

// outage keeps c silent for 20 s. It then needs 3 s to reach its new incarnation, and reports the given lags, in seconds.
func (r *judgeRun) outage(report selfReport, lags ...float64) {
	r.conditions["c"] = condition{silent: true}
	r.pass(20 * time.Second)
	r.conditions["c"] = condition{selfReport: report, down: true, lag: 20 * time.Second}
	r.pass(3 * time.Second)
	for _, lag := range lags {
		r.conditions["c"] = condition{selfReport: report, lag: time.Duration(lag * float64(time.Second))}
		r.pass(time.Second)
	}
}

func TestNewIncarnationMayCatchUp(t *testing.T) {
	var shrinking []float64
	for lag := 30.0; lag >= 0; lag-- {
		shrinking = append(shrinking, lag)
	}
	empty := selfReport{Empty: true}
	for name, tt := range map[string]struct {
		report selfReport
		lags   []float64     // the last one stays
		want   time.Duration // from its first report as the new incarnation to its exclusion; 0 means never
	}{
		"behind a repaired link":       {empty, []float64{3, 2, 0}, 0},
		"after a restart":              {selfReport{Empty: true, Process: "new"}, []float64{9, 7, 5, 4, 3, 2, 0}, 0},
		"a long way":                   {empty, shrinking, 0},
		"a long way, and clients wait": {selfReport{}, shrinking, 8 * time.Second},
		"it never catches up":          {empty, []float64{3}, 8 * time.Second},
		"it falls further behind":      {selfReport{Empty: true, Process: "new"}, []float64{2, 4, 8}, 8 * time.Second},
		"it stops gaining":             {empty, []float64{5, 4, 3, 2.5}, 10 * time.Second},
		"it is slow again at once":     {empty, []float64{3, 0, 2}, 4 * time.Second},
	} {
		r := newJudgeRun()
		first := r.now + 24*time.Second
		r.outage(tt.report, tt.lags...)
		r.pass(2 * time.Minute)
		if got := max(r.excludedAt["c"]-first, 0); got != tt.want || (r.changes > 0) != (tt.want > 0) {
			t.Errorf("%s: excluded after %v, with %d changes; want %v", name, got, r.changes, tt.want)
		}
	}
}

func TestNodeTakesNoClientsWhileItCatchesUp(t *testing.T) {
	r := newJudgeRun()
	if r.outage(selfReport{Empty: true}, 3); !r.verdicts["c"].Late {
		t.Errorf("behind: %+v", r.verdicts["c"])
	}
	r.conditions["c"] = condition{}
	if r.pass(time.Second); r.verdicts["c"].Late || r.changes > 0 {
		t.Errorf("caught up: %+v", r.verdicts["c"])
	}
}

func TestLinkThatKeepsBreakingIsExcluded(t *testing.T) {
	for _, lag := range []float64{0, 3} { // whether or not the node catches up between the breaks
		r := newJudgeRun()
		for outage := range 2 {
			if r.outage(selfReport{Empty: true}, 3, lag); r.changes != outage {
				t.Errorf("lag %v: %d exclusions after outage %d", lag, r.changes, outage+1)
			}
		}
	}
}

func TestOnlyASaturatedNodeHasGrace(t *testing.T) {
	busy, saturated := condition{selfReport: selfReport{Busy: true}}, condition{selfReport: selfReport{Busy: true, Saturated: true}}
	type conditions = map[string]condition
	for name, tt := range map[string]struct {
		conditions conditions
		want       time.Duration
	}{
		"saturated in overload":   {conditions{"a": busy, "c": saturated}, 15 * time.Second},
		"overload without logins": {conditions{"a": busy, "c": busy}, 0},
		"only it is saturated":    {conditions{"c": saturated}, 0},
		"only the others are so":  {conditions{"a": saturated, "b": saturated}, 0},
	} {
		r := newJudgeRun()
		maps.Copy(r.conditions, tt.conditions)
		if r.pass(5 * time.Second); r.graceOf("c") != tt.want {
			t.Errorf("%s: the grace is %v, want %v", name, r.graceOf("c"), tt.want)
		}
	}
}

// The time of an exclusion never grows, and the verdict foretells its end.
func TestReturnIsBounded(t *testing.T) {
	r := newJudgeRun()
	for _, tt := range []struct{ fault, want time.Duration }{{10, 28}, {10, 28}, {600, 12}, {10, 28}} {
		r.stall(tt.fault*time.Second, 0)
		began, foretold := r.now, r.verdicts["c"].ReturnsIn
		for r.nodes["c"].excluded != "" && r.now-began < time.Hour {
			r.pass(time.Second)
		}
		if took := r.now - began; (took-tt.want*time.Second).Abs() > time.Second || (took-foretold).Abs() > 2*time.Second {
			t.Errorf("after a fault of %d s, the return took %v, and %v was foretold", tt.fault, took, foretold)
		}
	}

	r.stall(10*time.Second, 0)
	r.conditions["a"], r.conditions["b"] = condition{selfReport: selfReport{Closed: true}}, condition{selfReport: selfReport{Closed: true}}
	if r.pass(time.Second); r.nodes["c"].excluded != "" {
		t.Error("the node stays excluded although no other takes clients")
	}
}

func TestNewLeaderContinuesTheVerdict(t *testing.T) {
	const s = time.Second
	for name, tt := range map[string]struct {
		condition        condition
		excluded, serves time.Duration // when it is excluded, and when it serves again; 0 means never
	}{
		"excluded, and well by now":   {condition{selfReport: selfReport{Excluded: CauseCPU, ReturnsIn: 20 * s}}, 0, 21 * s},
		"excluded, and still behind":  {condition{selfReport: selfReport{Excluded: CauseCPU}, lag: time.Hour}, 0, 0},
		"it gave way, and stays slow": {condition{selfReport: selfReport{DelayedFor: 5 * s, Waiting: 5 * s}}, 4 * s, 0},
		"it is slow only from now on": {condition{selfReport: selfReport{Waiting: 5 * s}}, 8 * s, 0},
	} {
		r := newJudgeRun()
		began := r.now
		r.progressJudge, r.conditions["c"] = newProgressJudge("a", r.progressLimits, began), tt.condition
		var excluded, serves time.Duration
		for wasExcluded := tt.condition.Excluded != ""; r.now-began < time.Minute; {
			r.pass(s)
			is := r.nodes["c"].excluded != ""
			if is && !wasExcluded {
				excluded = r.now - began
			} else if wasExcluded && !is {
				serves = r.now - began
			}
			wasExcluded = is
		}
		if excluded != tt.excluded || serves != tt.serves {
			t.Errorf("%s: excluded after %v, and serves after %v", name, excluded, serves)
		}
	}
}

func TestWhenTheLeaderGivesWay(t *testing.T) {
	const s = time.Second
	type conditions = map[string]condition
	slowDisk, busy := condition{selfReport: selfReport{Write: s}}, condition{selfReport: selfReport{Busy: true}}
	stuck := condition{selfReport: selfReport{Waiting: 4 * s}}
	for name, tt := range map[string]struct {
		view       leaderView
		conditions conditions
		want       Cause
	}{
		"nothing is wrong":             {},
		"a slow disk":                  {view: leaderView{write: s / 4}, want: CauseDisk},
		"a slow disk in overload":      {view: leaderView{write: s / 4}, conditions: conditions{"b": busy, "c": busy}},
		"a very slow disk in overload": {view: leaderView{write: 2 * s}, conditions: conditions{"b": busy, "c": busy}, want: CauseDisk},
		"one write that hangs":         {view: leaderView{latestWrite: 7 * s, commitDelay: 7 * s}},
		"all disks are slow":           {view: leaderView{write: s, commitDelay: s}, conditions: conditions{"b": slowDisk, "c": slowDisk}},
		"the quorum needs the leader":  {view: leaderView{write: 2 * s}, conditions: conditions{"c": {silent: true}}},
		"it does not apply":            {conditions: conditions{"a": {lag: 10 * s}}, want: CauseCPU},
		"it is behind in overload":     {conditions: conditions{"a": {selfReport: busy.selfReport, lag: 20 * s}, "b": busy}},
		"slow commits":                 {view: leaderView{commitDelay: 5 * s}, want: CauseNetwork},
		"slow commits in overload":     {view: leaderView{commitDelay: 5 * s}, conditions: conditions{"b": busy}},
		"batches do not arrive":        {conditions: conditions{"b": stuck}, want: CauseNetwork},
		"nor at the next leader":       {conditions: conditions{"b": stuck, "c": {selfReport: selfReport{GaveWay: true}}}},
		"a follower is behind":         {conditions: conditions{"b": {selfReport: stuck.selfReport, lag: 4 * s}}},
		"another leader did not help":  {view: leaderView{commitDelay: 5 * s}, conditions: conditions{"b": {selfReport: selfReport{GaveWay: true}}}},
	} {
		r := newJudgeRun()
		began := r.now
		maps.Copy(r.conditions, tt.conditions)
		r.view.write, r.view.commitDelay, r.view.latestWrite = tt.view.write, tt.view.commitDelay, tt.view.latestWrite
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
