package fsm

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// IsInternal reports whether the session belongs to a connector, an import or a share group, and not to a client.
func (b SessionBrief) IsInternal() bool {
	return b.User == ConnectorUser || strings.HasPrefix(b.Client, "\x00") ||
		b.Address == "" && strings.HasPrefix(b.Client, ImportClientPrefix)
}

func (s *sess) isInternal() bool {
	return SessionBrief{Client: s.client, User: s.rec.User, Address: s.rec.Address}.IsInternal()
}

// IsAwayFor reports whether the client has been offline for at least ms at the cluster time now.
func (b SessionBrief) IsAwayFor(ms, now int64) bool {
	return b.Node == "" && (ms == 0 || b.Since != 0 && now-b.Since >= ms)
}

// IsSelectedBy reports whether the session meets the conditions of c at the cluster time now.
func (b SessionBrief) IsSelectedBy(c *logpb.SessionsEnd, now int64) bool {
	return !b.IsInternal() && (c.User == "" || b.User == c.User) && b.IsAwayFor(c.AwayMs, now)
}

// applySessionsEnd ends those of the named sessions that still meet the conditions of c.
func applySessionsEnd(a *applier, c *logpb.SessionsEnd, r *Result) {
	r.Found = make([]bool, len(c.Clients))
	for i, client := range c.Clients {
		s := a.sessions[client]
		if s == nil {
			continue
		}
		brief := SessionBrief{Client: client, User: s.rec.User, Node: s.rec.Owner, Address: s.rec.Address, Since: s.rec.Since}
		if r.Found[i] = brief.IsSelectedBy(c, a.now); r.Found[i] {
			count, err := s.countOwnQueue(a.db, s.subList())
			jobsErr := s.eachBegunJob(a.db, func(_ string, isLost bool) {
				if isLost {
					count++
				}
			})
			r.Count, a.err = r.Count+count, cmp.Or(a.err, err, jobsErr)
			a.devices.recordSessionEnd(s, SessionEndedByOperator)
			a.endSession(s)
		}
	}
}

// CountOwnQueues counts the queued messages that would be deleted with these sessions. It may block on the disk.
func (s *Store) CountOwnQueues(clients []string) (total int, err error) {
	v, err := s.view()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	for _, client := range clients {
		if o := v.visible.session(client); o != nil {
			count, err := o.countOwnQueue(v.snap, o.subList())
			if err != nil {
				return 0, err
			}
			total += count
		}
	}
	return total, nil
}

// eachBegunJob calls f for each message of a share group whose QoS 2 delivery to s has begun. No other member may get it
// [MQTT-4.8.2-5], so it is lost with the session unless the client has sent PUBREC. The caller holds the apply lock.
func (s *sess) eachBegunJob(db pebble.Reader, f func(filter string, isLost bool)) (err error) {
	if len(s.outbound) == 0 {
		return nil
	}
	for _, n := range s.sharedSubs() {
		err = cmp.Or(err, eachPosting(db, n.filter.id, max(n.since, s.cursorPos()), func(p session.Pos, _ []byte) (more bool, _ error) {
			if o := s.outbound[p]; o != nil {
				f(n.Filter, session.OutState(o.State) == session.OutSent)
			}
			return true, nil
		}))
	}
	for _, o := range s.outbound { // A skipped message has no posting.
		if o.Share != "" && !o.Qos1 && isSkipped(o) {
			f(o.Share, session.OutState(o.State) == session.OutSent)
		}
	}
	return err
}

// EachBegunJob is eachBegunJob for these sessions. It takes the apply lock, also for f, and may block on the disk.
func (s *Store) EachBegunJob(clients []string, f func(filter string, isLost bool)) error {
	v, err := s.view()
	if err != nil {
		return err
	}
	for some := range slices.Chunk(clients, maxSessionsPerLock) {
		s.mu.Lock()
		for _, client := range some {
			if o := s.state.sessions[client]; o != nil {
				err = cmp.Or(err, o.eachBegunJob(v.snap, f))
			}
		}
		s.mu.Unlock()
	}
	return errors.Join(err, v.Close())
}

// CountShareMembers returns how many of these sessions are members of each share group, by its filter. It does not block.
func (s *Store) CountShareMembers(clients []string) map[string]int {
	visible, members := s.visible.Load(), map[string]int{}
	for _, client := range clients {
		if o := visible.session(client); o != nil {
			for _, n := range o.subList() {
				if n.isShared() {
					members[n.Filter]++
				}
			}
		}
	}
	return members
}
