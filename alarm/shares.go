package alarm

import (
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
)

// These are the kinds of the alarms about messages on which the members of a share group keep failing.
const (
	shareFailing = "share_failing"
	shareRefused = "share_refused"
)

// checkShareGroups raises an alarm for each of the first share groups that have refused messages.
func checkShareGroups(addAbout func(string) addFunc, refused map[string]int) {
	const maxGroups, maxNameBytes = 20, 200 // Any subscriber can create groups.
	names := slices.Sorted(maps.Keys(refused))
	for _, name := range names[:min(len(names), maxGroups)] {
		short := auth.Shorten(name, maxNameBytes)
		add := addAbout(short)
		add(api.AlarmWarning, shareRefused, "", "Share group %q has set aside %s on which its workers keep failing: "+
			"inspect, and then retry or discard (mqcluster share refused).", short, plural(refused[name], "message", "messages"))
	}
}
