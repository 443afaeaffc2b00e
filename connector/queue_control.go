package connector

import (
	"bytes"
	"errors"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// This file builds the commands with which an operator manages a connector's queue. Each lists the positions
// of its messages, so applying it late or twice moves no other messages.

// Limits on the messages that one command moves.
const (
	maxStepMessages = 1000
	maxStepBytes    = 1 << 20
)

const skipReason = "set aside by an operator"

func noteCommand(rec *logpb.Connector, n *logpb.ConnectorNote) *logpb.Item {
	n.Name, n.Version = rec.Put.Name, rec.Version
	return &logpb.Item{Kind: &logpb.Item_ConnectorNote{ConnectorNote: n}}
}

// PauseCommand returns the Raft command that pauses or resumes a connector.
func PauseCommand(rec *logpb.Connector, paused bool) *logpb.Item {
	return noteCommand(rec, &logpb.ConnectorNote{Paused: &paused})
}

// QueueStep is one Raft command of a skip or retry, which moves messages between the main and the rejected queue.
type QueueStep struct {
	Command *logpb.Item // nil if there is nothing to propose
	// Moved counts the messages that change queues, and Kept those that stay in the rejected queue.
	Moved, Kept int
	// Full explains why the next message does not fit into the destination queue, or is empty.
	Full string
}

// queueHead returns at most limit of a session's oldest messages up to upTo, as many as fit into one QueueStep.
func (m *Manager) queueHead(client string, limit int, upTo session.Pos) ([]fsm.Queued, error) {
	view := m.Store.View()
	all, err := view.Queue(nil, client, 0, min(limit, maxStepMessages))
	n := 0
	for size := 0; n < len(all) && size < maxStepBytes && all[n].Pos <= upTo; n++ {
		size += all[n].Message.Size()
	}
	return all[:n], errors.Join(err, view.Close())
}

// SkipStep returns a QueueStep that moves at most limit of the oldest messages, up to upTo, to the rejected queue.
func (m *Manager) SkipStep(rec *logpb.Connector, limit int, upTo session.Pos) (step QueueStep, err error) {
	name := rec.Put.Name
	all, err := m.queueHead(fsm.ConnectorClient(name), limit, upTo)
	if err != nil || len(all) == 0 {
		return QueueStep{}, err
	}
	free, err := m.queueCapacity(rec, fsm.RefusedClient(name))
	if err != nil {
		return step, err
	}
	s := new(logpb.Settlement)
	for _, q := range all {
		one := rejectedMessage{Message: sink.FromQueue(q.Pos, q.Message, fsm.RefusedClient(name)), reason: skipReason}
		if m.specOf(rec).MQTT != nil {
			one.QoS = min(one.QoS, q.Subscriptions[0].QoS)
		}
		r := m.newRejection(name, one, q.Pos)
		if step.Full = free.reserve(r.Refused.GetTopic(), r.Refused.GetPayload(), r.Refused.GetProperties()); step.Full != "" {
			break
		}
		s.UpTo, s.Rejected = uint64(q.Pos), append(s.Rejected, r)
	}
	if step.Moved = len(s.Rejected); step.Moved > 0 {
		step.Command = noteCommand(rec, &logpb.ConnectorNote{Settlement: s})
	}
	return step, nil
}

// RetryStep returns a QueueStep that moves the oldest rejected messages up to upTo to the end of the main queue, as
// many as fit. A bridge's incoming messages, and those that no outgoing rule matches, stay rejected. So do requests,
// which would be sent after their deadline.
func (m *Manager) RetryStep(rec *logpb.Connector, upTo session.Pos) (step QueueStep, err error) {
	retrier := fsm.RefusedClient(rec.Put.Name)
	all, err := m.queueHead(retrier, maxStepMessages, upTo)
	if err != nil || len(all) == 0 {
		return step, err
	}
	free, err := m.queueCapacity(rec, fsm.ConnectorClient(rec.Put.Name))
	if err != nil {
		return step, err
	}
	note, bridge := new(logpb.ConnectorNote), m.specOf(rec).MQTT
	for _, q := range all {
		r := decodeRejected(q)
		again := &logpb.Deposit{Topic: r.Topic, Payload: r.Payload, Properties: r.Properties, Qos: uint32(r.QoS), Retain: r.Retain, Publisher: retrier}
		stays := r.Topic == "" || r.Deadline != 0 || bridge != nil && (r.inbound || !hasOutRule(bridge.Topics, r.Topic))
		switch {
		case stays:
			again = &logpb.Deposit{Topic: q.Message.Topic, Payload: r.Payload, Properties: q.Message.Properties, Qos: 1}
			step.Kept++
		case bridge != nil:
			again.Retain = r.Retain && m.isStillRetained(&r.Message.Message)
		default:
			again.Properties = sink.RedeliveryProperties(&r.Message)
		}
		if !stays {
			if step.Full = free.reserve(again.Topic, again.Payload, again.Properties); step.Full != "" {
				break
			}
		}
		note.Retries = append(note.Retries, &logpb.Retry{At: uint64(q.Pos), Message: again, Stays: stays})
	}
	if len(note.Retries) > 0 {
		step.Command, step.Moved = noteCommand(rec, note), len(note.Retries)-step.Kept
	}
	return step, nil
}

func hasOutRule(rules spec.Rules, topic string) bool {
	_, _, ok := rules.Map(spec.Out, topic)
	return ok
}

// isStillRetained reports whether msg matches the current retained state of its topic. Otherwise a retry must
// clear its retain flag, so that it does not replace a newer retained message on the remote broker.
func (m *Manager) isStillRetained(msg *session.Message) bool {
	if now := m.retainedMessage(msg.Topic); now != nil {
		return bytes.Equal(now.Payload, msg.Payload)
	}
	return len(msg.Payload) == 0
}
