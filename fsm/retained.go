package fsm

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Retained messages that expire are indexed by their expiry time, and deleted when cluster time reaches it.
// Readers skip expired messages anyway, so a million that expire together can be deleted over many entries.

// maxRetainedExpiries limits the expired retained messages that one Raft entry deletes.
const maxRetainedExpiries = 256

// expiryKey returns the key in the expiry index for a retained message, given its expiry time and its own key.
func expiryKey(at int64, retained []byte) []byte {
	k := make([]byte, 0, 9+len(retained))
	k = binary.BigEndian.AppendUint64(append(k, keyExpiry), uint64(at))
	return append(k, retained[1:]...)
}

func (st *state) isRetainedExpiryDue(stamp int64) bool {
	return st.retainedDue != 0 && st.retainedDue <= stamp
}

// updateExpiryIndex updates the expiry index for m, which is about to replace the retained message at key k.
func (a *applier) updateExpiryIndex(k []byte, m *session.Message) {
	at := m.ExpiresAt
	if len(m.Payload) == 0 {
		at = 0
	}
	if a.retainedDue == 0 && at == 0 {
		return // no retained message expires, so the old one is not in the index
	}
	old, known := a.expiries[string(k)]
	if !known {
		var err error
		if old, err = readRetainedExpiry(a.db, k); err != nil && a.err == nil {
			a.err = err
		}
	}
	if a.expiries == nil {
		a.expiries = map[string]int64{}
	}
	a.expiries[string(k)] = at
	if old != 0 && old != at {
		a.del(expiryKey(old, k))
	}
	if at == 0 {
		return
	}
	a.set(expiryKey(at, k), nil)
	if a.retainedDue == 0 || at < a.retainedDue {
		a.retainedDue = at
	}
}

// readRetainedExpiry returns when the retained message at key k expires, or 0 if it is absent or never does.
func readRetainedExpiry(db pebble.Reader, k []byte) (int64, error) {
	v, closer, err := db.Get(k)
	if errors.Is(err, pebble.ErrNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer closer.Close()
	if len(v) < 8 {
		return 0, errors.New("a retained message is truncated")
	}
	o, err := parseMessageSummary(v[8:])
	return o.expiresAt, err
}

// expireRetained deletes a limited number of expired retained messages. It reads the store, so the writes of
// earlier entries must have been committed.
func (a *applier) expireRetained() {
	if !a.isRetainedExpiryDue(a.now) || a.err != nil {
		return
	}
	next, err := a.deleteExpiredRetained()
	if err != nil && a.err == nil {
		a.err = fmt.Errorf("expire retained messages: %w", err)
	}
	a.retainedDue = next
}

// deleteExpiredRetained deletes up to maxRetainedExpiries messages, and returns the next expiry time, or 0.
func (a *applier) deleteExpiredRetained() (next int64, err error) {
	it, err := a.db.NewIter(&pebble.IterOptions{LowerBound: []byte{keyExpiry}, UpperBound: []byte{keyExpiry + 1}})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	n := 0
	for ok := it.First(); ok; ok = it.Next() {
		k := it.Key()
		if len(k) < 9 {
			return 0, fmt.Errorf("invalid expiry key length: %d bytes", len(k))
		}
		at := int64(binary.BigEndian.Uint64(k[1:]))
		if at > a.now || n == maxRetainedExpiries {
			return at, nil
		}
		n++
		r := append([]byte{keyRetained}, k[9:]...)
		old, err := readRetainedExpiry(a.db, r)
		if err != nil {
			return 0, err
		}
		a.del(k)
		if old != at {
			continue // replaced by one that expires at another time, or cleared
		}
		if topic, err := topics.TopicFromKey(r[1:]); err == nil {
			a.tenants.countRetained(topic, 0, 0)
			a.noteRetained(topic, retainedOrigin{})
		}
		a.del(r)
		if a.expiries == nil {
			a.expiries = map[string]int64{}
		}
		a.expiries[string(r)] = 0
		a.emit(Event{Kind: EventRetainedExpired, Number: 1})
	}
	return 0, nil
}

// nextRetainedExpiry returns the earliest cluster time in the expiry index, or 0 if it is empty.
func nextRetainedExpiry(db pebble.Reader) (int64, error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{keyExpiry}, UpperBound: []byte{keyExpiry + 1}})
	if err != nil {
		return 0, err
	}
	var at int64
	if it.First() && len(it.Key()) >= 9 {
		at = int64(binary.BigEndian.Uint64(it.Key()[1:]))
	}
	return at, it.Close()
}

// maxRetainedLoadBytes limits the retained messages that a start reads for state.retainedTopics.
const maxRetainedLoadBytes = 16 << 20

// loadRetainedTopics returns the filter for state.retainedTopics.
func loadRetainedTopics(db pebble.Reader) (*nameFilter, error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{keyRetained}, UpperBound: []byte{keyRetained + 1}})
	if err != nil {
		return nil, err
	}
	f, size := new(nameFilter), 0
	for ok := it.First(); ok; ok = it.Next() {
		topic, err := topics.TopicFromKey(it.Key()[1:])
		if size += len(it.Value()); err != nil || size > maxRetainedLoadBytes {
			return nil, it.Close()
		}
		f.add(topic)
	}
	return f, it.Close()
}

// readRetained calls f with the retained message that a topic had before this batch, if any. f must not keep the payload.
func (b *batch) readRetained(topic string, f func(session.Pos, *session.Message)) {
	value, closer, err := b.db.Get(retainedKey(topic))
	if err != nil {
		if !errors.Is(err, pebble.ErrNotFound) {
			b.err = cmp.Or(b.err, err)
		}
		return
	}
	at, m, err := borrowRetained(value)
	if err == nil {
		f(at, m)
	}
	b.err = cmp.Or(b.err, err, closer.Close())
}

// putRetained stores m as the retained message of its topic. An empty payload deletes it [MQTT-3.3.1-6].
func (a *applier) putRetained(p session.Pos, m *session.Message) {
	k := retainedKey(m.Topic)
	a.updateExpiryIndex(k, m)
	a.tenants.countRetained(m.Topic, p, RetainedSize(m))
	if len(m.Payload) == 0 {
		a.noteRetained(m.Topic, retainedOrigin{})
		a.del(k)
		return
	}
	if a.retainedTopics != nil {
		a.retainedTopics.add(m.Topic)
	}
	a.noteRetained(m.Topic, retainedOrigin{p, m.Publisher})
	a.set(k, appendMessage(uint64Value(uint64(p)), m, nil))
}

// applyRetainedDelete deletes and counts the messages of c that have not been replaced. As when one expires, nothing is
// published.
func applyRetainedDelete(a *applier, c *logpb.RetainedDelete) (deleted int) {
	for _, m := range c.Messages {
		if at := a.originOfRetained(m.Topic).at; at != 0 && uint64(at) == m.Pos {
			a.putRetained(at, &session.Message{Topic: m.Topic})
			deleted++
		}
	}
	return deleted
}
