package alarm

import (
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
)

// CheckUpgradePath fails if the cluster is too old for a rolling upgrade to this version. The first upgraded node
// would not talk to the others.
func CheckUpgradePath(s *api.Status) api.StopCheck {
	c := api.StopCheck{Check: "feature level", OK: s.ReachedLevel >= fsm.MinLevel}
	if c.OK {
		return c
	}
	c.Found = fmt.Sprintf("a rolling upgrade needs a cluster that has reached feature level %d, that of %s", fsm.MinLevel, fsm.MinRelease)
	c.Remedy = fmt.Sprintf("upgrade to %s first, or stop all nodes and start them with the new version", fsm.MinRelease)
	if behind := memberNames(s, func(m api.Member) bool { return m.Level < fsm.MinLevel }); len(behind) > 0 {
		c.Found += ", and these members are below it: " + strings.Join(behind, ", ")
	}
	if down := memberNames(s, func(m api.Member) bool { return m.Level < fsm.MinLevel && !m.Up }); len(down) > 0 {
		c.Remedy += "; if a member will not return, remove it with mqcluster leave " + down[0]
	}
	return c
}
