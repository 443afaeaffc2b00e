package ops

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
)

// leftovers is a set of offline sessions that share a backlog of queued bytes.
type leftovers struct {
	count  int
	queued uint64
	away   time.Duration
}

func (l leftovers) OfflineSessions(awayFor time.Duration) fsm.SessionSet {
	if l.away < awayFor {
		return fsm.SessionSet{}
	}
	return fsm.SessionSet{Count: l.count, Size: uint64(l.count) << 11, User: "app", Since: 1e12, AwayFor: l.away}
}

func (l leftovers) LargestQueues(bool) ([]fsm.LargeQueue, error) {
	held := l.OfflineSessions(0)
	held.Size = l.queued
	return []fsm.LargeQueue{{ID: fsm.QueueID{Connector: "db"}, Held: fsm.SessionSet{Size: 10 << 30}}, {Held: held}}, nil
}

func TestAdviceOnLeftovers(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		state leftovers
		want  []string
	}{
		"abandoned with a backlog": {leftovers{3000, 600 << 20, 10 * day}, []string{"sessions", "queues"}},
		"abandoned without":        {leftovers{3000, 0, 10 * day}, []string{"sessions"}},
		"a few are forgotten":      {leftovers{30, 600 << 20, 10 * day}, []string{"queues"}},
		"a few are retired":        {leftovers{30, 1 << 20, 100 * day}, nil},
		"a fleet wakes up daily":   {leftovers{100_000, 600 << 20, day}, nil},
	} {
		var got []string
		for _, a := range adviseOnLeftovers(c.state) {
			if got = append(got, a.Check); !strings.Contains(a.Found, "sessions of user app") || !strings.Contains(a.Remedy, "session end --user app --away-for 7d") {
				t.Errorf("%s: %+v", name, a)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: advice on %q, want %q", name, got, c.want)
		}
	}
}

func TestAdviceOnTheCAKeyFollowsTheDefaultOfTheCluster(t *testing.T) {
	const key, preset = fsm.SettingBackupCAKey, fsm.SettingBackupCAKey + fsm.DefaultSuffix
	got := []bool{
		includesCAKey(nil), includesCAKey(map[string]string{key: "on"}),
		includesCAKey(map[string]string{preset: "on"}), includesCAKey(map[string]string{preset: "on", key: "off"}),
	}
	if want := []bool{false, true, true, false}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
