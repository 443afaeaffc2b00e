package history

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/internal/dutycycle"
	"github.com/mqcluster/mqcluster/internal/fault"
)

const (
	// verifyBatchDuration is how long a node checks files before it responds with its progress. That keeps each
	// RPC short, and the node keeps no state between them.
	verifyBatchDuration = 2 * time.Second
	// verifyRepairTimeout is how long a node waits for repairs before it reports segments as missing.
	verifyRepairTimeout = 10 * time.Second
)

// verifyProgress is the result of checking some files, in the order of their names.
type verifyProgress struct {
	api.VerifiedSegments
	// Next is the last name that was checked; "" at the end.
	Next string `json:"next"`
}

// Verify has every node read all its files and compare them with the catalogue.
func (s *Service) Verify(ctx context.Context) (api.HistoryVerification, error) {
	members := s.cluster.Members()
	v := api.HistoryVerification{Nodes: make([]api.VerifiedSegments, len(members))}
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() { v.Nodes[i] = s.verifyNode(ctx, m.Node) })
	}
	wg.Wait()
	return v, ctx.Err()
}

func (s *Service) verifyNode(ctx context.Context, node string) api.VerifiedSegments {
	total := api.VerifiedSegments{Node: node, Damaged: []string{}}
	start := time.Now()
	for after := ""; ; {
		part, err := s.verifyRPC.CallMember(ctx, node, after)
		if err != nil {
			total.Error = err.Error()
		}
		total.Segments, total.Records, total.Bytes = total.Segments+part.Segments, total.Records+part.Records, total.Bytes+part.Bytes
		total.Damaged, total.Missing, total.NoSpace = append(total.Damaged, part.Damaged...), part.Missing, part.NoSpace
		if after = part.Next; after == "" {
			total.Seconds = time.Since(start).Seconds()
			return total
		}
	}
}

// serveVerifyBatch is the RPC handler that checks the next files whose names sort after the given one. The
// last batch also counts the absent files.
func (s *Service) serveVerifyBatch(ctx context.Context, after string) (p verifyProgress, err error) {
	if !s.isCaughtUp() {
		return p, fault.Errorf(fault.Unavailable, "node %s has not caught up with the cluster yet: try again", s.cluster.Node())
	}
	if err := s.rescanDir(); err != nil {
		return p, err
	}
	sealed := sealedSegments(s.store.Catalogue())
	slices.SortFunc(sealed, func(a, b sealedSegment) int { return strings.Compare(a.name, b.name) })
	start := time.Now()
	for _, seg := range sealed {
		if seg.name <= after {
			continue
		}
		result, err := s.checkFile(ctx, seg)
		switch {
		case err != nil:
			return p, err
		case result.damaged:
			p.Damaged = append(p.Damaged, seg.name)
		case result.file != nil:
			p.Segments, p.Records, p.Bytes = p.Segments+1, p.Records+seg.Count, p.Bytes+result.file.size
		}
		if time.Since(start) >= verifyBatchDuration {
			p.Next = seg.name
			return p, nil
		}
	}
	p.Missing, p.NoSpace = s.awaitRepairs(ctx, sealed)
	return p, nil
}

// awaitRepairs waits briefly for absent segments to be fetched, since lacking one that was just sealed is no
// fault. It counts those that remain absent: still to be fetched, or left out for lack of space.
func (s *Service) awaitRepairs(ctx context.Context, segments []sealedSegment) (missing, noSpace int) {
	ctx, cancel := context.WithTimeout(ctx, verifyRepairTimeout)
	defer cancel()
	start := time.Now()
	_ = cluster.Await(ctx, 4*busyInterval, func() bool { // a timeout leaves missing above 0
		c := s.store.Catalogue()
		s.mu.Lock()
		defer s.mu.Unlock()
		segments = slices.DeleteFunc(segments, func(seg sealedSegment) bool { return s.intactLocked(seg.name) != nil || !seg.isListedIn(c) })
		// Only an inventory that began later knows about all of them.
		noSpace = 0
		if s.inventoryStart.After(start) {
			planned := make(map[string]bool, len(s.toFetch))
			for _, seg := range s.toFetch {
				planned[seg.name] = true
			}
			for _, seg := range segments {
				if !planned[seg.name] {
					noSpace++
				}
			}
		}
		missing = len(segments) - noSpace
		return missing == 0
	})
	return missing, noSpace
}

const (
	// scrubPeriod is how often each file is read, so that damage is found while other copies exist.
	scrubPeriod       = 7 * 24 * time.Hour
	scrubPollInterval = time.Minute
)

// scrubber is the background job that verifies each file once per scrubPeriod, at a time derived from the
// names of the file and the node. That spreads the work, and a restart neither repeats it nor starts it over.
type scrubber struct {
	*Service
	lastRun time.Time // files that were due up to this time have been checked
}

func (s *scrubber) scrubDueFiles(ctx context.Context) bool {
	s.mu.Lock()
	var suspects map[string]bool
	if len(s.suspects) > 0 {
		suspects, s.suspects = s.suspects, map[string]bool{}
	}
	s.mu.Unlock()
	now := time.Now()
	if !s.isCaughtUp() || suspects == nil && now.Sub(s.lastRun) < scrubPollInterval {
		return false
	}
	for _, seg := range sealedSegments(s.store.Catalogue()) {
		if !suspects[seg.name] && !isScrubDue(s.cluster.Node()+"/"+seg.name, s.lastRun, now) {
			continue
		}
		if _, err := s.checkFile(ctx, seg); err != nil && ctx.Err() == nil {
			s.log.Warn("failed to check a history segment", "file", seg.name, "err", err)
		}
	}
	s.lastRun = now
	return false
}

// isScrubDue reports whether the periodic scrub time that key hashes to lies after from, and not after to.
func isScrubDue(key string, from, to time.Time) bool {
	period := int64(scrubPeriod / time.Second)
	shift := int64(xxhash.Sum64String(key) % uint64(period))
	return (from.Unix()+shift)/period < (to.Unix()+shift)/period
}

// serveRecheck is the RPC handler that queues a file for scrubbing, after a peer received it damaged.
func (s *Service) serveRecheck(_ context.Context, name string) (cluster.None, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.intactLocked(name) != nil {
		s.suspects[name] = true
	}
	return cluster.None{}, nil
}

// checkResult is the result of verifying a segment file. The zero value means that the node lacks the file.
type checkResult struct {
	file    *localFile // nil unless it is intact
	damaged bool
}

// checkFile verifies the local file of a segment, if there is one, using at most half of a core. It marks a
// damaged file to be fetched again.
func (s *Service) checkFile(ctx context.Context, seg sealedSegment) (checkResult, error) {
	s.mu.Lock()
	f := s.files[seg.name]
	known := f != nil && f.damaged
	s.mu.Unlock()
	if f == nil || known {
		return checkResult{damaged: known}, nil
	}
	if err := ctx.Err(); err != nil {
		return checkResult{}, err
	}
	var stopped error
	pace := dutycycle.New(ctx, func() {})
	err := s.dir.verify(seg.name, seg.Segment, func() error {
		stopped = pace.Step()
		return stopped
	})
	switch {
	case err == nil:
		s.metrics.checked.Inc()
		return checkResult{file: f}, nil
	case stopped != nil || !s.recordIfUnusable(seg.name, f, err):
		return checkResult{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return checkResult{damaged: f.damaged}, nil
}
