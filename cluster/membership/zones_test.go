package membership

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// inZones gives each member the zone that one letter names, or none for a dot.
func inZones(members []memberStatus, zones string) []memberStatus {
	for i, zone := range zones {
		if zone != '.' {
			members[i].zone, members[i].witness = string(zone), zone == 'W'
		}
	}
	return members
}

func TestVotesFollowZones(t *testing.T) {
	for _, tt := range []struct{ members, zones, promote, demote string }{
		{"a* b? c? d? e?", "AABBC", "[c e]", ""},
		{"a* b c d?", "AABW", "[d]", ""},
		{"a* b c d", "AABW", "[]", "b"},
		{"a* b c d?", "...W", "[d]", ""},
		{"a* b c d", "ABCW", "[]", "c"},
		{"a* b c d?", "AABB", "[]", ""},
		{"a* b c d?", "AAB.", "[]", ""},
		{"a* b c- d?", "AABC", "[]", ""},
		{"a* b c d!", "AABC", "[]", ""},
	} {
		members := inZones(table(tt.members), tt.zones)
		if promote, demote := fmt.Sprint(pickPromotions(members, 3)), pickDemotion(members, 3); promote != tt.promote || demote != tt.demote {
			t.Errorf("%+v: promotes %s and demotes %q", tt, promote, demote)
		}
	}
}

func TestNoZoneHasTheQuorumIfThereAreThree(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		zone, limit := rapid.SampledFrom([]string{"A", "B", "C", "D"}), rapid.SampledFrom([]int{3, 5}).Draw(t, "limit")
		members := inZones(table("a*"), "A")
		for step := range rapid.IntRange(1, 20).Draw(t, "steps") {
			switch i := rapid.IntRange(0, len(members)).Draw(t, "member"); {
			case i == len(members) || rapid.Bool().Draw(t, "joins"):
				members = append(members, memberStatus{node: fmt.Sprint(step), joined: int64(step), up: true, zone: zone.Draw(t, "zone")})
			case i > 0 && rapid.Bool().Draw(t, "leaves"):
				members = slices.Delete(members, i, i+1)
			default:
				members[i].zone = zone.Draw(t, "zone")
			}
			records, zones := []*logpb.Member{}, map[string]bool{}
			for _, s := range members {
				records, zones[s.zone] = append(records, &logpb.Member{Zone: s.zone}), true
			}
			settle(t, members, limitForZones(records, limit))
			for name, voters := range votersByZone(members) {
				if len(zones) >= 3 && 2*voters >= count(members, isVoter) {
					t.Fatalf("zone %s has %d voters: %+v", name, voters, members)
				}
			}
		}
	})
}

// isForSpread reports whether a promotion is the first half of moving a vote to another zone.
func isForSpread(members []memberStatus, promoted []string, limit int) bool {
	next := pickDemotion(members, limit)
	return len(votersByZone(members)) > 1 && len(promoted) == 1 && next != "" && next != promoted[0]
}
