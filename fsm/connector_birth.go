package fsm

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// A connector that reads Sparkplug B needs the last birth message before each data message. Apply
// keeps births apart from the queue, where a limit, an expiry or an operator could remove one and
// leave later data to be read with outdated aliases. Payloads are not parsed here.

const (
	// maxBirthBytes bounds the births of a connector. Each counts birthOverhead more than its payload.
	maxBirthBytes    = 512 << 20
	birthOverhead    = 1 << 10
	maxBirthTopicLen = 1 << 10
	// spareBirths is how many births of a topic are kept even if no queued message needs them, because a
	// refused message may need one when it is retried.
	spareBirths = 8
)

// birthIndex lists the stored Sparkplug birth messages of one connector.
type birthIndex struct {
	topics map[string][]birthEntry // the oldest first
	bytes  int
}

// birthEntry describes a stored Sparkplug birth. Size 0 means that the metrics are unknown from there on.
type birthEntry struct {
	at   session.Pos
	size int
}

func birthKeyPrefix(connector, topic string) []byte {
	return append(append(clientPrefix(keyBirth, connector), topic...), 0)
}

func birthKey(connector, topic string, at session.Pos) []byte {
	return binary.BigEndian.AppendUint64(birthKeyPrefix(connector, topic), uint64(at))
}

// parseBirthKey splits the key of a stored Sparkplug birth, given without its first byte.
func parseBirthKey(k string) (connector, topic string, at session.Pos, ok bool) {
	connector, rest, _ := strings.Cut(k, "\x00")
	topic, pos, _ := strings.Cut(rest, "\x00")
	if len(pos) != 8 {
		return connector, topic, 0, false
	}
	return connector, topic, session.Pos(binary.BigEndian.Uint64([]byte(pos))), true
}

func (ct *connectorTable) loadBirth(k string, size int) {
	if connector, topic, at, ok := parseBirthKey(k); ok {
		ct.ensureBirthIndex(connector).add(topic, birthEntry{at, size})
	}
}

func (ct *connectorTable) ensureBirthIndex(connector string) *birthIndex {
	if ct.births == nil {
		ct.births = map[string]*birthIndex{}
	}
	if ct.births[connector] == nil {
		ct.births[connector] = &birthIndex{topics: map[string][]birthEntry{}}
	}
	return ct.births[connector]
}

func (b *birthIndex) add(topic string, one birthEntry) {
	b.topics[topic] = append(b.topics[topic], one)
	b.bytes += one.size + birthOverhead
}

// isBirthTopic reports whether a topic without a prefix is that of a Sparkplug birth.
func isBirthTopic(topic string) bool {
	rest, ok := strings.CutPrefix(topic, topics.SparkplugNamespace+"/")
	if !ok {
		return false
	}
	_, rest, _ = strings.Cut(rest, "/")
	return (strings.HasPrefix(rest, "NBIRTH/") || strings.HasPrefix(rest, "DBIRTH/")) && len(topic) <= maxBirthTopicLen
}

func wantsBirth(put *logpb.ConnectorPut, topic string) bool {
	prefix, _, _ := topics.CutSparkplug(topic)
	return put.GetBirths() && slices.ContainsFunc(put.Subscriptions, func(n *logpb.Subscription) bool {
		return topics.Match(n.Filter, topic) && (prefix == "" || topics.NamesSparkplugPrefix(n.Filter))
	})
}

func (ct *connectorTable) storeIfBirth(at session.Pos, m *session.Message) {
	if len(ct.byName) == 0 {
		return
	}
	prefix, rest, _ := topics.CutSparkplug(m.Topic)
	if !isBirthTopic(rest) || prefix != "" && (ct.reached < levelV050 || len(m.Topic) > maxBirthTopicLen) {
		return
	}
	for name, c := range ct.byName {
		if wantsBirth(c.Put, m.Topic) {
			ct.storeBirth(name, m.Topic, at, m.Payload)
		}
	}
}

// storeBirth stores a Sparkplug birth, and deletes old ones of the topic that no queued message needs. With
// an empty payload, or beyond maxBirthBytes, it marks the metrics as unknown instead.
func (ct *connectorTable) storeBirth(connector, topic string, at session.Pos, payload []byte) {
	b, done := ct.ensureBirthIndex(connector), ct.sessions[ConnectorClient(connector)].cursorPos()
	list, spare := b.topics[topic], spareBirths
	if b.bytes > maxBirthBytes/4 {
		spare = 1
	}
	// Only the oldest are deleted, so a look-up finds the right birth or none.
	for len(list) > spare && list[1].at <= done {
		ct.batch.del(birthKey(connector, topic, list[0].at))
		b.bytes -= list[0].size + birthOverhead
		list = list[1:]
		b.topics[topic] = list
	}
	if b.bytes+len(payload) > maxBirthBytes {
		payload = nil
	}
	if len(payload) > 0 || len(list) > 0 && list[len(list)-1].size > 0 {
		b.add(strings.Clone(topic), birthEntry{at, len(payload)})
		ct.batch.set(birthKey(connector, topic, at), payload)
	}
}

// invalidateBirths marks the Sparkplug metrics as unknown for the topics that put no longer covers, because
// the connector will miss their later births. A nil put deletes all births of the connector.
func (ct *connectorTable) invalidateBirths(connector string, put *logpb.ConnectorPut, at session.Pos) {
	b := ct.births[connector]
	if b == nil {
		return
	}
	if put == nil {
		ct.batch.delPrefix(clientPrefix(keyBirth, connector))
		delete(ct.births, connector)
		return
	}
	// The order matters, because each step changes the space that is left for the next.
	for _, topic := range sortedKeys(b.topics) {
		if !wantsBirth(put, topic) {
			ct.storeBirth(connector, topic, at, nil)
		}
	}
}

// Birth calls found with the connector's last Sparkplug birth message on a topic before a position, if there
// is one. The payload is valid only during the call. Birth may block on the disk.
func (s *Store) Birth(connector, topic string, before session.Pos, found func(at session.Pos, payload []byte)) (err error) {
	gen, err := s.acquireGeneration()
	if err != nil {
		return err
	}
	defer gen.release()
	it, err := gen.db.NewIter(&pebble.IterOptions{LowerBound: birthKeyPrefix(connector, topic), UpperBound: birthKey(connector, topic, before)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	if !it.Last() {
		return it.Error()
	}
	payload, err := it.ValueAndErr()
	if _, _, at, ok := parseBirthKey(string(it.Key()[1:])); ok && err == nil && len(payload) > 0 {
		found(at, payload)
	}
	return err
}
