package clients

import (
	"cmp"
	"context"
	"slices"

	"github.com/mqcluster/mqcluster/alarm/prose"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// maxShareWarnings is how many share groups a response names.
const maxShareWarnings = 20

// affectedGroup is a share group with members whose sessions are about to be ended.
type affectedGroup struct {
	filter          string
	jobs            int // that are set aside if it ends, or below fsm.LevelV070 deleted
	losesAllMembers bool
}

// shareGroupsOf returns the share groups in which these sessions are members, those with the most jobs first, and the
// number of jobs that are deleted with the sessions.
func (s *Service) shareGroupsOf(clients []string) (groups []affectedGroup, lost int, _ error) {
	begun := map[string]int{}
	err := s.Store.EachBegunJob(clients, func(filter string, isLost bool) {
		if begun[filter]++; isLost {
			lost++
		}
	})
	if err != nil {
		return nil, 0, err
	}
	for filter, members := range s.Store.CountShareMembers(clients) {
		g, err := s.Store.ShareGroup(filter)
		if err != nil {
			return nil, 0, err
		}
		if g == nil {
			continue
		}
		jobs := int(g.Waiting)
		for _, m := range g.Members {
			jobs += m.Held
		}
		if s.Store.Reached() >= fsm.LevelV070 {
			jobs = max(jobs-begun[filter], 0) // A connected member may have finished some meanwhile.
		}
		groups = append(groups, affectedGroup{filter, jobs, members >= len(g.Members)})
	}
	slices.SortFunc(groups, func(a, b affectedGroup) int { return cmp.Or(b.jobs-a.jobs, cmp.Compare(a.filter, b.filter)) })
	return groups, lost, nil
}

// hasEnded reports whether a group has no members now. That differs from losesAllMembers if a worker has come or gone meanwhile.
func (s *Service) hasEnded(group affectedGroup) bool {
	g, _ := s.Store.ShareGroup(group.filter) // An error concerns only the backlog.
	return g == nil || len(g.Members) == 0
}

// shareWarnings names the groups for which ends returns true, with their jobs.
func (s *Service) shareWarnings(ctx context.Context, groups []affectedGroup, ends func(affectedGroup) bool) (warnings []error) {
	namespace := listing.Namespace(ctx, s.Store.Policy())
	moreGroups, moreJobs := 0, 0
	for _, g := range groups {
		switch filter, isVisible := namespace.Short(g.filter); {
		case !isVisible || !ends(g):
		case len(warnings) == maxShareWarnings:
			moreGroups, moreJobs = moreGroups+1, moreJobs+g.jobs
		case s.Store.Reached() < fsm.LevelV070:
			warnings = append(warnings, fault.ShareEndsWithLoss.New(filter, g.jobs))
		default:
			name, _, _ := topics.SplitShared(g.filter) // The share commands take a tenant's group by its stored name.
			warnings = append(warnings, fault.ShareEnds.New(filter, g.jobs, prose.LastArgument(name, "GROUP")))
		}
	}
	if moreGroups > 0 {
		warnings = append(warnings, fault.MoreSharesEnd.New(moreGroups, moreJobs))
	}
	return warnings
}
