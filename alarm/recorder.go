package alarm

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// PollInterval is the interval at which the Recorder and the Notifier are polled. Delays are counted in these steps,
// so that a paused process or a jump of the clock cannot start or end an alarm.
const PollInterval = 5 * time.Second

const (
	// A condition starts an alarm when it has been seen in startSteps polls, or transientStartSteps for a
	// transient kind, with gaps shorter than endSteps.
	startSteps          = 3
	transientStartSteps = 7
	// An alarm ends when its condition has been absent for endSteps. Each earlier occurrence
	// within repeatWindow quadruples that, up to maxEndSteps.
	endSteps     = 3
	maxEndSteps  = int(30 * time.Minute / PollInterval)
	repeatWindow = time.Hour
	// redetectSteps replaces endSteps while a node that may have known of the cause is down or has restarted. A
	// cause that persists has been detected again by then.
	redetectSteps = int(problems.QuietTimeout / PollInterval)
	// minEscalationInterval is the least time between two escalations because more devices are affected, unless
	// their number has doubled and grown by minSurge.
	minEscalationInterval = 5 * time.Minute
	minSurge              = 5
	// maxChanges limits the alarm revisions in one Raft entry. The others follow in the next steps.
	maxChanges = 32
)

// Recorder decides on the leader when alarms start, escalate and end. The zero value is ready. It holds only
// counts of polls, so a new leader starts with a new one, and waits a little longer. A long wait for an end continues from
// the record.
type Recorder struct {
	starting map[string]pendingStart // by key
	ending   map[uint64]pendingEnd   // by ID
	lowest   map[revisionID]int      // the lowest count that was seen during the current revision of each active alarm
}

type revisionID struct {
	alarm    uint64
	revision uint32
}

// pendingStart counts the polls that saw and missed a condition that has not started an alarm yet.
type pendingStart struct {
	seen, missed int
	since        time.Time
}

// pendingEnd counts the polls for which the condition of an active alarm has been absent.
type pendingEnd struct {
	steps, needed int
	since         time.Time
}

// Poll compares the alarms of an overview with the records, and returns the revisions to propose.
// It returns them again in the next step if they were not stored.
func (r *Recorder) Poll(o *api.Overview, records fsm.Alarms) []*logpb.Alarm {
	present := indexByKey(o.Alarms)
	changes := slices.Concat(r.escalateOrEnd(o, present, records), r.startAlarms(o, present, records))
	return changes[:min(len(changes), maxChanges)]
}

// Clearing returns the changes that tell the next leader how long the last Poll has been waiting for the end of each alarm. It
// leaves out waits that are too short to matter.
func (r *Recorder) Clearing(records fsm.Alarms) (changes []*logpb.Alarm) {
	for _, rec := range records {
		var since int64
		if f := r.ending[rec.Id]; f.needed > endSteps {
			since = f.since.UnixMilli()
		}
		if rec.Ended == 0 && rec.ClearingSince != since {
			changes = append(changes, &logpb.Alarm{Id: rec.Id, ClearingSince: since})
		}
	}
	return changes
}

// startAlarms returns new records for the conditions that have now been present for long enough.
func (r *Recorder) startAlarms(o *api.Overview, cur map[string]*api.Alarm, recs fsm.Alarms) (started []*logpb.Alarm) {
	active, starting := recs.Active(), map[string]pendingStart{}
	for key, was := range r.starting {
		if was.missed++; cur[key] == nil && active[key] == nil && was.missed < endSteps {
			starting[key] = was
		}
	}
	for _, one := range api.CausesFirst(o.Alarms) { // The webhook gets them in this order.
		a := &one
		key, kind := recordKey(a), kinds[a.Kind]
		if cur[key].Order != a.Order || active[key] != nil || kind.depends == onNoQuorum {
			continue
		}
		is := pendingStart{seen: r.starting[key].seen + 1, since: r.starting[key].since}
		if is.seen == 1 {
			is.since = o.At
		}
		starting[key] = is
		if is.seen < startSteps || kind.transient && is.seen < transientStartSteps || len(active)+len(started) >= fsm.MaxActiveAlarms {
			continue
		}
		// While a connector moves to another node, nobody reports that its target still fails.
		if a.Silenced || a.Kind == "connector_behind" && active[recordKey(&api.Alarm{Kind: "connector_waiting", About: a.About})] != nil {
			continue
		}
		rec := toRecord(a, o.At)
		rec.Id, rec.Since = recs.NextID()+uint64(len(started)), min(rec.Since, is.since.UnixMilli())
		for _, earlier := range recs {
			if earlier.Key == key {
				rec.Since = max(rec.Since, earlier.Ended)
			}
		}
		started = append(started, rec)
	}
	r.starting = starting
	return started
}

// escalateOrEnd returns new revisions of the active alarms that got worse or were absent for long enough.
func (r *Recorder) escalateOrEnd(o *api.Overview, cur map[string]*api.Alarm, recs fsm.Alarms) (changes []*logpb.Alarm) {
	ending, lowest := map[uint64]pendingEnd{}, map[revisionID]int{}
	for _, rec := range recs {
		if rec.Ended != 0 {
			continue
		}
		id := revisionID{rec.Id, rec.Revision}
		lowest[id] = r.lowest[id]
		if a := cur[rec.Key]; a != nil {
			lowest[id] = min(a.Count, cmp.Or(lowest[id], a.Count))
			if next := escalation(rec, a, lowest[id], o.At); next != nil {
				changes = append(changes, next)
			}
			continue
		}
		need, observable := stepsToEnd(o, rec)
		if !observable {
			continue
		}
		f := r.ending[rec.Id]
		if f.needed = max(need, flapDampingSteps(rec, recs)); f.steps == 0 {
			f.since = o.At
			if r.ending == nil && rec.ClearingSince != 0 { // This leader still sees for itself that the condition is absent.
				f.since = moment.FromMillis(min(rec.ClearingSince, o.At.UnixMilli()))
				f.steps = min(int(o.At.Sub(f.since)/PollInterval), f.needed-endSteps)
			}
		}
		f.steps++
		if ending[rec.Id] = f; f.steps >= f.needed {
			next := proto.CloneOf(rec)
			next.Revision, next.Changed, next.Ended = rec.Revision+1, o.At.UnixMilli(), max(f.since.UnixMilli(), rec.Since)
			changes = append(changes, next)
		}
	}
	r.ending, r.lowest = ending, lowest
	return changes
}

// escalation returns the next revision if the alarm has become worse, or nil. The recorded level
// never falls, so a level that goes up and down is announced once.
func escalation(rec *logpb.Alarm, a *api.Alarm, lowest int, now time.Time) *logpb.Alarm {
	higher := api.AlarmRank(a.Level) > api.AlarmRank(rec.Level)
	if a.Silenced || !higher && !hasSpread(rec, a, lowest, now) {
		return nil
	}
	next := toRecord(a, now)
	next.Id, next.Revision, next.Since = rec.Id, rec.Revision+1, rec.Since
	return next
}

// hasSpread reports whether an alarm affects clearly more devices than its record says, or than it did at its
// lowest since then. Otherwise one device whose alarm is acknowledged would hide the same fault in all others.
func hasSpread(rec *logpb.Alarm, a *api.Alarm, lowest int, now time.Time) bool {
	due := now.Sub(moment.FromMillis(rec.Changed)) >= minEscalationInterval
	surgedFrom := func(count int) bool { return a.Count >= max(2*count, count+minSurge) }
	if isFleetKind(rec.Kind) {
		return surgedFrom(int(rec.Count)) || due && (moment.ToMillis(a.Latest) > rec.Latest || a.Count > int(rec.Count))
	}
	recorded := cmp.Or(int(rec.Count), lowest) // An earlier release recorded no count.
	return surgedFrom(recorded) || due && (a.Count > recorded+recorded/4 || surgedFrom(lowest))
}

// stepsToEnd returns for how many polls the condition of an alarm must be absent before it ends. observable
// is false while its absence proves nothing.
func stepsToEnd(o *api.Overview, rec *logpb.Alarm) (steps int, observable bool) {
	kind := kinds[rec.Kind]
	if slices.ContainsFunc(o.Alarms, func(a api.Alarm) bool {
		return a.Node == rec.Node && a.About == rec.About && slices.Contains(kind.hiddenBy, a.Kind)
	}) {
		return 0, false
	}
	steps = endSteps
	for _, n := range o.Nodes {
		everyNode := kind.depends == onAnyNode || kind.depends == onAllNodes
		ownNode := n.Node == rec.Node && (kind.depends == onNodeUp || kind.depends == onNodeMemory)
		uptime := time.Duration(n.Uptime) * time.Second
		restarted := uptime < problems.QuietTimeout && o.At.Add(-uptime).After(moment.FromMillis(rec.Changed))
		switch {
		case !everyNode && !ownNode:
		case !n.Up && kind.depends != onAnyNode:
			return 0, false
		case !n.Up, restarted && kind.depends != onNodeUp:
			steps = redetectSteps
		}
	}
	return steps, true
}

// flapDampingSteps returns the polls needed to end an alarm. They grow with each recent occurrence, so that
// flapping causes no flood. It depends only on the records, so a change of leader does not reset it.
func flapDampingSteps(rec *logpb.Alarm, records fsm.Alarms) int {
	steps := endSteps
	for _, earlier := range records {
		if earlier.Key == rec.Key && earlier.Ended != 0 && rec.Since-earlier.Ended < repeatWindow.Milliseconds() {
			steps = min(4*steps, maxEndSteps)
		}
	}
	return steps
}
