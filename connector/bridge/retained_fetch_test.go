package bridge

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// smallQueue is a broker with the retained messages a/0 to a/49. It drops what exceeds a limit from
// its answer to each SUBSCRIBE.
type smallQueue struct {
	limit, listLimit int  // for the bridge, and for any other client
	oneSession       bool // every login gets the bridge's session
	bridge           *end
	id               uint16
}

const smallQueueValues = 50

func (q *smallQueue) handle(e *end, p *rawmqtt.Packet) bool {
	switch {
	case p.Type == rawmqtt.CONNECT && q.bridge == nil:
		q.bridge = e
		return false
	case p.Type == rawmqtt.CONNECT:
		e.out <- rawmqtt.ConnackPacket(e.Version, q.oneSession, 0)
		return true
	case p.Type != rawmqtt.SUBSCRIBE:
		return false
	}
	e.out <- rawmqtt.SubackPacket(e.Version, rawmqtt.SUBACK, p.ID, slices.Repeat([]byte{p.Subscriptions[0].Options & 3}, len(p.Subscriptions))...)
	room := q.listLimit
	if e == q.bridge {
		room = q.limit
	}
	for _, s := range p.Subscriptions {
		for i := range smallQueueValues {
			if topic := fmt.Sprint("a/", i); room > 0 && topics.Match(s.Filter, topic) && s.Options>>4 != 2 {
				room, q.id = room-1, q.id+1
				e.out <- rawmqtt.Publish{Topic: topic, Payload: []byte("v"), QoS: s.Options & 3, ID: q.id, Retain: true}.Packet(e.Version)
			}
		}
	}
	return true
}

// connect returns how many retained messages the cluster has afterwards, and the bridge's problem.
func (q *smallQueue) connect(r *rig) (values int, problem error) {
	r.t.Helper()
	r.cut()
	r.with(func() { q.bridge, r.quirk = nil, q.handle })
	r.mustConnect()
	if err := r.after(10 * time.Second); err != nil {
		r.t.Fatal(err)
	}
	r.with(func() { r.far, values, problem = q.bridge, len(r.values), r.problem })
	return values, problem
}

func TestDroppedReplayIsFetched(t *testing.T) {
	for _, keys := range []string{"version: 5, topics: [a/# in 1]", "version: 5, topics: [a/+ both 2]", "version: 3.1.1, topics: [a/# in 1]"} {
		rigged(t, "window: 10, "+keys, func(r *rig) {
			values, problem := (&smallQueue{limit: 15, listLimit: 100}).connect(r)
			if values != smallQueueValues || problem != nil || len(r.seen) != smallQueueValues || len(r.RemoteState().Filters) != 1 {
				t.Errorf("%s: %d values in %d messages, problem %v, filters %q", keys, values, len(r.seen), problem, r.RemoteState().Filters)
			}
		})
	}
}

func TestCutListIsReportedUntilItIsComplete(t *testing.T) {
	// With a limit of 50, only the topic that marks the end is dropped.
	for _, limit := range []int{30, smallQueueValues} {
		rigged(t, "window: 10, topics: [a/# in 1]", func(r *rig) {
			q := &smallQueue{limit: 15, listLimit: limit}
			for range 2 {
				values, problem := q.connect(r)
				if r.says(problem, "max_queued_messages"); values != limit {
					t.Errorf("%d values, want the %d that were listed", values, limit)
				}
				r.cut()
				r.progress, r.backlog, r.History = resendProgress{}, retainedBacklog{}, new(RetainedHistory) // Another node takes over.
			}
			q.listLimit = 100
			if values, problem := q.connect(r); values != smallQueueValues || problem != nil || len(r.seen) != smallQueueValues {
				t.Errorf("%d values in %d messages, problem %v", values, len(r.seen), problem)
			}
		})
	}
}

func TestBrokerWithOneSessionPerUser(t *testing.T) {
	rigged(t, "window: 10, topics: [a/# in 1]", func(r *rig) {
		_, problem := (&smallQueue{limit: 15, oneSession: true}).connect(r)
		r.says(problem, "may be missing")
		r.says(problem, "second connection")
	})
}

func TestTopicRecord(t *testing.T) {
	rigged(t, "topics: [a/# both 2]", func(r *rig) {
		writes := 0
		record := TopicRecord{Store: r, Retain: func(_ context.Context, topic string, payload []byte) error {
			writes++
			r.store(&session.Message{Topic: topic, Payload: payload, Retain: true})
			return nil
		}}
		update := func(wantWrites int) topicSet {
			t.Helper()
			writes = 0
			if err := record.Update(t.Context(), spec.Rules{{Pattern: "$aws/#"}}, 0); err != nil || writes != wantWrites {
				t.Fatalf("%d writes, want %d: %v", writes, wantWrites, err)
			}
			set, err := record.load()
			if err != nil {
				t.Fatal(err)
			}
			return set
		}
		if len(update(1)) == 0 {
			t.Error("a move without retained messages left no record")
		}
		for i := range maxRecordBytes / 8 {
			r.publish(fmt.Sprint("a/", i), "v", 0, true)
		}
		r.publish("$aws/a", "v", 0, true)
		update(2)
		r.publish("a/1", "", 0, true)
		if set := update(0); !set.has("a/1") || !set.has("$aws/a") || set.has("b") {
			t.Errorf("deleted %v, $aws %v, never set %v", set.has("a/1"), set.has("$aws/a"), set.has("b"))
		}
	})
}
