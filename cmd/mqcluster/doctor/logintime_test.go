package doctor

import (
	"strings"
	"testing"
	"time"
)

func TestLoginTime(t *testing.T) {
	for _, tt := range []struct {
		name        string
		users       int
		wait        time.Duration
		state, text string
	}{
		{"no slow hashes", 0, 0, "", ""},
		{"a few", 3, 30 * time.Millisecond, findingOK, "about 1s"},
		{"at the limit", 30_000, 5 * time.Minute, findingOK, "about 5m0s"},
		{"above it", 45_000, 450 * time.Second, findingWarning, "about 7m30s"},
	} {
		var all findings
		all.checkLoginTime(tt.users, tt.wait)
		if tt.state == "" {
			if len(all) != 0 {
				t.Errorf("%s: %+v", tt.name, all)
			}
			continue
		}
		if len(all) != 1 || all[0].State != tt.state || !strings.Contains(all[0].Found, tt.text) ||
			!strings.Contains(all[0].Found+all[0].Remedy, "--generate-passwords") {
			t.Errorf("%s: %+v", tt.name, all)
		}
	}
}
