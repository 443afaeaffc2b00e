package devices

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	// Stored messages have no index by publisher, so each filter is searched for this many messages or this long.
	maxSearchedMessages = 20_000
	searchTimeout       = 500 * time.Millisecond
	// maxRuleFilters is how many filters of a client's ACL rules are searched by themselves.
	maxRuleFilters = 4
)

// searchStored adds a client's retained and recorded messages to found, and notes in out what it left unread.
func (s *topicSearch) searchStored(ctx context.Context, client string, found *topicSet, out *api.DeviceTopics) error {
	if err := s.slots.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.slots.Release(1)
	row, known, err := s.findRow(client)
	if err != nil || client == "" {
		return err
	}
	var q fsm.StreamQuery
	var filters []string
	if known {
		filters = publishFilters(s.Store.Policy(), auth.Who{User: row.User, ClientID: client})
		if t := s.Store.Tenants().OfClient(client); t != nil {
			for i, filter := range filters {
				filters[i] = t.Namespace.Topic(filter)
			}
		}
		// Reading backward from its disconnect finds a sleeping device's messages, however many have followed.
		if !row.Online() && row.DisconnectedAt != 0 {
			q.Until = row.DisconnectedAt + time.Second.Milliseconds()
		}
	}
	if api.MayReadRecorded(ctx) {
		for _, h := range s.Store.Catalogue().Histories {
			q.Streams = append(q.Streams, h.Messages)
		}
	}
	out.HistorySearched = len(q.Streams) > 0
	// The rules may have changed, and a JWT can add others. So all topics come last, and decide what is partial.
	for _, q.Filter = range append(filters, "#") {
		if out.RetainedPartial, err = searchRetained(ctx, s.Store, q.Filter, client, found); err != nil {
			return err
		}
		if !out.HistorySearched {
			continue
		}
		if out.HistoryPartial, err = searchRecorded(ctx, s.History.Read, q, client, found); err != nil {
			return err
		}
	}
	return nil
}

// publishFilters returns some of the filters to which a client's ACL rules let it publish, other than #. In a
// large fleet, they lead straight to its messages. Those that contain its name come first.
func publishFilters(policy *auth.Policy, who auth.Who) []string {
	var own, common []string
	for r := range policy.AppliedRules(who) {
		switch {
		case !r.Allow || r.Action&auth.Publish == 0 || r.Expanded == "" || r.Expanded == "#":
		case r.Expanded != r.Filter:
			own = append(own, r.Expanded)
		default:
			common = append(common, r.Expanded)
		}
	}
	all := slices.Concat(own, common)
	return all[:min(len(all), maxRuleFilters)]
}

// searchRetained adds the client's retained messages that match filter. partial means that it did not read all.
func searchRetained(ctx context.Context, store State, filter, client string, found *topicSet) (partial bool, err error) {
	view, began, read := store.View(), time.Now(), 0
	err = view.Retained(filter, nil, view.Pos(), func(pos session.Pos, m *session.Message) bool {
		if m.Publisher == client {
			found.add(storedTopic(m, store.Wall(m.Stamp), api.SourceRetained), pos)
		}
		read++
		partial = read == maxSearchedMessages || time.Since(began) > searchTimeout || ctx.Err() != nil
		return !partial
	})
	return partial, errors.Join(err, view.Close(), ctx.Err())
}

// searchRecorded adds the client's messages among the newest that match q. partial means that older ones were not read.
func searchRecorded(ctx context.Context, readPage func(fsm.StreamQuery) (fsm.StreamPage, error), q fsm.StreamQuery,
	client string, found *topicSet) (partial bool, err error) {
	q.Backward = true
	id := []byte(client)
	for began, read := time.Now(), 0; ctx.Err() == nil; {
		page, err := readPage(q)
		if err != nil {
			return true, err
		}
		for _, r := range page.Records {
			if !bytes.Contains(r.Body, id) { // most records are of other clients, and need not be decoded
				continue
			}
			m, err := fsm.DecodeMessage(r.Record)
			if err != nil {
				return true, err
			}
			if m.Publisher == client {
				found.add(storedTopic(&m.Message, time.UnixMilli(r.Time), api.SourceHistory), r.Offset.Pos)
			}
		}
		if read += len(page.Records); page.Done || page.Waiting || read >= maxSearchedMessages || time.Since(began) > searchTimeout {
			return !page.Done, nil
		}
		q = q.Continue(page)
	}
	return true, ctx.Err()
}

func storedTopic(m *session.Message, at time.Time, source string) api.DeviceTopic {
	return api.DeviceTopic{Topic: m.Topic, TopicValue: api.TopicValue{Payload: m.Payload, Size: len(m.Payload), At: at, Source: source}}
}
