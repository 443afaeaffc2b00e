package broker

import "sync/atomic"

// connTotals counts the traffic of one connection. Messages and bytes are added once for each read or write
// of the socket, together with the node's counters.
type connTotals struct {
	messagesIn, bytesIn, droppedIn    atomic.Int64
	messagesOut, bytesOut, droppedOut atomic.Int64
}

// Totals is the traffic of a connection since it began. In is from the client, and out is to it.
type Totals struct {
	MessagesIn  int64 `json:"messages_in"`
	MessagesOut int64 `json:"messages_out"`
	BytesIn     int64 `json:"bytes_in"`
	BytesOut    int64 `json:"bytes_out"`
	DroppedIn   int64 `json:"dropped_in"`
	DroppedOut  int64 `json:"dropped_out"`
}

func (t *connTotals) load() *Totals {
	return &Totals{
		MessagesIn: t.messagesIn.Load(), BytesIn: t.bytesIn.Load(), DroppedIn: t.droppedIn.Load(),
		MessagesOut: t.messagesOut.Load(), BytesOut: t.bytesOut.Load(), DroppedOut: t.droppedOut.Load(),
	}
}

// countDroppedIn counts a message of the client that was not published, for the connection and the node.
func (c *client) countDroppedIn(reason string) {
	c.totals.droppedIn.Add(1)
	c.b.m.countDropped(reason, 1)
}

// countDroppedOut counts n messages that are not delivered to the client, for the connection and the node.
func (c *client) countDroppedOut(reason string, n int) {
	c.totals.droppedOut.Add(int64(n))
	c.b.m.countDropped(reason, n)
	switch reason {
	case dropTooLarge:
		c.addToReport(&c.droppedLarge, n)
	case dropDenied:
		c.addToReport(&c.droppedDenied, n)
	}
}
