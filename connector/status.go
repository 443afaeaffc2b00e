package connector

import (
	"cmp"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/redact"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// runStatus is the live status of a connector on this node. It is polled, and never stored in the Raft log.
type runStatus struct {
	log *slog.Logger

	mu             sync.Mutex
	run            connector.Run
	partialProblem error // why a part of the connection does not work
	rejected       int64
	sampledAt      time.Time
	sampledCount   int64     // messages transferred until sampledAt
	warnedAt       time.Time // when a failure was last written to the server log
	warned         bool      // The recovery from that failure has not been logged yet.
}

func (s *runStatus) withLock(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *runStatus) setClaimed(node string) {
	s.withLock(func() {
		if s.run.Node == "" {
			s.run = connector.Run{Node: node, State: connector.Starting, Since: time.Now()}
			s.log.Info("started a connector on this node")
		}
	})
}

// setConnected records a connection to the target; idle means that the queue is empty. A connector that has
// failed counts as running again only when it is idle or delivers, since every message may still fail.
func (s *runStatus) setConnected(problem error, idle bool) {
	s.withLock(func() {
		s.partialProblem, s.run.NextTry = problem, time.Time{}
		s.run.Rejecting, s.run.Checking = s.run.Rejecting && !idle, s.run.Checking && !idle
		if idle || s.run.State != connector.Waiting {
			s.setRunningLocked()
		}
	})
}

func (s *runStatus) setRunningLocked() {
	if s.run.Rejecting || s.run.Checking {
		return // Probes and unqueued or filtered messages do not show that the target has recovered.
	}
	if s.warned {
		s.warned = false
		s.log.Info("a connector has resumed delivery")
	}
	if s.run.Problem, s.run.ProblemCode = describe(s.partialProblem); s.run.State != connector.Running {
		s.run.State, s.run.Since = connector.Running, time.Now()
	}
}

func (s *runStatus) setFailed(err error, next time.Time) {
	s.withLock(func() {
		_, ambiguous := errors.AsType[*sink.AmbiguousError](err)
		s.run.Rejecting, s.run.Checking, s.run.AcceptedAhead = false, s.run.Checking && ambiguous, 0
		s.setWaitingLocked(err, next)
	})
}

// setRejecting records that the target rejects every message or, if reason is nil, that it no longer does.
func (s *runStatus) setRejecting(reason error, next time.Time) {
	s.withLock(func() {
		if s.run.Rejecting, s.run.NextTry = reason != nil, next; s.run.Rejecting {
			s.setWaitingLocked(fault.TargetRejectsAll.New(reason), next)
		}
		s.setRunningLocked()
	})
}

// setChecking implements sink.Feed.OnChecking.
func (s *runStatus) setChecking(failure error, ahead int, next time.Time) {
	s.withLock(func() {
		if s.run.AcceptedAhead = ahead; failure != nil {
			s.run.Checking = true
			s.setWaitingLocked(failure, next)
		} else if s.run.Checking {
			s.run.Checking, s.run.NextTry = false, next
			s.setRunningLocked()
		}
	})
}

func (s *runStatus) setWaitingLocked(problem error, next time.Time) {
	s.run.Problem, s.run.ProblemCode = describe(problem)
	if s.run.NextTry = next; s.run.State != connector.Waiting {
		s.run.State, s.run.Since = connector.Waiting, time.Now()
	}
	if !s.warned && time.Since(s.warnedAt) > time.Minute {
		s.warned, s.warnedAt = true, time.Now()
		s.log.Warn("a connector cannot deliver; its messages remain queued and delivery will be retried", "err", s.run.Problem)
	}
}

func (s *runStatus) countWritten(all, unqueued int) {
	s.withLock(func() {
		s.run.Out += int64(all)
		s.run.Unqueued += int64(unqueued)
		s.setRunningLocked()
	})
}

func (s *runStatus) countForwarded(w spec.Direction) {
	if w == spec.Out {
		s.countWritten(1, 0)
		return
	}
	s.withLock(func() { s.run.In++ })
}

func (s *runStatus) countFiltered() { s.withLock(func() { s.run.NotForwarded++ }) }

// recordSessionLost records that a bridge's remote broker no longer had the bridge's session.
func (s *runStatus) recordSessionLost() {
	s.withLock(func() {
		if time.Since(s.run.SessionLost) > time.Minute {
			s.log.Warn("the remote broker lost the bridge's session and its queued messages; resending retained messages")
		}
		s.run.SessionLost = time.Now()
	})
}

func (s *runStatus) countRejected(n int) {
	s.withLock(func() { s.rejected += int64(n); s.setRunningLocked() })
}

// completedCount returns how many messages have been delivered in either direction, or rejected.
func (s *runStatus) completedCount() (n int64) {
	s.withLock(func() { n = s.run.Out + s.run.In + s.rejected })
	return n
}

// updateRate recomputes the messages per second, at most every two seconds.
func (s *runStatus) updateRate(now time.Time) {
	s.withLock(func() {
		if took, n := now.Sub(s.sampledAt), s.run.Out+s.run.In; s.sampledAt.IsZero() {
			s.sampledAt, s.sampledCount = now, n
		} else if took >= 2*time.Second {
			s.run.Rate, s.sampledAt, s.sampledCount = float64(n-s.sampledCount)/took.Seconds(), now, n
		}
	})
}

// oneLine turns text from another server into a short line without secrets that is valid in a table and in an MQTT string.
func oneLine(text string) string {
	words := strings.FieldsFunc(strings.ToValidUTF8(redact.Text(text), "?"), func(r rune) bool { return !unicode.IsGraphic(r) || unicode.IsSpace(r) })
	return auth.Shorten(strings.Join(words, " "), 400)
}

// describe returns the text of err as one line, and its code with each argument as one line. Both are empty for nil.
func describe(err error) (text string, coded fault.Coded) {
	if err == nil {
		return "", coded
	}
	coded = fault.CodedOf(err)
	for name, value := range coded.Args {
		coded.Args[name] = oneLine(value)
	}
	return oneLine(err.Error()), coded
}

func causeOf(problem string, coded fault.Coded) connector.Cause {
	english, chinese := fault.NetworkCause(problem, coded)
	return connector.Cause{English: english, Chinese: chinese}
}

// LocalRuns returns the live status of the connectors that this node runs, by name.
func (m *Manager) LocalRuns() map[string]connector.Run {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[string]connector.Run{}
	for name, r := range m.runners {
		r.status.withLock(func() {
			if r.status.run.Node != "" && r.version == r.storedConnector().GetVersion() {
				r.status.run.Throttled = r.pacer.IsDelaying()
				all[name] = r.status.run
			}
		})
	}
	return all
}

// States returns the state of all connectors, combining the nodes' Runs with queue figures from the store.
func (m *Manager) States(runs map[string]connector.Run) ([]connector.State, error) {
	all, states := m.Store.Connectors(), []connector.State{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		state, err := m.connectorState(all[name], runs[name])
		if err != nil {
			return nil, err
		}
		states = append(states, state)
	}
	return states, nil
}

// lowerLimit returns the lower of a connector's own limit and the cluster's, or 0 if there is neither.
func lowerLimit(own, total uint64) int64 {
	if limit := min(cmp.Or(own, total), total); limit != fsm.NoLimit {
		return int64(limit)
	}
	return 0
}

func (m *Manager) connectorState(rec *logpb.Connector, run connector.Run) (connector.State, error) {
	name, s, limits := rec.Put.Name, m.specOf(rec), m.Store.Limits()
	if run.State = cmp.Or(run.State, connector.Starting); rec.Paused {
		run = connector.Run{State: connector.Paused}
	}
	state := connector.State{
		Name: name, Topics: s.Topics(), QoS0: s.QoS0, Run: run, RateLimit: string(s.Rate()),
		MaxMessages: lowerLimit(rec.Put.MaxMessages, limits.TotalMessages), MaxBytes: lowerLimit(rec.Put.MaxBytes, limits.TotalBytes),
	}
	state.Kind, state.Target = s.DescribeTarget()
	state.TargetServer, state.TargetTable, state.TargetTopic = s.TargetParts()
	state.Cause = causeOf(run.Problem, run.ProblemCode)
	state.Backfill = backfillState(rec.Backfill)
	a, err := m.Store.Account(name)
	if err != nil {
		return state, err
	}
	if state.Backlog, state.Refused = int64(a.Waiting), int64(a.Rejected); a.Since != 0 {
		state.Counts = &connector.Counts{
			Since: m.Store.Wall(a.Since), Delivered: int64(a.Delivered), Waiting: state.Backlog, Rejected: state.Refused,
			Expired: int64(a.Expired), Dropped: int64(a.Dropped), Filtered: int64(a.Filtered), LastDrop: m.Store.Wall(a.DroppedAt),
		}
	}
	waits, err := m.Store.Backlogs([]string{fsm.ConnectorClient(name)})
	if err != nil {
		return state, err
	}
	moments, err := m.Store.Moments([]session.Pos{waits[0].Oldest})
	state.BacklogBytes, state.Oldest = int64(waits[0].Bytes), m.Store.Wall(moments[waits[0].Oldest])
	return state, err
}
