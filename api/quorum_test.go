package api

import (
	"strings"
	"testing"
)

func TestCriticalZones(t *testing.T) {
	// Each word is a member's zone (a dot for none), followed by - if it is down, ? if it has no vote, or * if it is a witness.
	for layout, want := range map[string]string{
		"A A A": "A", "A A B B?": "A", "A B": "A B", "A B C": "", "A A B B W*": "", "A A B B W*-": "A B",
		"A A- B B W*": "B", "A A- B-": "", "A V* W*": "A", "* * *": "", "A B .": "A B", ". . W*": "",
	} {
		var members []Member
		for word := range strings.FieldsSeq(layout) {
			m := Member{Zone: strings.Trim(word, ".-?*"), Role: RoleVoter, Ready: true, Up: !strings.Contains(word, "-")}
			if m.Witness = strings.Contains(word, "*"); strings.Contains(word, "?") {
				m.Role = RoleServing
			}
			members = append(members, m)
		}
		if got := strings.Join((&Status{Members: members}).FindCriticalZones(), " "); got != want {
			t.Errorf("%s: got %q, want %q", layout, got, want)
		}
	}
}

func TestBrokenLinkMakesTheThirdZoneCritical(t *testing.T) {
	s := Status{Members: []Member{
		{Node: "a", Zone: "A", Role: RoleLeader, Up: true, Ready: true},
		{Node: "b", Zone: "B", Role: RoleVoter, Up: true, Ready: true, Unreachable: []string{"c"}},
		{Node: "c", Zone: "C", Role: RoleVoter, Up: true, Ready: true, Unreachable: []string{"b"}},
	}}
	if got := strings.Join(s.FindCriticalZones(), " "); got != "A" {
		t.Errorf("got %q", got)
	}
}
