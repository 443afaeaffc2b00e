package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/metricset"
	"github.com/mqcluster/mqcluster/internal/textfile"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

// applyFileKey is also the owner of what the file creates, unless it names one, and the actor in the audit log.
const applyFileKey = "apply.file"

// fileWatch is the leader's state for polling apply.file. Only failureText may be called concurrently.
type fileWatch struct {
	term        uint64 // the Raft term in which this node last tried the file as the leader
	appliedTerm uint64 // the term in which it last applied the file
	files       fileStates
	failures    int
	retryAt     time.Time
	waiting     bool // for a file that is written in place
	failure     atomic.Pointer[string]
}

// failureText returns the text of the apply_failed alarm, or "".
func (w *fileWatch) failureText() string { return *cmp.Or(w.failure.Load(), new("")) }

func (w *fileWatch) newFailureGauge() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "mqcluster_apply_file_failed", Help: "1 if this node is the leader and cannot apply its apply.file, otherwise 0.",
	}, func() float64 { return metricset.Bool(w.failureText() != "") })
}

// FileStatus returns why apply.file cannot be applied, or "", and the version of this node's copy.
func (s *Service) FileStatus() (failure, version string) {
	return s.watched.failureText(), s.ownCopy.version()
}

// fileStates maps paths to their os.Stat results from before they were read; nil for a missing file. Stat
// follows links, so it detects the kubelet's swap of a directory, which inotify on the file misses.
type fileStates map[string]os.FileInfo

func (s fileStates) record(path string) { s[path], _ = os.Stat(path) }

func (s fileStates) anyChanged() bool {
	for path, was := range s {
		is, err := os.Stat(path)
		if (err != nil) != (was == nil) {
			return true
		}
		if was != nil && (!os.SameFile(was, is) || !was.ModTime().Equal(is.ModTime()) || was.Size() != is.Size() || was.Mode() != is.Mode()) {
			return true
		}
	}
	return false
}

// errSuperseded means that the file or the leader changed while the file was being applied.
var errSuperseded = errors.New("superseded")

const (
	// settleDelay is how long files must stay unchanged after they were read, as a write may be in progress.
	settleDelay = 500 * time.Millisecond
	// maxQuietFailures are tolerated without an alarm where the file is not at fault, as while a cluster forms.
	maxQuietFailures = 3
)

// WatchApplyFile is a periodic task. The leader applies apply.file after a change, an election or a failure.
func (s *Service) WatchApplyFile(ctx context.Context) {
	w, path := &s.watched, s.Config().Apply.File
	if path == "" {
		return
	}
	waited, complete := w.waiting, s.ownCopy.pollComplete(path, time.Now())
	if !s.Cluster.IsLeader() {
		w.term, w.waiting = 0, false
		w.failure.Store(nil)
		return
	}
	if w.waiting = !complete; w.waiting {
		if !waited {
			s.Logger.Info("apply.file was written in place, and is applied once it stays unchanged; replace it by renaming to avoid the wait", "file", path, "wait", inPlaceDelay)
		}
		return
	}
	term := s.Term()
	if term != w.term || w.files.anyChanged() {
		w.failures = 0
	} else if w.failures == 0 || time.Now().Before(w.retryAt) {
		return
	}
	w.term, w.files = term, fileStates{}
	asked := &api.Asked{Actor: applyFileKey, Operation: "apply"}
	ctx = api.WithAsked(ctx, asked)
	// A write may begin between the poll of the copy and the reading of the file.
	result, err := s.applyFile(ctx, path, w.files, func() bool { return s.Cluster.IsLeader() && !s.ownCopy.files.anyChanged() })
	switch {
	case ctx.Err() != nil || errors.Is(err, errSuperseded) || w.files.anyChanged() && err != nil:
		w.term = 0 // Try again at the next poll.
	case err != nil:
		s.recordFileFailure(ctx, asked, err)
	default:
		w.failures, w.appliedTerm = 0, term
		w.failure.Store(nil)
		s.Logger.Info("applied apply.file", "file", path, "owner", result.Owner, "changes", result.Summary())
		for _, warning := range result.Warnings {
			s.Logger.Warn("apply.file has a warning", "file", path, "warning", warning)
		}
		if result.Index != 0 {
			s.Changes.Audited(ctx, asked, nil)
		}
	}
}

// recordFileFailure schedules a retry, and raises the alarm if the file is invalid or keeps failing.
func (s *Service) recordFileFailure(ctx context.Context, asked *api.Asked, err error) {
	w := &s.watched
	w.retryAt = time.Now().Add(backoff.Policy{First: time.Second, Max: 30 * time.Second}.Delay(min(w.failures, 10)))
	w.failures++
	text := auth.Shorten(err.Error(), 1000)
	if fault.KindOf(err) != fault.Invalid && w.failures <= maxQuietFailures || text == w.failureText() {
		return
	}
	w.failure.Store(&text)
	s.Logger.Error("failed to apply apply.file", "err", err)
	s.Changes.Audited(ctx, asked, errors.New("apply.file could not be applied: see the alarm apply_failed"))
}

// applyFile applies a local manifest with pruning, and records in files each file that it reads.
func (s *Service) applyFile(ctx context.Context, path string, files fileStates, stillDue func() bool) (result *api.ApplyResult, err error) {
	files.record(path)
	text, err := textfile.Read(path, manifest.MaxFile)
	if err != nil {
		return nil, fault.As(fault.Invalid, err)
	}
	local := &manifest.LocalResolver{Dir: filepath.Dir(path), Getenv: os.LookupEnv, BeforeRead: files.record}
	job := applyJob{text: text, resolve: local.Resolve, owner: applyFileKey, prune: true, beforeCommit: func() error {
		backoff.Sleep(ctx, s.settleDelay)
		if !stillDue() || files.anyChanged() {
			return errSuperseded
		}
		return ctx.Err()
	}}
	job.checkOrder = func(p *applyPlan) error {
		return p.checkFileOrder(ctx, fingerprint(text, local.Secrets), s.watched.appliedTerm == s.Term())
	}
	var errs []string
	err = s.runJob(ctx, job, func(e api.ApplyEvent) error {
		for _, one := range e.Errors {
			errs = append(errs, one.In(path))
		}
		if e.Result != nil {
			result = e.Result
		}
		return nil
	})
	if len(errs) > 0 {
		err = &fault.Error{Kind: fault.Invalid, Msg: strings.Join(errs, "; ")}
	} else if err != nil && !errors.Is(err, errSuperseded) {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return result, err
}
