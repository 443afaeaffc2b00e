package fsm

import (
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// A share group that has ended stays in memory for its refused messages, and counts towards nobody's subscriptions. So nodes
// refuse new groups while too many have ended. Apply does not depend on these limits.
const (
	maxEndedGroups         = 10_000 // of the park
	maxEndedGroupsOfTenant = 1000
	// A group counts once more for each endedGroupBytes of its filter.
	endedGroupBytes = 256
)

// groupIndex finds share groups by name, and counts those that have ended.
type groupIndex struct {
	byName   map[string]map[string]*group // and then by text
	ended    map[string]int               // by the tenant in the name, which need not exist
	allEnded int
}

func newGroupIndex() groupIndex {
	return groupIndex{byName: map[string]map[string]*group{}, ended: map[string]int{}}
}

// name returns the NAME in $share/NAME/FILTER.
func (g *group) name() string {
	name, _, _ := topics.SplitShared(g.text)
	return name
}

// update follows a change of the members of g.
func (x *groupIndex) update(g *group) {
	name, weight := g.name(), 0
	if len(g.memberList()) == 0 {
		if delete(x.byName[name], g.text); len(x.byName[name]) == 0 {
			delete(x.byName, name)
		}
	} else {
		if x.byName[name] == nil {
			x.byName[name] = map[string]*group{}
		}
		if x.byName[name][g.text] = g; !g.isMatched {
			weight = 1 + len(g.text)/endedGroupBytes
		}
	}
	if change := weight - g.endedWeight; change != 0 {
		tenant, _ := tenancy.SplitGroup(name)
		g.endedWeight, x.allEnded = weight, x.allEnded+change
		if x.ended[tenant] += change; x.ended[tenant] == 0 {
			delete(x.ended, tenant)
		}
	}
}

// TooManyEndedGroups reports whether a shared subscription would create a group while its tenant, or the park, is at the
// limit of ended ones. A group that exists, ended or not, can always be joined. It takes the apply lock.
func (s *Store) TooManyEndedGroups(filter string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	x, tenants := &s.state.groupIndex, s.state.visible.tenants
	if s.state.groups[filter] != nil {
		return false
	}
	name, _, _ := topics.SplitShared(filter)
	if tenant, _ := tenancy.SplitGroup(name); tenants.Get(tenant) != nil {
		return x.ended[tenant] >= maxEndedGroupsOfTenant
	}
	ofPark := x.allEnded
	for tenant := range tenants.byName {
		ofPark -= x.ended[tenant]
	}
	return ofPark >= maxEndedGroups
}

// shareGroups returns all groups but those that hold imported queues. It takes the apply lock.
func (s *Store) shareGroups() []*group {
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.state.groups))
	s.mu.Unlock()
	return slices.DeleteFunc(all, func(g *group) bool { return IsDeposit(g.text) })
}

// ShareNames returns the names of all share groups, each with whether it has ended on all its filters.
func (s *Store) ShareNames() map[string]bool {
	hasEnded := map[string]bool{}
	for _, g := range s.shareGroups() {
		others, isKnown := hasEnded[g.name()]
		hasEnded[g.name()] = g.hasEnded() && (others || !isKnown)
	}
	return hasEnded
}

// ShareFiltersOf returns the sorted filters of the share groups with a name, ended or not, each in the form $share/NAME/FILTER.
func (s *Store) ShareFiltersOf(name string) []string {
	s.mu.Lock()
	all := slices.Collect(maps.Keys(s.state.groupIndex.byName[name]))
	s.mu.Unlock()
	slices.Sort(all)
	return slices.DeleteFunc(all, IsDeposit)
}

// ShareFilters returns the sorted filters of the share groups that have not ended.
func (s *Store) ShareFilters() (all []string) {
	for _, g := range s.shareGroups() {
		if !g.hasEnded() {
			all = append(all, g.text)
		}
	}
	slices.Sort(all)
	return all
}

// ShareFiltersWithRefused returns the filters of the share groups that have refused messages.
func (s *Store) ShareFiltersWithRefused() (all []string) {
	for _, g := range s.shareGroups() {
		if slices.ContainsFunc(g.memberList(), func(m groupMember) bool { return m.sess.isRefusedQueue() }) {
			all = append(all, g.text)
		}
	}
	return all
}
