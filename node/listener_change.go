package node

import (
	"context"
	"net"
	"reflect"
	"slices"
	"sync"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
)

// listenerChange pairs an existing listener with its new configuration.
type listenerChange struct {
	current *clientListener  // nil if the listener is added
	next    *config.Listener // nil if the listener is removed
}

// keepsSocket reports whether the listener keeps its address, and therefore its clients.
func (c *listenerChange) keepsSocket() bool {
	return c.current != nil && c.next != nil && isSameSocket(&c.current.wanted, c.next)
}

// isSameSocket reports whether two listeners have the same address. With port 0, which lets the system
// choose, their names must match too.
func isSameSocket(a, b *config.Listener) bool {
	return a.Address == b.Address && (portOf(a.Address) != "0" || a.Name == b.Name)
}

func portOf(address string) string {
	_, number, _ := net.SplitHostPort(address)
	return number
}

// plan pairs the existing listeners with the configurations in next, by address or else by name. It returns
// the pairs in the order of next, followed by the listeners to remove. A witness has no listeners.
func (s *listenerSet) plan(next []config.Listener) (all []listenerChange) {
	if s.witness {
		return nil
	}
	left := slices.Concat(s.obsolete, s.all)
	take := func(is func(p *clientListener) bool) *clientListener {
		i := slices.IndexFunc(left, is)
		if i < 0 {
			return nil
		}
		p := left[i]
		left = slices.Delete(left, i, i+1)
		return p
	}
	for i := range next {
		l := &next[i]
		all = append(all, listenerChange{take(func(p *clientListener) bool { return isSameSocket(&p.wanted, l) }), l})
	}
	for i := range all {
		if l := all[i].next; all[i].current == nil { // the same name at another address: the listener moves
			all[i].current = take(func(p *clientListener) bool { return p.wanted.Name == l.Name })
		}
	}
	for _, p := range left {
		all = append(all, listenerChange{current: p})
	}
	return all
}

// describe returns the API's description of a listener change, or nil if nothing changes.
func (s *listenerSet) describe(c *listenerChange) *api.ConfigChange {
	out := api.ConfigChange{Key: config.ListenersKey}
	if c.next != nil {
		out.Listener, out.New = c.next.Name, config.FormatListener(*c.next)
	}
	if c.current != nil {
		out.Old = config.FormatListener(c.current.wanted)
		if c.next == nil {
			out.Listener = c.current.wanted.Name
		}
		if c.current.open != nil && !c.keepsSocket() {
			out.Clients = s.n.broker.ListenerClientCount(c.current.open.Addr().String())
		}
	}
	switch {
	case c.current == nil:
		out.Effect = "it opens"
	case c.next == nil:
		out.Effect = "it closes"
	case !c.keepsSocket():
		out.Effect = "it moves"
	case reflect.DeepEqual(c.current.wanted, *c.next) && c.current.problem == nil:
		return nil
	default:
		out.Effect = "for new connections"
	}
	return &out
}

// preview returns the changes that applyPlan would make. The caller holds s.mu.
func (s *listenerSet) preview(ctx context.Context, next []config.Listener) (changes []api.ConfigChange) {
	for _, c := range s.plan(next) {
		change := s.describe(&c)
		if change == nil {
			continue
		}
		if c.next != nil {
			change.Problem = errorText(s.checkCanOpen(ctx, c.next))
		}
		changes = append(changes, *change)
	}
	return changes
}

// applyPlan opens, reconfigures and closes listeners according to plan, drains the closed ones and returns
// the changes. If force is set, it also reconfigures unchanged listeners. The caller holds s.mu.
func (s *listenerSet) applyPlan(ctx context.Context, plan []listenerChange, force bool) (changes []api.ConfigChange) {
	reports := make([]*api.ConfigChange, len(plan))
	s.all, s.obsolete = nil, nil
	for i, c := range plan {
		reports[i] = s.describe(&c)
		p := c.current
		if !c.keepsSocket() {
			if p != nil && p.open != nil {
				s.obsolete = append(s.obsolete, p)
			}
			p = &clientListener{}
		}
		if c.next != nil {
			p.wanted, p.unchecked = *c.next, false
			s.all = append(s.all, p)
		}
	}
	closed := s.replaceObsolete(ctx)
	for i, p := range s.all { // They are in the order of the plan.
		isNewAndOpen := p.open != nil && p != plan[i].current
		if !isNewAndOpen && (reports[i] != nil || force) {
			s.reconcile(ctx, p)
		}
		if reports[i] != nil {
			reports[i].Problem = errorText(p.problem)
		}
	}
	for i, report := range reports {
		if slices.Contains(s.obsolete, plan[i].current) {
			report.Clients = 0
			report.Effect += " once all new listeners are open, and serves at " + plan[i].current.active.Address + " until then"
		}
		if report != nil {
			changes = append(changes, *report)
		}
	}
	s.updateStatus()
	s.drain(ctx, closed)
	return changes
}

// drain disconnects the clients of closed listeners, and blocks for at most drain.timeout.
func (s *listenerSet) drain(ctx context.Context, closed []*clientListener) {
	// Continue if the caller cancels the request, but not if the node stops.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.n.Config().Drain.Timeout)
	defer cancel()
	defer context.AfterFunc(s.n.ctx, cancel)()
	var all sync.WaitGroup
	defer all.Wait()
	for _, p := range closed {
		if p.open == nil {
			continue
		}
		all.Go(func() {
			_ = s.n.broker.DrainListener(ctx, p.open.Addr().String()) // the next call resets the remaining connections
			if err := p.open.Drain(ctx); err != nil {
				s.n.log.Warn("some clients of a listener were not disconnected cleanly", "err", err)
			}
		})
	}
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
