package fsm

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Backlog is the size of a client's queue of unacknowledged messages. As for the queue limits, a message counts
// once for each of the session's filters that it matches.
type Backlog struct {
	Client          string
	Messages, Bytes uint64
	Filters         int         // filters with queued messages
	Oldest          session.Pos // position of the oldest queued message; 0 if there is none
	More            bool        // the figures are incomplete, because Backlogs ran out of seeks
	Unlimited       bool        // it is a connector's queue, to which the session limits do not apply
}

// Full reports whether the queue is at one of its limits, so that its oldest messages were or will be dropped.
func (b Backlog) Full(l Limits) bool {
	return !b.Unlimited && (b.Messages > trimTarget(l.MaxMessages) || b.Bytes > trimTarget(l.MaxBytes))
}

// maxBacklogSeeks limits the Pebble seeks of one call of Backlogs. An empty queue costs none.
const maxBacklogSeeks = 20_000

// Backlogs measures the queues of the given clients, with one seek for each filter that has queued messages.
// The seeks are limited, so it starts with the clients that are furthest behind. It may block on the disk.
func (s *Store) Backlogs(clients []string) (out []Backlog, err error) {
	v, err := s.view()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	s.visits.Add(uint64(len(clients)))
	out = make([]Backlog, len(clients))
	var behind []backloggedClient
	for i, name := range clients {
		out[i].Client = name
		if from, ok := v.backlogStart(name); ok {
			behind = append(behind, backloggedClient{i, from})
		}
	}
	if len(behind) == 0 {
		return out, nil
	}
	slices.SortFunc(behind, func(a, b backloggedClient) int { return cmp.Compare(a.from, b.from) })
	it, err := v.snap.NewIter(&pebble.IterOptions{LowerBound: []byte{keyPosting}, UpperBound: []byte{keyPosting + 1}})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	seeks := maxBacklogSeeks
	for _, c := range behind {
		if err := v.measureBacklog(it, &out[c.index], &seeks); err != nil {
			return nil, err
		}
	}
	return out, nil
}

type backloggedClient struct {
	index int         // in the argument of Backlogs
	from  session.Pos // its queued messages come after this position
}

// eachBackloggedFilter calls f for each filter with messages queued for the client, and the position after which
// they start. It omits the jobs that belong to a share group. It reads only memory.
func (v *view) eachBackloggedFilter(client string, f func(*sess, *filter, session.Pos)) {
	for _, name := range v.visible.queueSessions(client) {
		o := v.visible.session(name)
		if o == nil {
			continue
		}
		for _, n := range o.subList() {
			from := max(n.since, o.cursorPos())
			if n.hasQueue() && session.Pos(n.filter.lastPos.Load()) > from && !v.belongsToGroup(o, n) {
				f(o, n.filter, from)
			}
		}
	}
}

// belongsToGroup reports whether a subscription has the jobs of an offline member. Those go to the next worker, so from
// LevelV070 an operator does not see them as its queue.
func (v *view) belongsToGroup(s *sess, n *sub) bool {
	return v.visible.reached >= LevelV070 && n.isShared() && !s.isPlaceholder() && s.owner.Load() == nil
}

// ListingView is View for an operator. Its queues have the messages that Backlogs and Waiting count.
func (s *Store) ListingView() View {
	out := s.View()
	if v, isOpen := out.(*view); isOpen {
		v.isListing = true
	}
	return out
}

// backlogStart returns the position after which a client's queued messages start. ok is false if it has none.
func (v *view) backlogStart(client string) (oldest session.Pos, ok bool) {
	v.eachBackloggedFilter(client, func(_ *sess, _ *filter, from session.Pos) {
		if !ok || from < oldest {
			oldest, ok = from, true
		}
	})
	return oldest, ok
}

// measureBacklog fills in b with the sum of the queues of its client.
func (v *view) measureBacklog(it *pebble.Iterator, b *Backlog, seeksLeft *int) (err error) {
	of, _ := v.visible.connectorForClient(b.Client)
	b.Unlimited = of != nil
	v.eachBackloggedFilter(b.Client, func(s *sess, f *filter, from session.Pos) {
		if *seeksLeft <= 0 {
			b.More = true
		} else if err == nil {
			*seeksLeft--
			err = v.measureFilter(it, b, s, f, from)
		}
	})
	return err
}

// measureFilter adds to b the messages that f has queued for s after a position. It takes the difference between
// the running totals of the newest posting and the first unacknowledged one.
func (v *view) measureFilter(it *pebble.Iterator, b *Backlog, s *sess, f *filter, from session.Pos) error {
	newest, newestBytes := f.posted.Load(), f.bytes.Load()
	if !it.SeekGE(postingKey(f.id, from+1)) {
		return it.Error()
	}
	id, p, err := parsePostingKey(it.Key())
	if err != nil || id != f.id {
		return err
	}
	number, sum, err := parseTally(it.Value())
	size := parseExclusiveSize(it.Value())
	if err == nil && size == 0 {
		var m messageSummary
		m, err = v.readMessageSummary(p)
		size = m.size
	}
	if err != nil {
		return err
	}
	messages, queuedBytes := newest+1-min(number, newest), newestBytes+size-min(sum, newestBytes)
	if f.group != nil && !IsDeposit(f.group.text) && !s.isGroupQueue() && v.visible.level >= levelV040 {
		// The totals include what a member has acknowledged out of order. So its postings are counted, which its
		// window keeps few, and their size is estimated.
		held, end := uint64(1), postingKey(f.id+1, 0)
		for held < messages && it.Next() && bytes.Compare(it.Key(), end) < 0 {
			held++
		}
		if held < messages {
			messages, queuedBytes = held, queuedBytes/messages*held
		}
	}
	b.Filters, b.Messages, b.Bytes = b.Filters+1, b.Messages+messages, b.Bytes+queuedBytes
	b.Oldest = min(cmp.Or(b.Oldest, p), p)
	return it.Error()
}

// readMessageSummary returns the size and times of the stored message at p, or zeros if it has been deleted.
func (v *view) readMessageSummary(p session.Pos) (messageSummary, error) {
	o, err := readMessageRecord(v.snap, p, parseMessageSummary)
	if errors.Is(err, errNoMessage) {
		err = nil
	}
	return o, err
}

// maxMomentsBytes limits the total size of the messages that one call of Store.Moments reads.
const maxMomentsBytes = 16 << 20

// Moments returns the cluster time in ms at which each queued message was published, by position. It omits
// messages that have been deleted, and all further ones after it has read 16 MiB.
func (s *Store) Moments(positions []session.Pos) (_ map[session.Pos]int64, err error) {
	v, err := s.view()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	out := map[session.Pos]int64{}
	read := uint64(0)
	for _, p := range positions {
		if _, known := out[p]; known || p == 0 || read > maxMomentsBytes {
			continue
		}
		o, err := v.readMessageSummary(p)
		if err != nil {
			return nil, err
		}
		if o.stamp != 0 {
			out[p] = o.stamp
		}
		read += o.size
	}
	return out, nil
}

// QueueOrder is a sort order for clients: by most queued messages, most queued bytes, or oldest queued message.
type QueueOrder string

// The values of QueueOrder.
const (
	QueueMessages QueueOrder = "queue"
	QueueBytes    QueueOrder = "bytes"
	QueueOldest   QueueOrder = "oldest"
)

// Valid reports whether o is one of the defined orders.
func (o QueueOrder) Valid() bool { return o == QueueMessages || o == QueueBytes || o == QueueOldest }

// rank returns the sort key of b in this order. The highest comes first.
func (o QueueOrder) rank(b Backlog) uint64 {
	switch {
	case o == QueueMessages:
		return b.Messages
	case o == QueueBytes:
		return b.Bytes
	case b.Oldest == 0:
		return 0
	}
	return math.MaxUint64 - uint64(b.Oldest)
}

// Cursor returns the pagination token with which Ranked continues after b.
func (o QueueOrder) Cursor(b Backlog) string { return fmt.Sprintf("%020d %s", o.rank(b), b.Client) }

// Ranked measures the clients' queues with Backlogs, and returns those after the pagination cursor, sorted by o.
func (s *Store) Ranked(clients []string, o QueueOrder, cursor string) ([]Backlog, error) {
	all, err := s.Backlogs(clients)
	if err != nil {
		return nil, err
	}
	last, client, _ := strings.Cut(cursor, " ")
	from, err := strconv.ParseUint(last, 10, 64)
	if err != nil {
		from, client = math.MaxUint64, ""
	}
	all = slices.DeleteFunc(all, func(b Backlog) bool {
		rank := o.rank(b)
		return rank > from || rank == from && b.Client <= client
	})
	slices.SortFunc(all, func(a, b Backlog) int {
		return cmp.Or(cmp.Compare(o.rank(b), o.rank(a)), strings.Compare(a.Client, b.Client))
	})
	return all, nil
}
