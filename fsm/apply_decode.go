package fsm

import (
	"bytes"
	"slices"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// decoder decodes Raft log entries with the same result as the protobuf library, but with fewer allocations.
// It parses command batches, publishes and PUBRELs by hand, into memory that it reuses for the next entry.
// Small payloads are copied, large ones are slices of the entry, and topics and client IDs share the state's
// strings. Its read methods return false for anything unexpected, which is then left to the library.
type decoder struct {
	entry       logpb.Entry
	packCommand logpb.Entry_Pack
	pack        logpb.Pack
	items       []*decodedCommand
	list        []*logpb.Item
	lastClient  string
	source      *state
	data        []byte   // the entry
	large       [][]byte // its payloads that are slices of it, with the rest of it as their capacity
}

// decodedCommand is reusable memory for one decoded command that is a publish or a PUBREL.
type decodedCommand struct {
	item    logpb.Item
	pubKind logpb.Item_Publish
	publish logpb.Publish
	expiry  uint32
	topic   *topics.Topic[topicMatch] // of publish
	relKind logpb.Item_Rel
	rel     logpb.Rel
}

// LargePayload is the size from which the bytes of a message cost more than its bookkeeping. Such a
// payload is not copied out of its entry (see Event.Keep), and is collected as soon as possible.
const LargePayload = 1 << 10

// maxPooledCommands limits the decoded commands that a decoder keeps for the next entry.
const maxPooledCommands = 256

// These are the protobuf field numbers of Entry, Pack, Item and Rel that are decoded by hand.
const (
	fieldEntryStamp      protowire.Number = 1
	fieldEntryPack       protowire.Number = 2
	fieldPackNode        protowire.Number = 1
	fieldPackIncarnation protowire.Number = 2
	fieldPackNumber      protowire.Number = 3
	fieldPackItems       protowire.Number = 4
	fieldItemPublish     protowire.Number = 1
	fieldItemRel         protowire.Number = 7
	fieldRelClient       protowire.Number = 1
	fieldRelEpoch        protowire.Number = 2
	fieldRelPacketID     protowire.Number = 3
)

// decodeEntry decodes a Raft log entry, and adds its topics to the cache of st. The entry, its batch,
// publishes and PUBRELs are valid until the next call. Strings, byte slices and other commands stay valid.
func (d *decoder) decodeEntry(data []byte, st *state) (*logpb.Entry, error) {
	clear(d.large)
	d.source, d.data, d.large = st, data, d.large[:0]
	if d.readEntry(data) {
		return &d.entry, nil
	}
	e := new(logpb.Entry)
	return e, proto.Unmarshal(data, e)
}

// eachField calls f for each field of a protobuf message, with x for a varint or a non-nil v for bytes. It
// returns false if f does, if the message is malformed, or if a field has another wire type.
func eachField(data []byte, f func(field protowire.Number, x uint64, v []byte) bool) (ok bool) {
	for len(data) > 0 {
		tag, n := protowire.ConsumeVarint(data)
		if n < 0 {
			return false
		}
		data = data[n:]
		var x uint64
		var v []byte
		switch protowire.Type(tag & 7) {
		case protowire.VarintType:
			x, n = protowire.ConsumeVarint(data)
		case protowire.BytesType:
			v, n = protowire.ConsumeBytes(data)
			if v == nil {
				v = []byte{}
			}
		default:
			return false
		}
		if n < 0 || tag>>3 > uint64(protowire.MaxValidNumber) || !f(protowire.Number(tag>>3), x, v) {
			return false
		}
		data = data[n:]
	}
	return true
}

func (d *decoder) readEntry(data []byte) bool {
	d.entry = logpb.Entry{}
	return eachField(data, func(field protowire.Number, x uint64, v []byte) bool {
		switch {
		case field == fieldEntryStamp && v == nil:
			d.entry.Stamp = int64(x)
		case field == fieldEntryPack && v != nil && d.entry.Command == nil:
			d.packCommand.Pack = &d.pack
			d.entry.Command = &d.packCommand
			return d.readCommandBatch(v)
		default:
			return false
		}
		return true
	})
}

func (d *decoder) readCommandBatch(data []byte) bool {
	d.pack = logpb.Pack{}
	if len(d.list) > maxPooledCommands {
		d.items, d.list = nil, nil
	}
	clear(d.list)
	d.list = d.list[:0]
	ok := eachField(data, func(field protowire.Number, x uint64, v []byte) bool {
		switch {
		case field == fieldPackNode && v != nil:
			d.pack.Node = string(v)
			return utf8.Valid(v)
		case field == fieldPackIncarnation && v == nil:
			d.pack.Incarnation = x
		case field == fieldPackNumber && v == nil:
			d.pack.Number = x
		case field == fieldPackItems && v != nil:
			return d.readCommand(v)
		default:
			return false
		}
		return true
	})
	if len(d.list) > 0 {
		d.pack.Items = d.list
	}
	return ok
}

func (d *decoder) readCommand(data []byte) bool {
	n := len(d.list)
	if n == len(d.items) {
		d.items = append(d.items, new(decodedCommand))
	}
	it := d.items[n]
	it.item.Kind, it.topic = nil, nil
	if v, ok := onlyField(data, fieldItemPublish); ok && d.readPublish(it, v) {
		it.pubKind.Publish, it.item.Kind = &it.publish, &it.pubKind
	} else if v, ok := onlyField(data, fieldItemRel); ok && d.readRel(&it.rel, v) {
		it.relKind.Rel, it.item.Kind = &it.rel, &it.relKind
	} else {
		other := new(logpb.Item)
		d.list = append(d.list, other)
		return proto.Unmarshal(data, other) == nil
	}
	d.list = append(d.list, &it.item)
	return true
}

// onlyField returns the bytes of a field, numbered below 16, if it is the only one in the protobuf message.
func onlyField(data []byte, field protowire.Number) (v []byte, ok bool) {
	if len(data) == 0 || data[0] != byte(field)<<3|byte(protowire.BytesType) {
		return nil, false
	}
	v, n := protowire.ConsumeBytes(data[1:])
	return v, n == len(data)-1
}

func (d *decoder) readRel(r *logpb.Rel, data []byte) bool {
	*r = logpb.Rel{}
	return eachField(data, func(field protowire.Number, x uint64, v []byte) (ok bool) {
		switch {
		case field == fieldRelClient && v != nil:
			r.Client, ok = d.internClientID(v)
			return ok
		case field == fieldRelEpoch && v == nil:
			r.Epoch = x
		case field == fieldRelPacketID && v == nil:
			r.PacketId = uint32(x)
		default:
			return false
		}
		return true
	})
}

func (d *decoder) readPublish(it *decodedCommand, data []byte) bool {
	p := &it.publish
	*p = logpb.Publish{}
	return eachField(data, func(field protowire.Number, x uint64, v []byte) (ok bool) {
		ok = true
		if v != nil {
			switch field {
			case fieldPubClient:
				p.Client, ok = d.internClientID(v)
			case fieldPubTopic:
				it.topic = d.source.topicCache.GetBytes(v)
				p.Topic, ok = it.topic.Name, it.topic.Value.validUTF8 || utf8.Valid(v)
				it.topic.Value.validUTF8 = ok
			case fieldPubPayload:
				if p.Payload = slices.Clip(v); len(v) < LargePayload {
					p.Payload = bytes.Clone(v)
				} else {
					d.large = append(d.large, v)
				}
			case fieldPubProperties:
				p.Properties = bytes.Clone(v)
			default:
				ok = false
			}
			return ok
		}
		switch field {
		case fieldPubEpoch:
			p.Epoch = x
		case fieldPubQoS:
			p.Qos = uint32(x)
		case fieldPubRetain:
			p.Retain = x != 0
		case fieldPubPacketID:
			p.PacketId = uint32(x)
		case fieldPubExpiry:
			it.expiry = uint32(x)
			p.Expiry = &it.expiry
		default:
			ok = false
		}
		return ok
	})
}

// payloadOffset returns the offset of a non-empty payload in the last decoded entry, if it is a slice of that.
func (d *decoder) payloadOffset(payload []byte) (offset int, ok bool) {
	for _, v := range d.large {
		if &v[0] == &payload[0] && len(v) == len(payload) {
			return cap(d.data) - cap(v), true
		}
	}
	return 0, false
}

// cachedTopic returns the topic cache entry of command i of the last decoded batch. It returns nil unless
// that is a publish that was decoded by hand.
func (d *decoder) cachedTopic(i int, it *logpb.Item) *topics.Topic[topicMatch] {
	if i < len(d.items) && it == &d.items[i].item {
		return d.items[i].topic
	}
	return nil
}

// internClientID returns v as a string, reusing that of its session if possible. ok is false for bad UTF-8.
func (d *decoder) internClientID(v []byte) (id string, ok bool) {
	if d.lastClient != string(v) {
		s := d.source.sessions[string(v)]
		if s == nil {
			return string(v), utf8.Valid(v)
		}
		d.lastClient = s.client
	}
	return d.lastClient, true
}
