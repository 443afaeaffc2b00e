package fsm

import (
	"cmp"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/google/btree"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A drain or the failure of a node delays wills, so a device can return before its will is due. If it has another client
// ID then, it is recognised by its user and its will. Each such connection cancels one will, so that devices with equal
// wills get as many as did not return.

// newClient is a connection that has a will and did not find a session.
type newClient struct {
	will  uint64 // see willHash
	user  string
	epoch uint64
	sess  *sess
}

func newClientIndex() *btree.BTreeG[*newClient] {
	const degree = 16
	return btree.NewG(degree, func(x, y *newClient) bool {
		return cmp.Or(cmp.Compare(x.will, y.will), cmp.Compare(x.user, y.user), cmp.Compare(x.epoch, y.epoch)) < 0
	})
}

// indexWill updates the indexes of connected clients' wills. It is called whenever s gains or loses its connection.
func (st *state) indexWill(s *sess) {
	st.visible.wills.update(s)
	if s.asNewClient != nil {
		st.newClients.Delete(s.asNewClient)
		s.asNewClient = nil
	}
	if s.willKey != 0 && s.rec.NewClient {
		s.asNewClient = &newClient{s.willKey, s.rec.User, s.rec.Epoch, s}
		st.newClients.ReplaceOrInsert(s.asNewClient)
	}
}

// reviseDelayedWill returns what is to be published for the will of s, whose client was connected up to a log index. That
// is nil if the client has returned. It is not retained if another connection has set the topic's state meanwhile.
func (a *applier) reviseDelayedWill(s *sess, w *logpb.Will, after uint64) *logpb.Will {
	var next *newClient
	first := &newClient{will: willHash(w.Topic, w.Payload), user: s.rec.User, epoch: max(s.rec.Epoch, uint64(session.At(after+1, 0)))}
	a.newClients.AscendGreaterOrEqual(first, func(c *newClient) bool { next = c; return false })
	if next != nil && next.will == first.will && next.user == first.user {
		next.sess.rec.NewClient = false
		a.indexWill(next.sess)
		a.putSession(next.sess)
		return nil
	}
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
	if origin, inBatch := a.retainedWritten[topic]; inBatch {
		return origin
	}
	value, closer, err := a.db.Get(retainedKey(topic))
	if err != nil {
		if !errors.Is(err, pebble.ErrNotFound) {
			a.err = cmp.Or(a.err, err)
		}
		return retainedOrigin{}
	}
	at, m, err := parseRetained(value)
	if a.err = cmp.Or(a.err, err, closer.Close()); err != nil {
		return retainedOrigin{}
	}
	return retainedOrigin{at, m.Publisher}
}

// isBackWithinGrace reports whether a client whose connection the cluster has ended returns to a node in time. In a cluster
// with a floating address, that cancels even a will with a delay of its own, which a clean start would publish.
func (a *applier) isBackWithinGrace(s *sess, node string) bool {
	m := a.members[node]
	return m != nil && m.rec.WillGrace > 0 && s.rec.WillAfter != 0 && a.now < s.rec.Since+int64(m.rec.WillGrace)*1000
}
