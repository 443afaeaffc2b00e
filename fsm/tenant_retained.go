package fsm

import (
	"cmp"
	"encoding/binary"
	"errors"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

func (tt *tenantTable) loadTenantRetained(name string, bytes uint64) {
	if t := tt.Get(name); t != nil {
		t.counts.retained.set(int64(bytes))
	}
}

// RetainedSize returns what a retained message counts towards a tenant's quota, in bytes.
func RetainedSize(m *session.Message) int64 {
	if len(m.Payload) == 0 {
		return 0
	}
	return int64(messageSize(&logpb.Message{Topic: m.Topic, Payload: m.Payload, Properties: m.Properties}))
}

// tenantCounting returns the tenant whose quota the retained message of a topic counts towards, or nil.
func (tt *tenantTable) tenantCounting(topic string) *Tenant {
	t := tt.OfTopic(topic)
	if t == nil || t.Removing {
		return nil
	}
	if short, _ := t.Namespace.Short(topic); strings.HasPrefix(short, presencePrefix) {
		return nil
	}
	return t
}

// countRetained updates a tenant's retained bytes before the message of a topic is replaced by one of the given size.
func (tt *tenantTable) countRetained(topic string, at session.Pos, size int64) {
	t := tt.tenantCounting(topic)
	if t == nil {
		return
	}
	key := retainedOfTenant{t.Created, topic}
	t.counts.retained.add(size - tt.findRetained(key).size)
	if tt.retained == nil {
		tt.retained = map[retainedOfTenant]countedRetained{}
	}
	tt.retained[key] = countedRetained{at, size}
	tt.batch.set(namedKey(keyTenantRetained, t.Name), uint64Value(uint64(t.counts.retained.now.Load())))
}

// hasNewerRetained reports whether a tenant's topic has a retained message from after a position.
func (tt *tenantTable) hasNewerRetained(topic string, than session.Pos) bool {
	t := tt.tenantCounting(topic)
	if t == nil {
		return false
	}
	// Only the batch knows when a topic was cleared, and batches differ between nodes, so that must not count.
	m := tt.findRetained(retainedOfTenant{t.Created, topic})
	return m.size > 0 && m.at > than
}

// retainedOfTenant is a topic, and the position at which its tenant was created.
type retainedOfTenant struct {
	created uint64
	topic   string
}

// countedRetained is the position of a retained message, and what it counts towards its tenant's quota.
type countedRetained struct {
	at   session.Pos
	size int64
}

func (tt *tenantTable) findRetained(key retainedOfTenant) countedRetained {
	if m, inBatch := tt.retained[key]; inBatch {
		return m
	}
	m, err := readCountedRetained(tt.batch.db, key)
	tt.batch.err = cmp.Or(tt.batch.err, err)
	return m
}

// readCountedRetained reads the stored message of a topic. One from before its tenant was never counted, so it does not
// matter whether Pebble shows it yet.
func readCountedRetained(db pebble.Reader, of retainedOfTenant) (none countedRetained, _ error) {
	v, closer, err := db.Get(retainedKey(of.topic))
	if errors.Is(err, pebble.ErrNotFound) {
		return none, nil
	}
	if err != nil {
		return none, err
	}
	defer closer.Close()
	if len(v) < 8 {
		return none, errMalformed
	}
	at := binary.BigEndian.Uint64(v)
	if at < of.created {
		return none, nil
	}
	summary, err := parseMessageSummary(v[8:])
	return countedRetained{session.Pos(at), int64(summary.size)}, err
}
