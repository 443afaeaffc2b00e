package backups

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/backup"
)

// scheduleRig runs an hourly schedule that keeps two backups, from midnight on.
type scheduleRig struct {
	t      *testing.T
	s      *schedule
	dir    string
	now    time.Time
	stored api.BackupJob
	keys   caKeyStatus
	to     string // the recipient

	history     bool
	copyHistory func() error

	writeErr, keyErr, quorumErr error
	writes, unseals             int
}

const rigPrefix = "id-a-20000101T"

func newScheduleRig(t *testing.T) *scheduleRig {
	r := &scheduleRig{t: t, dir: filepath.Join(t.TempDir(), "backups"), now: time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)}
	r.restart()
	return r
}

func (r *scheduleRig) restart() {
	r.s = newSchedule(config.Backup{Directory: r.dir, Recipient: r.to, Interval: time.Hour, Keep: 2}, "id-a-", slog.New(slog.DiscardHandler), scheduleDeps{
		storage: backup.Disk{},
		now:     func() time.Time { return r.now },
		load:    func(context.Context) (api.BackupJob, error) { return r.stored, r.quorumErr },
		save: func(_ context.Context, job api.BackupJob) error {
			if r.quorumErr == nil {
				r.stored = job
			}
			return r.quorumErr
		},
		keys:         func() caKeyStatus { return r.keys },
		wantsHistory: func() bool { return r.history },
		addHistory:   func(context.Context, string) error { return r.copyHistory() },
		openKeys:     func() error { r.unseals++; return r.keyErr },
		write: func(_ context.Context, path string, withKeys bool) (int64, error) {
			if withKeys != (r.keys.pins != "" && r.keyErr == nil) {
				r.t.Errorf("%s is written with keys: %v", path, withKeys)
			}
			if err := errors.Join(r.writeErr, r.quorumErr); err != nil {
				return 0, err
			}
			r.writes++
			return 0, os.WriteFile(path, nil, 0o600)
		},
	})
}

func (r *scheduleRig) pass(d time.Duration) {
	for range d / stepInterval {
		r.s.step(r.t.Context())
		r.now = r.now.Add(stepInterval)
	}
}

// want compares the files, without the parts that all backups have in their names.
func (r *scheduleRig) want(files string) {
	r.t.Helper()
	entries, _ := os.ReadDir(r.dir)
	var names []string
	for _, e := range entries {
		names = append(names, strings.TrimSuffix(strings.TrimPrefix(e.Name(), rigPrefix), ".mqb"))
	}
	if got := strings.Join(names, " "); got != files {
		r.t.Fatalf("at %v: files %q, want %q", r.now, got, files)
	}
}

func (r *scheduleRig) wantError(part string) {
	r.t.Helper()
	if got := r.stored.Error; !strings.Contains(got, part) || (got == "") != (part == "") {
		r.t.Fatalf("at %v: error %q, want %q", r.now, got, part)
	}
}

func (r *scheduleRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func TestScheduleAcrossRestarts(t *testing.T) {
	r := newScheduleRig(t)
	r.keys = caKeyStatus{pins: "one", held: true}
	r.pass(time.Minute)
	r.want("000000Z")
	for _, other := range []string{"id-b-19990101T000000Z.mqb", "id-a-notes.mqb", ".id-a-19990101T000000Z.mqb.1.partial"} {
		r.must(os.WriteFile(filepath.Join(r.dir, other), nil, 0o600))
	}
	for range 27 {
		r.restart()
		r.pass(7 * time.Minute)
	}
	r.want("020000Z 030000Z id-a-notes id-b-19990101T000000Z")
	if r.writes != 4 {
		t.Errorf("%d backups, want 4", r.writes)
	}
}

func TestScheduleReplacesUnusableBackup(t *testing.T) {
	r := newScheduleRig(t)
	r.pass(time.Minute)
	r.to = "another key"
	r.restart()
	r.pass(time.Minute)
	r.want("000000Z 000100Z")
	r.restart()
	r.pass(time.Minute)
	r.want("000000Z 000100Z")
	r.must(os.WriteFile(filepath.Join(r.dir, rigPrefix+"000100Z.mqb"), []byte("another size"), 0o600))
	r.restart()
	r.pass(time.Minute)
	r.want("000100Z 000300Z")
}

func TestLastScheduleIsNotForgotten(t *testing.T) {
	now := time.Unix(1e9, 0)
	job := func(name string, age time.Duration) api.BackupJob {
		return api.BackupJob{Name: name, Interval: time.Hour, LastSuccess: now.Add(-age)}
	}
	ended := func(j api.BackupJob) bool { return strings.HasPrefix(j.Name, "ended") }
	for name, c := range map[string]struct {
		jobs []api.BackupJob
		want int
	}{
		"the only one":        {[]api.BackupJob{job("ended", 0)}, 0},
		"both have ended":     {[]api.BackupJob{job("ended", 0), job("ended too", 0)}, 0},
		"the other is stale":  {[]api.BackupJob{job("ended", 0), job("b", 2*time.Hour)}, 0},
		"another one goes on": {[]api.BackupJob{job("ended", 0), job("b", 0)}, 1},
	} {
		if got := replacedJobs(c.jobs, ended, now); len(got) != c.want || c.want == 1 && got[0].Name != "ended" {
			t.Errorf("%s: %v are forgotten, want %d", name, got, c.want)
		}
	}
}

func TestScheduleFailures(t *testing.T) {
	r := newScheduleRig(t)
	r.pass(2 * time.Hour)
	first := r.now
	r.writeErr = syscall.EROFS
	r.pass(3 * time.Hour)
	var m dto.Metric
	if r.must(r.s.failures.Write(&m)); m.GetCounter().GetValue() != 36 {
		t.Errorf("%v failures, want one every five minutes", m.GetCounter())
	}
	r.restart()
	r.pass(time.Minute)
	r.want("000000Z 010000Z")
	r.wantError("ReadWritePaths")
	if !r.stored.FailingSince.Equal(first) || !r.now.After(r.stored.StaleAt()) {
		t.Errorf("the restart reset the job: %+v", r.stored)
	}
	r.writeErr = nil
	r.pass(retryDelay)
	r.want("010000Z 050500Z")
	r.wantError("")
}

func TestScheduleWithoutQuorum(t *testing.T) {
	r := newScheduleRig(t)
	lost := errors.New("no leader")
	r.quorumErr = lost
	r.pass(time.Minute)
	r.quorumErr = nil
	r.pass(time.Hour)
	r.want("000100Z")
	r.quorumErr = lost
	r.pass(time.Minute)
	r.quorumErr = nil
	r.pass(time.Second)
	r.wantError("no leader")
}

func TestScheduleClockJumps(t *testing.T) {
	r := newScheduleRig(t)
	r.pass(time.Minute)
	r.now = r.now.Add(20 * time.Hour)
	r.pass(time.Second)
	r.want("000000Z 200100Z")
	r.now = r.now.Add(-20 * time.Hour)
	r.pass(time.Minute)
	r.want("000000Z 000101Z 200100Z")
	r.restart()
	r.pass(2 * time.Hour)
	r.want("010101Z 020101Z 200100Z")
}

func TestScheduleFollowsTheCA(t *testing.T) {
	r := newScheduleRig(t)
	r.pass(time.Minute)
	r.keys = caKeyStatus{pins: "one", held: true}
	r.pass(time.Minute)
	r.want("000000Z 000100Z")
	r.keys.pins = "one two"
	r.pass(time.Minute)
	r.want("000100Z 000200Z")
}

func TestScheduleWaitsForTheKey(t *testing.T) {
	r := newScheduleRig(t)
	r.keys, r.keyErr = caKeyStatus{pins: "one"}, errors.New("no vote")
	r.pass(caKeyTimeout)
	r.want("")
	r.pass(time.Minute)
	r.want("000030Z.no-ca-key")
	r.keys.held, r.keyErr = true, nil
	r.pass(time.Second)
	r.want("000030Z.no-ca-key 000130Z")
	if r.stored.NoCAKey != "" {
		t.Errorf("still incomplete: %+v", r.stored)
	}
}

func TestScheduleKeepsCompleteBackups(t *testing.T) {
	r := newScheduleRig(t)
	r.keys = caKeyStatus{pins: "one", held: true}
	r.pass(time.Hour)
	r.keyErr, r.unseals = errors.New("wrong passphrase"), 0
	r.pass(4 * time.Hour)
	r.want("000000Z 030000Z.no-ca-key 040000Z.no-ca-key")
	if r.stored.NoCAKey != "wrong passphrase" || r.unseals != 48 {
		t.Errorf("after %d attempts to unseal: %+v", r.unseals, r.stored)
	}
}

func TestScheduleCannotRotate(t *testing.T) {
	r := newScheduleRig(t)
	r.must(os.MkdirAll(filepath.Join(r.dir, "id-a-19990101T000000Z.mqb", "undeletable"), 0o700))
	r.pass(2 * time.Hour)
	r.want("id-a-19990101T000000Z 000000Z 010000Z")
	r.wantError("remove old backups")
}

func TestScheduleUnmountedTarget(t *testing.T) {
	r := newScheduleRig(t)
	r.pass(time.Minute)
	r.stored.Mount = r.dir
	r.must(os.Rename(r.dir, r.dir+".share"))
	r.must(os.Mkdir(r.dir, 0o700))
	r.restart()
	r.pass(time.Minute)
	r.want("")
	r.wantError("no longer mounted")
	r.must(os.CopyFS(r.dir, os.DirFS(r.dir+".share")))
	r.pass(retryDelay)
	r.want("000000Z 000600Z")
	r.wantError("")
}
