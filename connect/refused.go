package connect

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/admin/connector"
	"github.com/mqcluster/mqcluster/broker/codec"
	"github.com/mqcluster/mqcluster/fault"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/routing"
	"github.com/mqcluster/mqcluster/session"
)

// The first two user properties of a refused message. Its own follow.
const (
	keyReason = "mqcluster-reason"
	keyTopic  = "mqcluster-topic"
)

// refuse publishes a message that cannot be delivered, with the reason, to where a session of the
// connector keeps it. at is its place in the queue of a sink, or 0.
func (r *runner) refuse(ctx context.Context, m *session.Message, at session.Pos, reason string) error {
	if strings.HasPrefix(m.Topic, fsm.RefusedTopic("")) {
		return nil // it is kept already, and would come round again
	}
	topic := fsm.RefusedTopic(r.name) + "/" + m.Topic
	if routing.ValidTopic(topic) != nil {
		topic = fsm.RefusedTopic(r.name)
	}
	properties := codec.AppendUser(codec.AppendUser(nil, keyReason, oneLine(reason)), keyTopic, m.Topic)
	publish := &logpb.AdminPublish{Topic: topic, Payload: m.Payload, Qos: 1, Properties: append(properties, m.Properties...)}
	if err := r.note(ctx, &logpb.ConnectorNote{Refused: publish, RefusedAt: uint64(at)}); err != nil {
		return err
	}
	r.status.setAside()
	return nil
}

// NoSuch says that there is no connector of a name.
func NoSuch(name string) error {
	return fault.Errorf(fault.NotFound, "there is no connector %.80q: see mqcluster connector list", name)
}

// pageBytes ends a page of large messages early.
const pageBytes = 4 << 20

// Refused is an operation.
func (m *Manager) Refused(ctx context.Context, q connector.RefusedQuery) (page admin.Page[connector.Refused], err error) {
	client := fsm.RefusedClient(q.Name)
	if m.Store.Connectors()[q.Name] == nil {
		return page, NoSuch(q.Name)
	}
	after, err := strconv.ParseUint(cmp.Or(q.Cursor, "0"), 10, 63)
	if err != nil {
		return page, fault.Errorf(fault.Invalid, "the cursor is not the next of a page")
	}
	after = max(after, m.Store.Session(client).GetCursor())
	view := m.Store.View()
	defer func() { err = errors.Join(err, view.Close()) }()
	page.Items = []connector.Refused{}
	for bytes := 0; ; {
		next, err := view.Queue(nil, client, session.Pos(after), 1)
		if err != nil || len(next) == 0 {
			return page, err
		}
		if len(page.Items) >= q.Limit || bytes >= admin.PageBytes(ctx, pageBytes) {
			page.Next = strconv.FormatUint(after, 10)
			return page, nil
		}
		msg := next[0].Message
		one := connector.Refused{At: m.Store.Wall(msg.Stamp), Payload: msg.Payload}
		for key, value := range codec.Users(msg.Properties) {
			if string(key) == keyTopic {
				one.Topic = string(value)
				break
			}
			one.Reason = string(value)
		}
		page.Items, bytes, after = append(page.Items, one), bytes+msg.Size(), uint64(next[0].Pos)
	}
}
