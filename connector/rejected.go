package connector

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Keys of the user properties that are prepended to a rejected message's own. keyTopic is the last. Earlier
// releases wrote only keyReason and keyTopic, and read the property before keyTopic as the reason.
const (
	keyAt       = "mqcluster-at"
	keyStamp    = "mqcluster-stamp"
	keyClient   = "mqcluster-client"
	keyQoS      = "mqcluster-qos"
	keyRetain   = "mqcluster-retain"
	keyInbound  = "mqcluster-inbound"
	keyDeadline = "mqcluster-deadline" // only for a request
	keyCode     = "mqcluster-code"     // the code of the reason and its arguments, as JSON
	keyReason   = "mqcluster-reason"
	keyTopic    = "mqcluster-topic"
)

// rejectedMessage is a message that a connector could not deliver, in its originally published form.
type rejectedMessage struct {
	sink.Message
	reason  string
	code    fault.Coded // of the reason
	inbound bool        // It came from a bridge's remote broker.
}

// encode returns the record that adds r to the named connector's rejected queue, with its origin and the
// reason as user properties. pos is its position in the main queue, or 0.
func (r *rejectedMessage) encode(name string, pos session.Pos) *logpb.Rejection {
	if strings.HasPrefix(r.Topic, fsm.RefusedTopic("")) {
		return &logpb.Rejection{At: uint64(pos)} // It is already stored as rejected, and would loop.
	}
	topic := fsm.RefusedTopic(name) + "/" + r.Topic
	if topics.ValidTopic(topic) != nil {
		topic = fsm.RefusedTopic(name)
	}
	code, _ := json.Marshal(r.code) // Strings can always be encoded.
	var properties []byte
	if r.Deadline != 0 {
		properties = codec.AppendUserProperty(nil, keyDeadline, strconv.FormatInt(r.Deadline, 10))
	}
	for _, p := range [][2]string{
		{keyAt, strconv.FormatUint(uint64(r.At), 10)},
		{keyStamp, strconv.FormatInt(r.Stamp, 10)},
		{keyClient, r.Publisher},
		{keyQoS, strconv.Itoa(int(r.QoS))},
		{keyRetain, strconv.FormatBool(r.Retain)},
		{keyInbound, strconv.FormatBool(r.inbound)},
		{keyCode, string(code)},
		{keyReason, oneLine(r.reason)},
		{keyTopic, r.Topic},
	} {
		properties = codec.AppendUserProperty(properties, p[0], p[1])
	}
	return &logpb.Rejection{At: uint64(pos), Refused: &logpb.AdminPublish{Topic: topic, Payload: r.Payload, Qos: 1, Properties: append(properties, r.Properties...)}}
}

// newRejection is encode with the publisher, by which apply counts the message for its tenant. A QoS 0 message that was never
// queued is dropped if the connector is full, because nothing else keeps such messages out.
func (m *Manager) newRejection(name string, r rejectedMessage, pos session.Pos) *logpb.Rejection {
	tenant, _ := tenancy.SplitClientID(r.Publisher)
	if pos == 0 && r.QoS == 0 && m.Store.FullQueues().Refuses(fsm.ConnectorClient(name), tenant) {
		return new(logpb.Rejection)
	}
	out := r.encode(name, pos)
	if out.Refused != nil && m.Store.Reached() >= fsm.LevelV070 {
		out.Refused.Publisher = r.Publisher
	}
	return out
}

// decodeRejected reverses rejectedMessage.encode. If the original position or time is missing, it uses that
// of the rejection, which is equally unique and stable.
func decodeRejected(q fsm.Queued) rejectedMessage {
	r := rejectedMessage{Message: sink.Message{Message: session.Message{Payload: q.Message.Payload, QoS: 1}}}
	size := 0
	for k, v := range codec.UserProperties(q.Message.Properties) {
		size += len(codec.AppendUserProperty(nil, "", "")) + len(k) + len(v)
		number, _ := strconv.ParseUint(string(v), 10, 63) // 0 if the value is not a number
		switch value := string(v); string(k) {
		case keyAt:
			r.At = session.Pos(number)
		case keyStamp:
			r.Stamp = int64(number)
		case keyDeadline:
			r.Deadline = int64(number)
		case keyClient:
			r.Publisher = value
		case keyQoS:
			r.QoS = byte(min(number, 2))
		case keyRetain:
			r.Retain = value == "true"
		case keyInbound:
			r.inbound = value == "true"
		case keyCode:
			_ = json.Unmarshal(v, &r.code) // The reason is enough.
		case keyReason:
			r.reason = value
		case keyTopic:
			r.Topic, r.Properties = value, q.Message.Properties[size:]
		}
		if string(k) == keyTopic {
			break
		}
	}
	r.At, r.Stamp = cmp.Or(r.At, q.Pos), cmp.Or(r.Stamp, q.Message.Stamp)
	return r
}

// NotFoundError returns the NotFound error for a connector name.
func NotFoundError(name string) error {
	return fault.ConnectorNotFound.New(name)
}

// Size limits for a page of rejected messages, with whole and with truncated payloads.
const (
	maxPageBytes      = 4 << 20
	maxBriefPageBytes = 256 << 10
)

// ListRejected returns one page of the messages in a connector's rejected queue, oldest first.
func (m *Manager) ListRejected(ctx context.Context, q connector.RefusedQuery) (page api.Page[connector.Refused], err error) {
	if m.Store.Connectors()[q.Name] == nil {
		return page, NotFoundError(q.Name)
	}
	view := m.Store.View()
	defer func() { err = errors.Join(err, view.Close()) }()
	page.Items = []connector.Refused{}
	page.Next, err = PageOfRefused(ctx, view, []string{fsm.RefusedClient(q.Name)}, q, func(_ string, stored fsm.Queued, payload []byte) {
		r := decodeRejected(stored)
		page.Items = append(page.Items, connector.Refused{
			At: m.Store.Wall(stored.Message.Stamp), Topic: r.Topic, Reason: r.reason, ReasonCode: r.code, Payload: payload, Size: len(r.Payload),
			Time: m.Store.Wall(r.Stamp), Position: uint64(r.At), Client: r.Publisher, QoS: r.QoS, Retain: r.Retain, Inbound: r.inbound,
		})
	})
	return page, err
}

// PageOfRefused calls add for one page of the messages in some sessions' queues, in the order of their positions, with the
// part of the payload that q asks for. It returns the cursor of the next page, or "".
func PageOfRefused(ctx context.Context, view fsm.View, queues []string, q connector.RefusedQuery, add func(queue string, m fsm.Queued, payload []byte)) (string, error) {
	after, err := strconv.ParseUint(cmp.Or(q.Cursor, "0"), 10, 63)
	if err != nil {
		return "", fault.Errorf(fault.Invalid, "invalid cursor: use the next value from the previous page")
	}
	maxBytes := api.PageBytes(ctx, maxPageBytes)
	if q.Brief {
		maxBytes = min(maxBytes, maxBriefPageBytes)
	}
	heads := map[string]fsm.Queued{} // the next message of each queue
	for count, bytes := 0, 0; ; count++ {
		for _, queue := range queues {
			next, err := view.Queue(nil, queue, session.Pos(after), 1)
			if err != nil {
				return "", err
			}
			if delete(heads, queue); len(next) > 0 {
				heads[queue] = next[0]
			}
		}
		if len(heads) == 0 {
			return "", nil
		}
		if count >= q.Limit || bytes >= maxBytes {
			return strconv.FormatUint(after, 10), nil
		}
		queue := slices.MinFunc(slices.Collect(maps.Keys(heads)), func(x, y string) int { return cmp.Compare(heads[x].Pos, heads[y].Pos) })
		m := heads[queue]
		payload := m.Message.Payload
		if q.Brief && len(payload) > api.TailPayload {
			payload = append([]byte{}, payload[:api.TailPayload]...) // Copy, so that the rest can be freed.
		}
		add(queue, m, payload)
		bytes, after, queues = bytes+m.Message.Size()-len(m.Message.Payload)+len(payload), uint64(m.Pos), []string{queue}
	}
}
