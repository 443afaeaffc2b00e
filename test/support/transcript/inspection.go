package transcript

import "time"

// RecordHistory notes that the broker now keeps a message history of a filter.
func (r *Recorder) RecordHistory(filter string) { r.Add(Event{Kind: HistorySet, Filter: filter}) }

// Inspection records the response of one node to one query by an operator.
type Inspection struct {
	rec   *Recorder
	node  string
	asked time.Duration
}

// Inspect must be called before the query is sent.
func (r *Recorder) Inspect(node string) Inspection {
	// Adding an event gives a time that is ordered even if a simulated clock stands still.
	return Inspection{r, node, r.Add(Event{Kind: Inspected, Node: node}).At}
}

func (q Inspection) add(e Event) {
	e.Node, e.Due = q.node, q.asked
	q.rec.Add(e)
}

// Stored records the next message of the node's whole history. gap says that the node reported
// missing messages before it.
func (q Inspection) Stored(at Offset, gap bool, topic string, payload []byte) {
	q.add(Event{Kind: Stored, Offset: at, Gap: gap, Topic: topic, Message: messageID(payload), Sum: sum(payload)})
}

// StoredAll records the end of the node's history. gap says that the node reported missing
// messages after the last one.
func (q Inspection) StoredAll(gap bool) { q.add(Event{Kind: StoredAll, Gap: gap}) }

// Answer is what a receipt says.
type Answer string

// The answers that are judged. The others, queued and sent, promise nothing.
const (
	Yes     Answer = "yes"
	No      Answer = "no"
	Unknown Answer = "unknown"
)

// Answered records the receipt of a client for the message at an offset.
func (q Inspection) Answered(client string, at Offset, answer Answer, reason string) {
	q.add(Event{Kind: Answered, Client: client, Offset: at, Answer: answer, Note: reason})
}

// TimelineEntry is an event in the broker's timeline of a device.
type TimelineEntry struct {
	Text    string // all that the node says about it
	Connect bool
}

// Timeline records the whole timeline of a device, oldest event first.
func (q Inspection) Timeline(client string, entries []TimelineEntry) {
	for _, e := range entries {
		q.add(Event{Kind: TimelineEvent, Client: client, Note: e.Text, Present: e.Connect})
	}
	q.add(Event{Kind: TimelineEnd, Client: client})
}
