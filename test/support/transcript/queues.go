package transcript

import "strings"

// These methods record what no client can see: the ACL rules, and what the cluster has done to its queues. The judge
// excuses a missing message only with such a record.

// RecordDenied notes that the ACL rules keep a client from reading the topics of a filter, for the whole run.
func (r *Recorder) RecordDenied(client, filter string) {
	r.Add(Event{Kind: ReadDenied, Client: client, Filter: filter})
}

// RecordSetAside notes that the share group with a filter lists a message as set aside, and the cause that it gives.
func (r *Recorder) RecordSetAside(filter, cause, topic string, payload []byte) {
	r.Add(Event{Kind: SetAside, Filter: filter, Note: cause, Topic: topic, Message: messageID(payload), Sum: sum(payload)})
}

// RecordRetry notes that all messages that were recorded as set aside by the group with a filter are about to be retried.
func (r *Recorder) RecordRetry(filter string) { r.Add(Event{Kind: Retried, Filter: filter}) }

// RecordFullQueues notes the filters of all share groups that a node takes for full from now on.
func (r *Recorder) RecordFullQueues(node string, filters []string) {
	r.Add(Event{Kind: QueuesFull, Node: node, Note: strings.Join(filters, " ")})
}

// Trim is what one command of the Raft log drops from one queue.
type Trim struct {
	// Client is the ID of the session. Group is set instead if the queue is a share group's.
	Client, Group string
	Reason        string // as in the metric of dropped messages
	UpTo          Position
	Counted       int // how many messages the leader has reported as dropped
	// Queue is what the queue held just before the command.
	Queue []QueuedMessage
}

// QueuedMessage is a message in the queue of a session.
type QueuedMessage struct {
	Pos     Position
	Payload []byte
}

// RecordTrim notes a trim. Calls must not be concurrent.
func (r *Recorder) RecordTrim(t Trim) {
	r.Add(Event{Kind: Trimmed, Client: t.Client, Filter: t.Group, Note: t.Reason, Offset: Offset{Pos: t.UpTo}, Count: t.Counted})
	for _, m := range t.Queue {
		r.Add(Event{Kind: WasQueued, Client: t.Client, Message: messageID(m.Payload), Offset: Offset{Pos: m.Pos}})
	}
}
