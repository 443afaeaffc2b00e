package alarm

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// Kinds returns the kinds of alarms, sorted.
func Kinds() []string { return slices.Sorted(maps.Keys(kinds)) }

// ActiveSilences returns the silences that have not ended. options may be nil.
func ActiveSilences(options *logpb.AlarmOptions, now time.Time) []*logpb.Silence {
	return slices.DeleteFunc(slices.Clone(options.GetSilences()), func(s *logpb.Silence) bool {
		return s.Until != 0 && s.Until <= now.UnixMilli()
	})
}

// SilencedDevices returns the client IDs that count towards no alarm.
func SilencedDevices(options *logpb.AlarmOptions, now time.Time) (clients []string) {
	for _, s := range ActiveSilences(options, now) {
		if s.Device != "" {
			clients = append(clients, s.Device)
		}
	}
	return clients
}

// isSilenced reports whether a silence selects an alarm.
func isSilenced(a *api.Alarm, options *logpb.AlarmOptions, now time.Time) bool {
	return slices.ContainsFunc(ActiveSilences(options, now), func(s *logpb.Silence) bool { return selects(s, a) })
}

func selects(s *logpb.Silence, a *api.Alarm) bool {
	matches := func(selected, value string) bool { return cmp.Or(selected, value) == value }
	return s.Device == "" && matches(s.Kind, a.Kind) && matches(s.Node, a.Node) && matches(s.About, a.Reason+a.About)
}

// ExtentOf returns what a silence remembers of the alarm from which it is made.
func ExtentOf(a *api.Alarm) *logpb.Alarm {
	id, _ := strconv.ParseUint(a.ID, 10, 64) // It is that of a record.
	return &logpb.Alarm{Id: id, Level: a.Level, Count: uint32(a.Count), Devices: a.Devices, Topics: a.Topics}
}

// OutgrownSilences returns the IDs of the silences that were made from an alarm whose trouble has since become worse, or
// has spread. Otherwise the silence for one dead meter would hide the death of all others.
func OutgrownSilences(o *api.Overview, options *logpb.AlarmOptions) (ids []uint64) {
	for _, s := range ActiveSilences(options, o.At) {
		if s.Alarm != nil && slices.ContainsFunc(o.Alarms, func(a api.Alarm) bool { return selects(s, &a) && hasOutgrown(&a, s.Alarm) }) {
			ids = append(ids, s.Id)
		}
	}
	return ids
}

func hasOutgrown(a *api.Alarm, was *logpb.Alarm) bool {
	count := int(was.Count)
	if api.AlarmRank(a.Level) > api.AlarmRank(was.Level) || a.Count > count+count/4 {
		return true
	}
	// One device can die while another recovers. That shows if the silence has the names of all.
	known := slices.Concat(was.Devices, was.Topics)
	hasNewName := slices.ContainsFunc(slices.Concat(a.Devices, a.Topics), func(name string) bool { return !slices.Contains(known, name) })
	return isFleetKind(a.Kind) && (a.Count > count || len(known) == count && hasNewName)
}
