package api

import "slices"

// SurvivesLoss reports whether the cluster would keep serving without the members that lost selects. One remaining voter
// must then reach a quorum, and a node that takes clients.
func (s *Status) SurvivesLoss(lost func(Member) bool) bool {
	left := slices.DeleteFunc(slices.Clone(s.Members), func(m Member) bool { return !m.TakesPart() || lost(m) })
	return slices.ContainsFunc(left, func(leader Member) bool {
		reached := slices.DeleteFunc(slices.Clone(left), func(m Member) bool { return slices.Contains(leader.Unreachable, m.Node) })
		return leader.Votes() && countVoters(reached) > countVoters(s.Members)/2 &&
			slices.ContainsFunc(reached, func(m Member) bool { return m.TakesClients() })
	})
}

func countVoters(members []Member) (n int) {
	for _, m := range members {
		if m.Votes() {
			n++
		}
	}
	return n
}

// FindCriticalZones returns the sorted zones whose loss would now stop the cluster, or none if it has stopped already. A
// member without a zone may be in any of them, except with a witness.
func (s *Status) FindCriticalZones() (zones []string) {
	if !s.SurvivesLoss(func(Member) bool { return false }) {
		return nil
	}
	for _, m := range s.Members {
		if m.Zone != "" && !s.SurvivesLoss(func(other Member) bool { return other.Zone == m.Zone || other.Zone == "" && !m.Witness }) {
			zones = append(zones, m.Zone)
		}
	}
	slices.Sort(zones)
	return slices.Compact(zones)
}

// BrokenLinks returns a phrase for each running member that cannot reach another.
func (s *Status) BrokenLinks() (all []string) {
	for _, m := range s.Members {
		for _, other := range m.Unreachable {
			all = append(all, "node "+m.Node+" cannot reach node "+other)
		}
	}
	return all
}

// IsCutOffFromLeader reports whether the responding node knows no leader although another member has a lease from one.
func (s *Status) IsCutOffFromLeader() bool {
	leased := func(own bool) bool {
		return slices.ContainsFunc(s.Members, func(m Member) bool { return m.Lease > 0 && (m.Node == s.Node) == own })
	}
	return s.Leader == "" && !leased(true) && leased(false)
}
