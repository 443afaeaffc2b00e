package forward

import (
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Delivery is a message that a peer forwarded to this node.
type Delivery struct {
	Message *session.Message
	// Index is the Raft index that this node must apply before it delivers the message.
	Index uint64
	// AsOf is the Raft index that the sender had applied. It is the maximum uint64 if the sender did not
	// include it, and 0 if Client is set.
	AsOf uint64
	// Client is set if the message is for one client only: the member of a shared subscription that the
	// publisher's node chose. Subscription is then that member's subscription.
	Client       string
	Subscription session.Subscription
	// CacheSlot points to a slot in the stream's topic cache, where Deps.Deliver may cache a value for the topic.
	// A later message of the same topic gets that value, or nil if it was evicted.
	CacheSlot *any
}

// decoder decodes the messages of one stream. Its results share no memory with the frame. Small payloads
// share blocks of a few KiB, so a message that stays referenced keeps at most that much alive.
type decoder struct {
	names    map[string]string // interned client IDs and filters, up to maxInternedNames
	lastName string            // the last hit in names, because messages come in runs from one publisher
	topics   topics.Topics[topicEntry]
	slab     []session.Message
	block    []byte
}

// topicEntry is the value that a stream's topic cache stores for each topic.
type topicEntry struct {
	validUTF8 bool
	cacheSlot any
}

const (
	// defaultTopicSlots lets a stream cache 196,608 topics, which take about 50 MB with their cached values.
	defaultTopicSlots = 1 << 18

	maxInternedNames = 2048
	slabSize         = 32
	blockSize        = 4 << 10
	maxSharedBytes   = 512 // larger values get their own allocation, and are not interned
)

// decodeMessages appends to dst the deliveries in the body of a kindMessages or kindMessagesAsOf frame.
func (d *decoder) decodeMessages(dst []Delivery, k frameKind, body []byte) ([]Delivery, error) {
	c := bodyReader{b: body}
	at := raftIndexes{index: c.uvarint(), asOf: ^uint64(0)}
	if k == kindMessagesAsOf {
		at.asOf = c.uvarint()
	}
	for c.hasMore() {
		var ok bool
		if dst, ok = d.decodeMessage(dst, &c, at); !ok {
			return dst, errMalformed
		}
	}
	return dst, c.finish()
}

// decodeMessage reads one message from c and appends its delivery to dst. It returns false for bad input.
func (d *decoder) decodeMessage(dst []Delivery, c *bodyReader, at raftIndexes) ([]Delivery, bool) {
	flags := c.byte()
	topic, ok1 := d.internTopic(c.bytes(maxStringLen))
	publisher, ok2 := d.internName(c.bytes(maxStringLen))
	stamp := c.varint()
	var expires int64
	if flags&flagExpires != 0 {
		expires = c.varint()
	}
	var properties []byte
	if flags&flagProperties != 0 {
		properties = c.bytes(len(c.b))
	}
	payload := c.bytes(len(c.b))
	del := Delivery{Index: at.index, AsOf: at.asOf}
	if flags&flagTargeted != 0 {
		del.AsOf = 0 // the sender chose this client, so no other node got the message
		client, ok := d.internName(c.bytes(maxStringLen))
		sub, subOK := d.decodeSubscription(c)
		if !ok || !subOK || client == "" {
			return dst, false
		}
		del.Client, del.Subscription = client, sub
	}
	qos := flags & flagQoS >> 1
	if c.failed || !ok1 || !ok2 || topic.Name == "" || flags&^flagsKnown != 0 || qos > 2 {
		return dst, false
	}
	m := d.allocMessage()
	*m = session.Message{
		Topic: topic.Name, Payload: d.copyBytes(payload), Properties: d.copyBytes(properties),
		QoS: qos, Retain: flags&flagRetain != 0,
		Publisher: publisher, Stamp: stamp, ExpiresAt: expires,
	}
	del.Message, del.CacheSlot = m, &topic.Value.cacheSlot
	return append(dst, del), true
}

func (d *decoder) decodeSubscription(c *bodyReader) (session.Subscription, bool) {
	filter, ok := d.internName(c.bytes(maxStringLen))
	opts := c.byte()
	id := c.uvarint()
	sub := session.Subscription{
		Filter: filter, QoS: opts & optQoS,
		NoLocal: opts&optNoLocal != 0, RetainAsPublished: opts&optAsPublished != 0,
		RetainHandling: opts & optHandling >> optHandlingShift, ID: uint32(id),
	}
	const maxID = 268435455 // [MQTT-3.8.2.1.2]
	return sub, ok && !c.failed && opts&^optKnown == 0 && sub.QoS <= 2 && sub.RetainHandling <= 2 && id <= maxID
}

// internTopic returns the cache entry of the topic b, adding it if necessary. ok is false for invalid UTF-8.
func (d *decoder) internTopic(b []byte) (t *topics.Topic[topicEntry], ok bool) {
	t = d.topics.GetBytes(b)
	t.Value.validUTF8 = t.Value.validUTF8 || utf8.Valid(b)
	return t, t.Value.validUTF8
}

// internName returns b as a string, reusing the memory of earlier names. It returns false for invalid UTF-8.
func (d *decoder) internName(b []byte) (string, bool) {
	if len(b) == 0 {
		return "", true
	}
	if d.lastName == string(b) {
		return d.lastName, true
	}
	if s, ok := d.names[string(b)]; ok {
		d.lastName = s
		return s, true
	}
	if !utf8.Valid(b) {
		return "", false
	}
	s := string(b)
	if len(b) > maxSharedBytes {
		return s, true
	}
	if d.names == nil || len(d.names) >= maxInternedNames {
		d.names = make(map[string]string, 64)
	}
	d.names[s] = s
	return s, true
}

// allocMessage returns an empty message from a slab, so that slabSize messages cost one allocation.
func (d *decoder) allocMessage() *session.Message {
	if len(d.slab) == 0 {
		d.slab = make([]session.Message, slabSize)
	}
	m := &d.slab[0]
	d.slab = d.slab[1:]
	return m
}

// copyBytes copies b out of the frame. Small values share a block, which saves allocations.
func (d *decoder) copyBytes(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	if len(b) > maxSharedBytes {
		return append([]byte(nil), b...)
	}
	if len(d.block) < len(b) {
		d.block = make([]byte, blockSize)
	}
	out := d.block[:len(b):len(b)]
	d.block = d.block[len(b):]
	copy(out, b)
	return out
}

// routeChange is one entry of a route log: a topic filter was added or removed.
type routeChange struct {
	filter string
	add    bool
}

const (
	opRemove = 0
	opAdd    = 1
)

func appendChange(dst []byte, ch routeChange) []byte {
	op := byte(opRemove)
	if ch.add {
		op = opAdd
	}
	return appendString(append(dst, op), ch.filter)
}

// decodeDelta decodes a kindDelta body: the route log version that it follows, and the changes since then.
func decodeDelta(body []byte) (from uint64, changes []routeChange, err error) {
	c := bodyReader{b: body}
	from = c.uint64()
	text := string(body) // one allocation for all the filters
	for c.hasMore() {
		op := c.byte()
		f := c.filter(text)
		if c.failed || op > opAdd {
			return 0, nil, errMalformed
		}
		changes = append(changes, routeChange{f, op == opAdd})
	}
	return from, changes, c.finish()
}

// decodeFilters appends to dst the topic filters in the body of a kindSnapChunk frame.
func decodeFilters(dst []string, body []byte) ([]string, error) {
	c := bodyReader{b: body}
	text := string(body)
	for c.hasMore() {
		if f := c.filter(text); !c.failed {
			dst = append(dst, f)
		}
	}
	return dst, c.finish()
}

// filter reads a topic filter, which must be valid and not shared. To avoid an allocation, it returns a
// substring of body, which must be a copy of the bytes that c reads.
func (c *bodyReader) filter(body string) string {
	n := len(c.bytes(maxStringLen))
	end := len(body) - len(c.b)
	if c.failed {
		return ""
	}
	f := body[end-n : end]
	if _, _, shared := topics.SplitShared(f); shared || topics.ValidFilter(f) != nil {
		c.fail()
		return ""
	}
	return f
}

// hashFilter returns a hash that is the same on every node. A set's hash is the XOR of its filters' hashes,
// so FNV-1a is followed by a mixing step, which keeps similar filters from cancelling out.
func hashFilter(s string) uint64 {
	h := uint64(14695981039346656037)
	for i := 0; i < len(s); i++ {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	h ^= h >> 33
	h *= 0xff51afd7ed558ccd
	h ^= h >> 33
	h *= 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}

// hashFilters returns the hash of a set of filters.
func hashFilters(filters []string) (hash uint64) {
	for _, f := range filters {
		hash ^= hashFilter(f)
	}
	return hash
}
