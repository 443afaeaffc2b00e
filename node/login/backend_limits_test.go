package login

import (
	"reflect"
	"testing"
	"time"
)

func TestLoginsToForget(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		maxAge time.Duration
		limit  int
		want   map[string][]string
	}{
		{0, 10, map[string][]string{}},
		{7 * day, 10, map[string][]string{"fleet": {"f2"}}},
		{0, 2, map[string][]string{"random": {"r3", "r4"}}},
		{0, 0, map[string][]string{"random": {"r2", "r3", "r4"}, "fleet": {"f2"}}},
	} {
		all := []storedLogin{
			{"fleet", "f2", 15 * day}, {"fleet", "f1", 13 * day}, {"alone", "a", 100 * day},
			{"random", "r4", 4}, {"random", "r1", 1}, {"random", "r3", 3}, {"random", "r2", 2},
		}
		if got := loginsToForget(all, c.maxAge, c.limit); !reflect.DeepEqual(got, c.want) {
			t.Errorf("max_age %v, limit %d: got %v, want %v", c.maxAge, c.limit, got, c.want)
		}
	}
}
