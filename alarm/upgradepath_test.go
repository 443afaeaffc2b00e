package alarm

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
)

func TestUpgradePath(t *testing.T) {
	const advice = "upgrade to 0.6.0 first, or stop all nodes and start them with the new version"
	const old = fsm.MinLevel - 1
	for name, tt := range map[string]struct {
		reached uint32
		b       api.Member
		want    string // the end of the finding and the remedy
	}{
		"the previous release":        {fsm.MinLevel, api.Member{Level: fsm.MinLevel, Up: true}, ""},
		"a member that never started": {fsm.MinLevel, api.Member{}, ""},
		"this release":                {fsm.Level, api.Member{Level: fsm.Level}, ""},
		"an older member":             {old, api.Member{Level: old, Up: true}, "below it: b: " + advice},
		"an older member is down":     {old, api.Member{Level: old}, advice + "; if a member will not return, remove it with mqcluster leave b"},
		"no level is reported":        {0, api.Member{Up: true}, advice},
	} {
		tt.b.Node = "b"
		s := &api.Status{ReachedLevel: tt.reached, Members: []api.Member{{Node: "a", Level: fsm.MinLevel, Up: true}, tt.b}}
		c := CheckUpgradePath(s)
		if c.OK != (tt.want == "") || !strings.HasSuffix(c.Found+": "+c.Remedy, tt.want) {
			t.Errorf("%s: got %+v, want it to end with %q", name, c, tt.want)
		}
	}
}
