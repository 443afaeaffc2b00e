package alarms

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/internal/atomicfile"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// The unresolved refusals are kept in a file, so that a restart does not end the alarm about a device that reports once a day.

const (
	maxSavedRefusals = 1000
	// While devices keep trying, their refusals are saved at this interval. Without the latest, they only seem older.
	refusalSaveInterval = time.Minute
)

type savedRefusal struct {
	problems.Entry
	LongestPause time.Duration `json:"longest_pause_ns"`
}

// savedRefusals describes what the file has.
type savedRefusals struct {
	count    int
	last, at time.Time // of the newest refusal, and of the write
}

func (s *Service) refusalsPath() string { return datadir.Dir(s.Config().DataDir).Refusals() }

// restoreRefusals reads the file. The node runs without it.
func (s *Service) restoreRefusals() {
	var saved []savedRefusal
	text, err := os.ReadFile(s.refusalsPath())
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.Logger.Warn("the refusals from before the restart cannot be read, so their alarms end", "err", err)
	}
	entries := make([]problems.Entry, len(saved))
	for i, r := range saved {
		entries[i], entries[i].LongestPause = r.Entry, r.LongestPause
	}
	s.ProblemLog.Restore(entries)
	s.refusals.count = len(entries)
}

// watchRefusals returns the unresolved refusals, and saves the newest of them.
func (s *Service) watchRefusals(now time.Time) []problems.Trouble {
	all := alarm.UnresolvedRefusals(s.ProblemLog, s.Store, now)
	saved, next := []savedRefusal{}, savedRefusals{at: now}
	for _, e := range all[max(len(all)-maxSavedRefusals, 0):] {
		saved, next.count, next.last = append(saved, savedRefusal{e, e.LongestPause}), next.count+1, e.Last
	}
	if was := s.refusals; next.count != was.count || !next.last.Equal(was.last) && now.Sub(was.at) >= refusalSaveInterval {
		text, err := json.Marshal(saved)
		if s.refusals = next; err == nil {
			err = atomicfile.Write(s.refusalsPath(), 0o600, text)
		}
		if err != nil {
			s.Logger.Debug("failed to save the unresolved refusals", "err", err)
		}
	}
	return alarm.TroublesOf(all)
}
