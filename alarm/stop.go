package alarm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
)

// maxStopLag is how many Raft log entries a member may lag when another is stopped. It must have caught up by the time
// its vote is needed.
const maxStopLag = 2000

// maxStopSyncMillis is how long a synced write of the other voters may take. A vote needs three of them within the
// election timeout.
const maxStopSyncMillis = 300

// CheckStop decides whether a node can be stopped now. startProblem says why it would not start again, or is empty.
func CheckStop(s *api.Status, q api.StopQuery, startProblem string) api.StopVerdict {
	isNode := func(m api.Member) bool { return m.Node == q.Node }
	quorum, others := checkQuorumWithout(s, q.Node), checkOthersServe(s, q.Node)
	start := api.StopCheck{Check: "starts again", OK: startProblem == "", Found: "nothing is known to prevent it"}
	if !start.OK {
		start.Found, start.Remedy = startProblem, "correct that first, and check it as the user that runs the node"
	}
	v := api.StopVerdict{Node: q.Node, EndsService: slices.ContainsFunc(s.Members, isNode) && !s.SurvivesLoss(isNode), Checks: []api.StopCheck{
		quorum, checkMembersUp(s), checkCaughtUp(s), checkLeases(s), checkDisks(s, q.Node), checkLeader(s, q.Node), others, start,
	}}
	if q.Level != 0 {
		v.Checks = append(v.Checks, checkFeatureLevel(s, q))
	}
	v.Safe = !slices.ContainsFunc(v.Checks, func(c api.StopCheck) bool { return !c.OK })
	switch {
	case v.EndsService && !quorum.OK:
		v.Warnings = append(v.Warnings, fmt.Sprintf("without node %s the cluster has no quorum, and serves no clients (%s)", q.Node, quorum.Found))
	case v.EndsService:
		v.Warnings = append(v.Warnings, fmt.Sprintf("without node %s no node serves clients (%s)", q.Node, others.Found))
	}
	if !start.OK {
		v.Warnings = append(v.Warnings, fmt.Sprintf("node %s would not start again as it is: %s", q.Node, startProblem))
	}
	return v
}

func memberNames(s *api.Status, match func(api.Member) bool) (out []string) {
	for _, m := range s.Members {
		if match(m) {
			out = append(out, m.Node)
		}
	}
	return out
}

// memberCheck returns a check that passes if bad is empty, and otherwise fails and names the members in bad.
func memberCheck(check string, bad []string, okText, badText, remedy string) api.StopCheck {
	if len(bad) == 0 {
		return api.StopCheck{Check: check, OK: true, Found: okText}
	}
	return api.StopCheck{Check: check, Found: strings.Join(bad, ", ") + " " + badText, Remedy: remedy}
}

func checkQuorumWithout(s *api.Status, node string) api.StopCheck {
	c := api.StopCheck{Check: "quorum without it"}
	isNode := func(m api.Member) bool { return m.Node == node }
	if !slices.ContainsFunc(s.Members, isNode) {
		c.Found, c.Remedy = fmt.Sprintf("there is no member %s", node), "specify a member listed by mqcluster status"
		return c
	}
	up := len(memberNames(s, func(m api.Member) bool { return m.Votes() && m.TakesPart() && m.Node != node }))
	all := len(memberNames(s, func(m api.Member) bool { return m.Votes() }))
	c.Found = fmt.Sprintf("%d of %d voters remain", up, all)
	switch c.OK = s.Leader != "" && up > all/2; {
	case s.Leader == "":
		c.Found, c.Remedy = "no leader is known", "restore a quorum of voters"
	case !c.OK && all < 3:
		c.Remedy = "add nodes until there are three voters, or accept that the cluster is unavailable while this node is down"
	case !c.OK && len(memberNames(s, func(m api.Member) bool { return m.Votes() && m.Lagging })) > 0:
		c.Remedy = "wait until the voters that are lagging have caught up"
	case !c.OK:
		c.Remedy = "start the voters that are down first"
	case len(s.BrokenLinks()) > 0 && !s.SurvivesLoss(isNode):
		c.OK, c.Found, c.Remedy = false, c.Found+", but "+s.BrokenLinks()[0], "repair the network between them first"
	}
	return c
}

// checkOthersServe fails if another member is drained, or if no other takes clients on all its listeners.
func checkOthersServe(s *api.Status, node string) api.StopCheck {
	drained := memberNames(s, func(m api.Member) bool { return m.Node != node && m.Draining && !m.Witness })
	serving := memberNames(s, func(m api.Member) bool {
		return m.Node != node && m.TakesClients() && !slices.ContainsFunc(m.Closed, func(l api.ClosedListener) bool { return !l.Open })
	})
	c := memberCheck("others serving", drained, strings.Join(serving, ", ")+" will take its clients",
		"drained", "return them to service with mqcluster drain --off")
	if c.OK && len(serving) == 0 {
		c.OK, c.Found, c.Remedy = false, "no other node is ready with all its listeners", "bring another node into service first"
	}
	return c
}

func checkMembersUp(s *api.Status) api.StopCheck {
	return memberCheck("members up", memberNames(s, func(m api.Member) bool { return !m.Up }), fmt.Sprintf("all %d", len(s.Members)),
		"not responding", "start them, or remove them with mqcluster leave")
}

func checkCaughtUp(s *api.Status) api.StopCheck {
	last := s.CommitIndex
	for _, m := range s.Members {
		last = max(last, m.Applied)
	}
	return memberCheck("caught up", memberNames(s, func(m api.Member) bool { return m.Lagging || m.Up && m.Applied+maxStopLag < last }),
		fmt.Sprintf("all within %d entries", maxStopLag), "lagging behind the Raft log", "wait; if the lag persists, check their disks, CPU and network")
}

func checkLeases(s *api.Status) api.StopCheck {
	return memberCheck("leases", memberNames(s, func(m api.Member) bool { return m.Up && m.Lease <= 0 }), "held by all running members",
		"without a lease", "wait until mqcluster status shows a lease; if the problem persists, check the network between the nodes")
}

func checkDisks(s *api.Status, node string) api.StopCheck {
	if slow := memberNames(s, func(m api.Member) bool { return m.Node != node && m.Votes() && m.SlowSync > maxStopSyncMillis }); len(slow) > 0 {
		return memberCheck("disks", slow, "", "too slow to elect a leader in time", "see mqcluster runbook disk_slow")
	}
	return memberCheck("disks", memberNames(s, func(m api.Member) bool { return m.Up && m.Disk != "" && m.Disk != "ok" }), "all have enough free space",
		"low on disk", "free up disk space, or the remaining nodes may be unable to take over this node's load")
}

// checkLeader reports whether node is the leader. It always passes, because a drain transfers leadership.
func checkLeader(s *api.Status, node string) api.StopCheck {
	c := api.StopCheck{Check: "lead", OK: true, Found: "another node is the leader"}
	if s.Leader == node {
		c.Found = "this node is the leader: draining transfers leadership first"
	}
	return c
}

func checkFeatureLevel(s *api.Status, q api.StopQuery) api.StopCheck {
	to, low, high := uint32(max(q.Level, 0)), ^uint32(0), uint32(0)
	for _, m := range s.Members {
		low, high = min(low, m.Level), max(high, m.Level)
	}
	release := cmp.Or(q.Version, "the new version")
	// The cluster may have used the features that all members supported at once.
	needed := s.ReachedLevel
	c := api.StopCheck{Check: "feature level", OK: to >= needed, Found: fmt.Sprintf("%s supports level %d, the members %d to %d", release, to, low, high)}
	if low == high {
		c.Found = fmt.Sprintf("%s supports level %d, the members %d", release, to, high)
	}
	switch {
	case !c.OK:
		c.Remedy = fmt.Sprintf("use a binary with feature level %d or higher: the cluster has reached that level, so it is too late to go back", needed)
	case to < high:
		c.Found += "; going back is possible until the last member is upgraded"
	}
	return c
}
