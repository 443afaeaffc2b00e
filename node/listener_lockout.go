package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/api"
)

// A reload cannot tell whom a listener would lock out if its TLS files cannot be loaded. The check is therefore repeated
// before a retry uses the corrected files. The caller of each method here holds s.mu.

// markUnchecked marks the listeners whose TLS files a reload could not load. reported is what its check has found.
func (s *listenerSet) markUnchecked(reported []api.Lockout) {
	s.accepted = reported
	for _, p := range s.all {
		if p.problem != nil {
			_, err := s.n.tls.openForClients(&p.wanted)
			p.unchecked = err != nil
		}
	}
}

// checkLateFiles clears p.unchecked if the listener's files can be loaded, and lock out no devices for a reason that the
// reload has not reported. Otherwise it records the failure. Like a reload, it goes ahead if the check itself fails.
func (s *listenerSet) checkLateFiles(ctx context.Context, p *clientListener) {
	if _, err := s.n.tls.openForClients(&p.wanted); err != nil {
		s.recordFailure(p, err)
		return
	}
	next := *s.n.Config()
	next.Listeners = nil
	for _, other := range s.all {
		if other != p && other.unchecked && other.open != nil { // Its files are judged in its own turn.
			next.Listeners = append(next.Listeners, other.active)
		} else {
			next.Listeners = append(next.Listeners, other.wanted)
		}
	}
	for _, l := range s.n.checkLockouts(ctx, &next).Lockouts {
		if !slices.ContainsFunc(s.accepted, func(a api.Lockout) bool { return a.Reason == l.Reason }) {
			s.recordFailure(p, fmt.Errorf("listener %s: its new files are not used yet, because %s; "+
				"correct them now, because the next config apply, reload or restart uses them anyway", p.wanted.Name, l))
			return
		}
	}
	p.unchecked = false
}
