package fsm

import (
	"cmp"

	"github.com/google/btree"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A drain or the failure of a node delays wills, so a device can return before its will is due. If it has another client
// ID then, it is recognised by its user and its will. Each such arrival cancels one will, so that devices with equal wills
// get as many as did not return. A device can be back before the end of its last connection is known. So an arrival that
// finds no delayed will is kept, and passes from one connection of the device to the next.

// willEntry is an arrival, a delayed will or a connected client's will in an index.
type willEntry struct {
	will uint64 // see willHash
	user string
	at   uint64 // the position of an arrival, the WillAfter of a delayed will, or an epoch
	sess *sess
}

func newWillIndex() *btree.BTreeG[*willEntry] {
	const degree = 16
	client := func(e *willEntry) string {
		if e.sess == nil { // It is the start of a search.
			return ""
		}
		return e.sess.client
	}
	return btree.NewG(degree, func(x, y *willEntry) bool {
		if x.will != y.will { // This usually decides, and spares the cache misses of the strings and the sessions.
			return x.will < y.will
		}
		return cmp.Or(cmp.Compare(x.user, y.user), cmp.Compare(x.at, y.at), cmp.Compare(client(x), client(y))) < 0
	})
}

// findWillEntry returns the first session from an entry on that has its will and its user, and that accept returns true for.
func findWillEntry(index *btree.BTreeG[*willEntry], from *willEntry, accept func(*willEntry) bool) (found *sess) {
	index.AscendGreaterOrEqual(from, func(e *willEntry) bool {
		matches := e.will == from.will && e.user == from.user
		if matches && accept(e) {
			found = e.sess
		}
		return matches && found == nil
	})
	return found
}

// indexWill updates the indexes of wills. It is called whenever s gains or loses its connection, its will or its arrival.
func (st *state) indexWill(s *sess) {
	st.visible.wills.update(s)
	if s.asArrival != nil {
		st.arrivals.Delete(s.asArrival)
	}
	if s.asDelayed != nil {
		st.delayedWills.Delete(s.asDelayed)
	}
	if s.asLive != nil {
		st.liveWills.Delete(s.asLive)
	}
	s.asArrival, s.asDelayed, s.asLive = nil, nil, nil
	rec, key := s.rec, s.willKey
	if key != 0 {
		s.asLive = &willEntry{key, rec.User, rec.Epoch, s}
		st.liveWills.ReplaceOrInsert(s.asLive)
	}
	if rec.Will == nil || !rec.NewClient && rec.WillAfter == 0 {
		return
	}
	if key == 0 {
		key = willHash(rec.Will.Topic, rec.Will.Payload)
	}
	if rec.NewClient {
		s.asArrival = &willEntry{key, rec.User, cmp.Or(rec.Arrival, rec.Epoch), s}
		st.arrivals.ReplaceOrInsert(s.asArrival)
	}
	if rec.WillAfter != 0 {
		s.asDelayed = &willEntry{key, rec.User, rec.WillAfter, s}
		st.delayedWills.ReplaceOrInsert(s.asDelayed)
	}
}

// clearWill removes the will of s and its arrival. The caller stores s afterwards.
func (a *applier) clearWill(s *sess) {
	rec := s.rec
	rec.Will, rec.WillAt, rec.WillAfter = nil, 0, 0
	if a.reached >= levelV060 {
		rec.NewClient, rec.Arrival = false, 0
	}
	a.indexWill(s)
}

// cancelWillFor cancels the will of old, because next is the return of its device. The caller stores both afterwards.
func (a *applier) cancelWillFor(old, next *sess) {
	if next.rec.NewClient, next.rec.Arrival = old.rec.NewClient, 0; old.rec.NewClient {
		next.rec.Arrival = cmp.Or(old.rec.Arrival, old.rec.Epoch)
	}
	a.clearWill(old)
	a.indexWill(next)
}

// matchArrival cancels the oldest delayed will that the new connection of s can be the return for. The caller stores s.
func (a *applier) matchArrival(s *sess) {
	if s.asArrival == nil || a.reached < levelV060 {
		return
	}
	from := &willEntry{will: s.asArrival.will, user: s.rec.User}
	if old := findWillEntry(a.delayedWills, from, func(*willEntry) bool { return true }); old != nil {
		a.cancelWillFor(old, s)
		a.putSession(old)
	}
}

// matchDelayedWill cancels the will of s if that is delayed, and its device has arrived since it was last known to be
// connected. The caller stores s afterwards.
func (a *applier) matchDelayedWill(s *sess) {
	rec := s.rec
	if rec.Will == nil || rec.WillAfter == 0 {
		return
	}
	from := &willEntry{will: willHash(rec.Will.Topic, rec.Will.Payload), user: rec.User, at: max(rec.Epoch, uint64(session.At(rec.WillAfter+1, 0)))}
	next := findWillEntry(a.arrivals, from, func(e *willEntry) bool {
		if e.sess.isLost() {
			return a.reached >= levelV060 && !a.arrivedAsNodeFailed(e.sess)
		}
		return e.sess != s
	})
	if next != nil {
		a.cancelWillFor(s, next)
		a.putSession(next)
	}
}

// arrivedAsNodeFailed reports whether the lost connection of s began after its node was last known to work. It then must not
// count as a return, or it would cancel the will of a neighbour that has failed with it.
func (a *applier) arrivedAsNodeFailed(s *sess) bool {
	m := a.members.byName[s.rec.Owner]
	return m == nil || session.Pos(cmp.Or(s.rec.Arrival, s.rec.Epoch)).Index() > m.rec.AliveUntil
}

// withdrawWill discards the delayed will of a connection whose normal DISCONNECT has crossed its end [MQTT-3.14.4-3].
func (a *applier) withdrawWill(c *logpb.Release) {
	if s := a.sessions[c.Client]; s != nil && s.rec.Epoch == c.Epoch && s.rec.Owner == "" && s.rec.Will != nil {
		a.clearWill(s)
		a.putSession(s)
	}
}

// reviseDelayedWill returns what is to be published for the will of s, whose client was connected up to a log index. It is
// not retained if another connection has set the topic's state meanwhile.
func (a *applier) reviseDelayedWill(s *sess, w *logpb.Will, after uint64) *logpb.Will {
	if !w.Retain {
		return w
	}
	if state := a.originOfRetained(w.Topic); state.at.Index() > after && state.publisher != s.client {
		w = proto.CloneOf(w)
		w.Retain = false
	}
	return w
}

// retainedOrigin is the position and the publisher of a retained message. It is zero if the topic has none.
type retainedOrigin struct {
	at        session.Pos
	publisher string
}

// noteRetained records a write to the retained message of a topic, which Pebble does not show before the batch commits.
func (a *applier) noteRetained(topic string, origin retainedOrigin) {
	if a.retainedWritten == nil {
		a.retainedWritten = map[string]retainedOrigin{}
	}
	a.retainedWritten[topic] = origin
}

func (a *applier) originOfRetained(topic string) retainedOrigin {
	origin, inBatch := a.retainedWritten[topic]
	if !inBatch {
		a.readRetained(topic, func(at session.Pos, m *session.Message) { origin = retainedOrigin{at, m.Publisher} })
	}
	return origin
}

// isBackWithinGrace reports whether a client whose connection the cluster has ended returns to a node in time. In a cluster
// with a floating address, that cancels even a will with a delay of its own, which a clean start would publish.
func (a *applier) isBackWithinGrace(s *sess, node string) bool {
	m := a.members.byName[node]
	return m != nil && m.rec.WillGrace > 0 && s.rec.WillAfter != 0 && a.now < s.rec.Since+int64(m.rec.WillGrace)*1000
}
