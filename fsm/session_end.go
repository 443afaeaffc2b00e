package fsm

import (
	"cmp"
	"errors"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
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
			r.Count, a.err = r.Count+count, cmp.Or(a.err, err)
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
