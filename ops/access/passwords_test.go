package access

import (
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestCheckPassword(t *testing.T) {
	for _, c := range []struct {
		role, password string
		minLength      int
		refused, weak  bool
	}{
		{"meters", "1", 8, false, false},
		{"api-viewer", "1", 0, false, false},
		{"api-viewer", "1234567", 8, true, false},
		{"api-viewer", "12345678", 8, false, false},
		{"api-viewer", "三个字", 8, true, false},
		{"api-admin", "", 8, false, false},
		{"api-admin", "1", 0, false, true},
		{"api-admin", "abababababababab", 0, false, true},
		{"api-admin", "Boss-2026-park", 0, false, true},
		{"api-admin", "lantern over the river", 8, false, false},
	} {
		roles := []string{c.role}
		for put, before := range map[*logpb.UserPut][]string{
			{Name: "boss"}: roles,
			{Name: "boss", Roles: roles, SetRoles: true}: {"api-operator"},
		} {
			warnings, err := checkPassword(put, before, []byte(c.password), c.minLength)
			if (err != nil) != c.refused || (len(warnings) > 0) != c.weak {
				t.Errorf("%+v: %q, %v", c, warnings, err)
			}
		}
	}
}
