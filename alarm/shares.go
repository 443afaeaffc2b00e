package alarm

import (
	"maps"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// These are the kinds of the alarms about share groups.
const (
	shareStalled = "share_stalled"
	shareFailing = "share_failing"
	shareRefused = "share_refused"
)

// These limit the alarms of one kind, because any subscriber can create groups.
const maxGroups, maxNameBytes = 20, 200

// A share group is stalled if a message has waited for maxJobAge, or for maxUnattended while no member is connected.
const (
	maxJobAge     = 4 * time.Minute
	maxUnattended = time.Minute
)

// StalledGroup is a share group whose messages have waited for too long.
type StalledGroup struct {
	Name      string `json:"name"`
	Backlog   int    `json:"backlog"`
	Oldest    int64  `json:"oldest"` // wall time, ms
	Connected bool   `json:"connected"`
	// Deferred is set if some of the messages wait because not every member may take them.
	Deferred bool `json:"deferred,omitempty"`
	// Holders are the members that hold the messages that are too old.
	Holders Overdue `json:"holders,omitzero"`
}

// findStalledGroups finds the first share groups that are stalled, each with the first of its filters that is.
func (c *fleetCounter) findStalledGroups() error {
	for _, filter := range c.store.ShareFilters() {
		name, _, _ := topics.SplitShared(filter)
		if name = auth.Shorten(name, maxNameBytes); len(c.Groups) == maxGroups || len(c.Groups) > 0 && c.Groups[len(c.Groups)-1].Name == name {
			continue
		}
		g, err := c.store.ShareGroup(filter)
		if err != nil {
			return err
		}
		if g == nil || g.Oldest == 0 {
			continue
		}
		stalled, isExpected := StalledGroup{Name: name, Backlog: int(g.Waiting), Oldest: moment.ToMillis(c.store.Wall(g.Oldest))}, false
		stalled.Deferred = g.Deferred > 0
		for _, m := range g.Members {
			stalled.Backlog, stalled.Connected = stalled.Backlog+m.Held, stalled.Connected || m.Node != "" && !m.Suspended
			isExpected = isExpected || !c.isRetired(m.Client, m.User, c.now)
			if m.Oldest != 0 && c.clusterTime-m.Oldest >= maxJobAge.Milliseconds() {
				stalled.Holders.add(LastHeard{m.Client, -m.Oldest, m.User})
			}
		}
		if age := time.Duration(c.clusterTime-g.Oldest) * time.Millisecond; isExpected && (age >= maxJobAge || !stalled.Connected && age >= maxUnattended) {
			c.Groups = append(c.Groups, stalled)
		}
	}
	return nil
}

func stalledGroupAlarms(f Inputs, now time.Time) (all []api.Alarm) {
	for _, g := range f.Fleet.Groups {
		cause := say("Its workers are too slow: speed them up, or add more")
		if !g.Connected {
			cause = say("None of its workers is connected: start them before their sessions expire, which sets the messages aside")
		} else if g.Holders.Count > 0 {
			cause = say("They are held up by %s: read the log of that worker, and restart it", g.Holders.examples(f.Policy))
		} else if g.Deferred {
			cause = say("Only some of its workers may read them, and those are offline or too slow: start them, or permit others")
		}
		a := newAlarm(api.AlarmWarning, shareStalled, "", g.Name, say("In share group %s, %s, the oldest for %v. %s (mqcluster share show).",
			named(g.Name), plural(g.Backlog, "message is queued", "messages are queued"), roughDuration(now.Sub(moment.FromMillis(g.Oldest))), cause))
		a.Devices = g.Holders.names()
		all = append(all, a)
	}
	return all
}

// checkShareGroups raises an alarm for each of the first share groups that have refused messages, and one for all
// that have ended, because an application may use a new name for each run.
func checkShareGroups(addAbout func(string) addFunc, refused map[string]int, ended []string) {
	if len(ended) > 0 {
		first := auth.Shorten(ended[0], maxNameBytes)
		add := addAbout(first)
		add(api.AlarmWarning, shareRefused, "", "The backlog of %s without members is set aside, such as that of %s: "+
			"start the workers and then retry it (mqcluster share refused GROUP --retry), or discard it (--clear, or --clear --ended for all such groups).",
			plural(len(ended), "share group", "share groups"), named(first))
	}
	names := slices.Sorted(maps.Keys(refused))
	for _, name := range names[:min(len(names), maxGroups)] {
		add := addAbout(auth.Shorten(name, maxNameBytes))
		add(api.AlarmWarning, shareRefused, "", "Share group %s has set aside %s: "+
			"find out why, and then retry or discard (mqcluster share refused).", named(name), plural(refused[name], "message", "messages"))
	}
}
