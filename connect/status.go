package connect

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/mqcluster/mqcluster/admin/connector"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/connect/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/session"
)

// status is how a connector fares on this node. It is asked for, and never in the log.
type status struct {
	log *slog.Logger

	mu      sync.Mutex
	run     connector.Run
	partial string // why a part of the connection does not work
	refused int64
	sampled time.Time
	before  int64     // messages until then
	logged  time.Time // when the log was last told of a failure
	told    bool      // and it has not been told of its end
}

func (s *status) with(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *status) claimed(node string) {
	s.with(func() {
		if s.run.Node == "" {
			s.run = connector.Run{Node: node, State: connector.Starting, Since: time.Now()}
			s.log.Info("this node runs a connector")
		}
	})
}

// opened notes a connection. A connector that has failed counts as running again when it has
// delivered something, or is idle.
func (s *status) opened(problem error, idle bool) {
	s.with(func() {
		if s.partial, s.run.NextTry = "", (time.Time{}); problem != nil {
			s.partial = oneLine(problem.Error())
		}
		if idle || s.run.State != connector.Waiting {
			s.works()
		}
	})
}

// works is called with mu held.
func (s *status) works() {
	if s.told {
		s.told = false
		s.log.Info("a connector delivers again")
	}
	if s.run.Problem = s.partial; s.run.State != connector.Running {
		s.run.State, s.run.Since = connector.Running, time.Now()
	}
}

func (s *status) failed(err error, next time.Time) {
	s.with(func() {
		if s.run.Problem, s.run.NextTry = oneLine(err.Error()), next; s.run.State != connector.Waiting {
			s.run.State, s.run.Since = connector.Waiting, time.Now()
		}
		if !s.told && time.Since(s.logged) > time.Minute {
			s.told, s.logged = true, time.Now()
			s.log.Warn("a connector cannot deliver; its messages wait, and it is tried again", "err", s.run.Problem)
		}
	})
}

func (s *status) written(all, unqueued int) {
	s.with(func() {
		s.run.Out += int64(all)
		s.run.Unqueued += int64(unqueued)
		s.works()
	})
}

func (s *status) carried(w spec.Way) {
	if w == spec.Out {
		s.written(1, 0)
		return
	}
	s.with(func() { s.run.In++ })
}

func (s *status) setAside() { s.with(func() { s.refused++; s.works() }) }

// done counts the messages that need nothing more.
func (s *status) done() (n int64) {
	s.with(func() { n = s.run.Out + s.run.In + s.refused })
	return n
}

// sample works out the rate, every few seconds.
func (s *status) sample(now time.Time) {
	s.with(func() {
		if took, n := now.Sub(s.sampled), s.run.Out+s.run.In; took >= 2*time.Second {
			s.run.Rate, s.sampled, s.before = float64(n-s.before)/took.Seconds(), now, n
		}
	})
}

// oneLine makes what another server said fit for a table and for a string of MQTT.
func oneLine(text string) string {
	words := strings.FieldsFunc(strings.ToValidUTF8(text, "?"), func(r rune) bool { return !unicode.IsGraphic(r) || unicode.IsSpace(r) })
	return auth.Shorten(strings.Join(words, " "), 400)
}

// Runs returns the connectors that this node runs, by name.
func (m *Manager) Runs() map[string]connector.Run {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[string]connector.Run{}
	for name, r := range m.runners {
		r.status.with(func() {
			if r.status.run.Node != "" && r.version == r.record().GetVersion() {
				all[name] = r.status.run
			}
		})
	}
	return all
}

// States returns all connectors, given the Runs of the nodes. It reads the store.
func (m *Manager) States(runs map[string]connector.Run) ([]connector.State, error) {
	all, states := m.Store.Connectors(), []connector.State{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		queues, err := m.Store.Backlogs([]string{fsm.ConnectorClient(name), fsm.RefusedClient(name)})
		if err != nil {
			return nil, err
		}
		waits, s := queues[0], m.specOf(all[name])
		moments, err := m.Store.Moments([]session.Pos{waits.Oldest})
		if err != nil {
			return nil, err
		}
		state := connector.State{
			Name: name, Topics: s.Topics(), QoS0: s.QoS0, Run: cmp.Or(runs[name], connector.Run{State: connector.Starting}),
			Backlog: int64(waits.Messages), BacklogBytes: int64(waits.Bytes), Oldest: m.Store.Wall(moments[waits.Oldest]), Refused: int64(queues[1].Messages),
		}
		state.Kind, state.Target = s.Target()
		states = append(states, state)
	}
	return states, nil
}
