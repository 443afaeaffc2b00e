package broker

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// ClientState is the current state of one local connection's queues and timers, for the admin API.
type ClientState struct {
	Client   string `json:"client"`
	Listener string `json:"listener"`
	InFlight int    `json:"in_flight"` // sent and not acknowledged
	Incoming int    `json:"incoming"`  // received and not acknowledged
	// Queued and QueuedBytes count the messages that wait in memory.
	Queued      int   `json:"queued"`
	QueuedBytes int   `json:"queued_bytes"`
	Behind      bool  `json:"behind"`        // more messages wait in the session's stored queue
	KeepAlive   int64 `json:"keep_alive_ms"` // as the client asked
	Quiet       int64 `json:"quiet_ms"`      // time since the client last sent anything
	// Subscriptions includes those of a clean session, which are not in the Raft log.
	Subscriptions int `json:"subscriptions"`
	// Totals is nil in the response of a node whose version does not count them.
	Totals *Totals `json:"totals,omitempty"`
}

// ClientStates returns the state of each of the given clients that is connected to this node.
func (b *Broker) ClientStates(ids []string) []ClientState {
	out := make([]ClientState, 0, len(ids))
	now := b.tick.Load()
	for _, id := range ids {
		c := b.findClient(id)
		if c == nil {
			continue
		}
		s := ClientState{
			Client: id, Listener: c.info.Listener, Totals: c.totals.load(),
			KeepAlive: c.keepAlive * 2 / 3 / int64(time.Millisecond),
			Quiet:     max(0, now-c.flow.lastRead.Load()) / int64(time.Millisecond),
		}
		c.mu.Lock()
		o := &c.out
		s.InFlight, s.Incoming = o.inflight.len(), o.countIncomingInflight()
		s.Queued, s.QueuedBytes, s.Behind = o.qos0Count+o.queuedCount(), o.qos0Bytes+o.queueBytes, o.behind
		c.mu.Unlock()
		b.subMu.Lock()
		s.Subscriptions = len(c.subs)
		b.subMu.Unlock()
		out = append(out, s)
	}
	return out
}

// Subscriptions returns the subscriptions of a client that is connected to this node, sorted by filter. It leaves out
// the internal ones of an imported queue.
func (b *Broker) Subscriptions(client string) []session.Subscription {
	c := b.findClient(client)
	if c == nil {
		return nil
	}
	b.subMu.Lock()
	out := make([]session.Subscription, len(c.subs))
	for i, s := range c.subs {
		out[i] = s.Subscription
	}
	b.subMu.Unlock()
	out = slices.DeleteFunc(out, func(s session.Subscription) bool { return fsm.IsDeposit(s.Filter) })
	slices.SortFunc(out, func(a, b session.Subscription) int { return strings.Compare(a.Filter, b.Filter) })
	return out
}

// ClientEvent records that a client connected to this node or disconnected from it.
type ClientEvent struct {
	At        time.Time      `json:"at"`
	Connected bool           `json:"connected"`
	Client    string         `json:"client"`
	User      string         `json:"user"`
	Remote    netip.AddrPort `json:"remote"`
	Reason    string         `json:"reason,omitempty"` // only for a disconnect
}

// maxClientEvents is how many connect and disconnect events are kept for readers that fall behind.
const maxClientEvents = 4096

// recordClientEvent timestamps and stores e. It does not block, so the apply goroutine may call it.
func (b *Broker) recordClientEvent(e ClientEvent) {
	e.At, e.Client = time.Now(), shortenName(e.Client)
	b.clientEvents.add(e)
}

// ClientEvents returns up to limit connect and disconnect events with sequence numbers above after, oldest
// first, and the number of the last one. It waits for an event until ctx ends. missed counts those that were
// already discarded. If after is 1<<63, it returns just the latest number, at once.
func (b *Broker) ClientEvents(ctx context.Context, after uint64, limit int) (events []ClientEvent, last uint64, missed uint64) {
	return b.clientEvents.readAfter(ctx, after, limit)
}

// describeDisconnect returns the text for ClientEvent.Reason. The connection must be closing.
func (c *client) describeDisconnect(sessionLost bool) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch reason := c.out.end.reason; {
	case c.in.gotDisconnect && !sessionLost:
		return "the client disconnected"
	case reason == codec.ReasonSessionTakenOver:
		return "taken over by a newer connection"
	case reason == codec.ReasonAdministrativeAction:
		return "ended by an operator"
	case reason == codec.ReasonNotAuthorized:
		return "not authorized any more"
	case reason == codec.ReasonKeepAliveTimeout:
		return "silent for longer than its keep alive"
	case reason == codec.ReasonServerShuttingDown || reason == codec.ReasonUseAnotherServer:
		return "sent to another node"
	case reason == codec.ReasonQuotaExceeded:
		return cmp.Or(c.out.end.text, "over a quota")
	case reason != codec.ReasonSuccess && c.out.end.text != "":
		return "protocol error: " + c.out.end.text
	case reason != codec.ReasonSuccess:
		return "closed by the node"
	}
	return "the connection was lost"
}
