package node

import (
	"testing"

	"github.com/mqcluster/mqcluster/fsm"
)

func TestOfflineSessionsAreBlamedOnlyIfTheyAreTheCause(t *testing.T) {
	const threshold = 16
	for name, c := range map[string]struct {
		offline uint64
		byUser  map[string]int64
		want    bool
	}{
		"abandoned sessions":        {30, map[string]int64{"app": 30, "meter": 5}, true},
		"connections hold far more": {20, map[string]int64{"app": 20, "camera": 70}, false},
		"nobody holds much":         {3, map[string]int64{"app": 3}, false},
	} {
		if got := blameOffline(fsm.SessionSet{Size: c.offline}, c.byUser, threshold); (got != nil) != c.want {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
