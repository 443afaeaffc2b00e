package topics

import "strings"

// FilterSet finds out whether a filter overlaps any of many, without comparing it with each. Unlike a Trie, it does not
// visit every sibling for a + in that filter. It sorts its filters by level as questions need it, so it is not safe for
// concurrent use.
type FilterSet struct {
	unsorted [][]string // the remaining levels of each filter
	// hasEnd and hasMulti say whether a filter has no more levels, or only #.
	hasEnd, hasMulti bool
	// byLevel has the other filters by their next level, and anyLevel has all of those.
	byLevel  map[string]*FilterSet
	anyLevel *FilterSet
}

// NewFilterSet returns the set of these filters, which must be valid and have no $share prefix.
func NewFilterSet(filters []string) *FilterSet {
	s := new(FilterSet)
	for _, filter := range filters {
		s.unsorted = append(s.unsorted, levelsInSet(filter))
	}
	return s
}

// levelsInSet adds a first level that keeps the filters with a leading $ apart from the others [MQTT-4.7.2-1].
func levelsInSet(filter string) []string {
	if strings.HasPrefix(filter, "$") {
		return strings.Split("$/"+filter, "/")
	}
	return strings.Split("/"+canonicalFilter(filter), "/")
}

// Overlaps reports whether the function Overlaps is true for filter and one in the set.
func (s *FilterSet) Overlaps(filter string) bool { return s.overlaps(levelsInSet(filter)) }

func (s *FilterSet) overlaps(levels []string) bool {
	if s == nil {
		return false
	}
	switch s.sortByLevel(); {
	case s.hasMulti:
		return true
	case len(levels) == 0:
		return s.hasEnd
	case levels[0] == "#":
		return true
	case levels[0] == "+":
		return s.anyLevel.overlaps(levels[1:])
	}
	return s.byLevel[levels[0]].overlaps(levels[1:]) || s.byLevel["+"].overlaps(levels[1:])
}

func (s *FilterSet) sortByLevel() {
	for _, levels := range s.unsorted {
		switch {
		case len(levels) == 0:
			s.hasEnd = true
		case levels[0] == "#":
			s.hasMulti = true
		default:
			if s.byLevel == nil {
				s.byLevel = map[string]*FilterSet{}
			}
			s.byLevel[levels[0]], s.anyLevel = s.byLevel[levels[0]].with(levels[1:]), s.anyLevel.with(levels[1:])
		}
	}
	s.unsorted = nil
}

// with adds a filter to s, or to a new set if s is nil.
func (s *FilterSet) with(levels []string) *FilterSet {
	if s == nil {
		s = new(FilterSet)
	}
	s.unsorted = append(s.unsorted, levels)
	return s
}
