package fsm

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// A QoS 1 or 2 subscription must receive the retained messages that existed when it was made. They are not
// copied. The subscription stores its position and the key of the last acknowledged topic (a logpb.Replay), and
// the node that serves the session continues from there. Newer values arrive through the queue, and cleared
// ones are not delivered.

// maxRetainedLookups is how many filters of one Subscribe apply looks up, which limits its reads from the disk. It is the
// size of Result.NoRetained. It decides what apply stores, so changing it needs a feature level.
const maxRetainedLookups = 16

// hasNoRetained reports whether filter is a single topic without a retained message at the current position. The result
// is the same on all nodes: retainedWritten has what Pebble does not show yet, and a deleted range counts as present
// until the next entry (see needsSplit). Topics that begin with $ are left out, because the broker has retained $SYS
// messages of its own, and presence messages are cleared without noteRetained.
func (a *applier) hasNoRetained(filter string) bool {
	if a.reached < levelV060 || strings.HasPrefix(filter, "$") || strings.ContainsAny(filter, "+#") {
		return false
	}
	if a.retainedTopics != nil && !a.retainedTopics.mayContain(filter) {
		return true
	}
	if origin, inBatch := a.retainedWritten[filter]; inBatch {
		return origin == retainedOrigin{}
	}
	it, err := a.db.NewIter(&pebble.IterOptions{UseL6Filters: true}) // Get would not use the last level's Bloom filters.
	if err != nil {
		a.err = cmp.Or(a.err, err)
		return false
	}
	found := it.SeekPrefixGE(retainedKey(filter))
	a.err = cmp.Or(a.err, it.Close())
	return !found
}

// advanceRetained records how far the client has acknowledged the retained messages of its subscriptions.
func (a *applier) advanceRetained(s *sess, list []*logpb.Replayed) {
	if len(list) == 0 {
		return
	}
	edit := a.editSubs(s)
	for _, p := range list {
		old := edit.find(p.Filter)
		if old == nil || old.retained == nil || old.retained.At != p.At {
			continue // finished, unsubscribed or subscribed again in the meantime
		}
		n := *old
		n.retained = nil
		if !p.Done {
			if bytes.Compare(p.After, old.retained.After) <= 0 {
				continue
			}
			n.retained = &logpb.Replay{At: p.At, After: p.After}
		}
		edit.put(&n)
		a.putSubscription(s, &n)
	}
	edit.commit()
	a.dropDoneRetainedOuts(s)
}

// dropDoneRetainedOuts deletes the completed QoS 2 states of retained messages that cannot be sent again.
func (a *applier) dropDoneRetainedOuts(s *sess) {
	var done []session.Pos
	for p, o := range s.outbound {
		if p.Retained() && session.OutState(o.State) == session.OutDone && !s.isRetainedPending(p, o.Message.GetTopic()) {
			done = append(done, p)
		}
	}
	slices.Sort(done)
	for _, p := range done {
		a.deleteOutState(s, p)
	}
}

// isRetainedPending reports whether a subscription of s has yet to pass the retained message of topic at p.
func (s *sess) isRetainedPending(p session.Pos, topic string) bool {
	var key []byte
	for _, n := range s.subSet().retaining.list() {
		if p.Message() > session.Pos(n.retained.At) || !topics.Match(n.Filter, topic) {
			continue
		}
		if key == nil {
			key = topics.AppendTopicKey(nil, topic)
		}
		if bytes.Compare(key, n.retained.After) > 0 {
			return true
		}
	}
	return false
}

// applyRetainedOut records the outbound QoS 2 state of a retained message, and reports whether it could (see SentRecord).
// The state is kept while the message could be sent again.
func (a *applier) applyRetainedOut(s *sess, m *logpb.Out) bool {
	p := session.Pos(m.Pos)
	rec := &logpb.Out{Pos: m.Pos, PacketId: m.PacketId, State: m.State, Message: m.Message}
	if a.reached >= LevelV070 && session.OutState(m.State) == session.OutSent {
		if refersToSent(m) && !a.sentMessages.storeRetained(a.batch, p, m.Message.Topic) {
			return false
		}
		rec.Message = a.sentMessages.store(a.batch, p, m.Message)
	}
	if old := s.outbound[p]; rec.Message == nil && old != nil {
		rec.Message = &logpb.Message{Topic: old.Message.GetTopic()}
	}
	if session.OutState(m.State) == session.OutDone && !s.isRetainedPending(p, rec.Message.GetTopic()) {
		a.deleteOutState(s, p)
	} else {
		a.putOutState(s, rec)
	}
	return true
}
