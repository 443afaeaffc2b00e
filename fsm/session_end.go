package fsm

import (
	"cmp"
	"errors"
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
			r.Count += s.reportDroppedQueue(a.batch)
			a.devices.recordSessionEnd(s, SessionEndedByOperator)
			a.endSession(s)
		}
	}
}

// reportDroppedQueue emits an EventSessionDropped for the queue of s, which is about to end, and returns its length.
func (s *sess) reportDroppedQueue(b *batch) int {
	count, err := s.countOwnQueue(b.db)
	if b.err = cmp.Or(b.err, err); count > 0 {
		b.emit(Event{Kind: EventSessionDropped, Client: s.client, Number: uint64(count)})
	}
	return count
}

// countOwnQueue counts the messages that would be deleted with s, once for each filter that they match. Those of share
// groups are left out, because they stay with the group.
func (s *sess) countOwnQueue(db pebble.Reader) (count int, err error) {
	var it *pebble.Iterator
	for _, n := range s.subList() {
		f, from := n.filter, max(n.since, s.cursorPos())
		if !n.hasQueue() || session.Pos(f.lastPos.Load()) <= from || f.group != nil && !isImportSub(n) {
			continue
		}
		if it == nil {
			if it, err = db.NewIter(nil); err != nil {
				return 0, err
			}
			defer func() { err = errors.Join(err, it.Close()) }()
		}
		count++ // The first message counts even if its batch is not committed yet.
		if it.SetBounds(postingKey(f.id, from+1), postingKey(f.id+1, 0)); it.First() {
			first, _, err := parseTally(it.Value())
			if err != nil {
				return 0, err
			}
			count += int(max(f.posted.Load(), first) - first)
		}
	}
	return count, nil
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
			count, err := o.countOwnQueue(v.snap)
			if err != nil {
				return 0, err
			}
			total += count
		}
	}
	return total, nil
}
