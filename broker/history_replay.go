package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// A history replay is a subscription to $history/FROM/+/FILTER. It is also an ordinary subscription, which
// counts towards the limits and appears in listings, but no published topic matches it. This file starts and
// stops replays and reports their cursors, and history_reader.go delivers their messages.

const (
	// maxReplays limits the history replays of one session, so that they can be kept in a list.
	maxReplays = 100
	// locateTimeout limits how long one SUBSCRIBE burst may search the histories for its starting points.
	locateTimeout = 20 * time.Second
)

// These are the values of the metric label "reason" for a refused $history subscription.
const (
	refusedHistoryFilter = "history_filter"
	refusedNotRecorded   = "history_not_recorded"
	refusedUnreadable    = "history_unreadable"
	refusedReplayLimit   = "history_subscriptions"
)

// historyReplay is one $history subscription of a connection. client.mu guards the fields from Subscription on.
type historyReplay struct {
	owner       *clientReplays
	from, inner string
	// at is the position of the replay's Subscribe command, or 0 if the Raft log does not keep its cursor.
	at session.Pos

	session.Subscription
	subackQueued bool
	stopped      bool
	waiting      bool // a history segment must first arrive from another node
	// live is set when every recorded message so far has been read, so the next one is taken from its apply
	// event. Otherwise latest is the newest matching event, which a read must reach.
	live   bool
	latest session.Pos

	// A message moves from the history to ready, and from there to sent until it is acknowledged.
	// head is the cursor after the last message that was read.
	head     playback.Cursor
	ready    fifo[readyRecord]
	sent     fifo[*replayAck]
	reported playback.Cursor

	checkedWith *cachedPermissions // the permissions from which allowed was computed
	allowed     bool
}

// replayAck tracks a history replay's message until it is acknowledged. before is the cursor just before it.
type replayAck struct {
	replay *historyReplay
	topic  string // of the recorded message
	before playback.Cursor
	done   bool
}

// isPermitted reports whether the current ACL rules allow the replay. The caller holds client.mu.
func (p *historyReplay) isPermitted() bool {
	if r := p.owner.conn.permissions(); r != p.checkedWith {
		p.checkedWith, p.allowed = r, r.MaySubscribe(p.Filter) && r.MaySubscribe(p.inner)
	}
	return p.allowed
}

// replayRequester is the reader of a client that subscribes to $history.
type replayRequester interface {
	blockableReader
	permissions() *cachedPermissions
	hasTooManyLevels(topic string) bool
	deniedReasonCode() byte
	awaitProposals()
	currentReplays() *clientReplays
	ensureReplays() *clientReplays
}

// replayChecker validates the $history filters of one SUBSCRIBE burst, which share a limit and a deadline.
type replayChecker struct {
	c        replayRequester
	b        *Broker
	refuse   func(reason, filter string, detail ...any)
	added    int
	deadline time.Time
}

// checkRequest validates a $history filter and stores its starting cursor in r. It returns 0, or the SUBACK
// reason code of the refusal. It may block on the disk.
func (q *replayChecker) checkRequest(r *filterRequest) (reason byte) {
	c := q.c
	text, inner, err := playback.Split(r.Filter)
	var from playback.From
	if r.shared {
		err = playback.ErrShared
	} else if err == nil {
		from, err = playback.ParseFrom(text, time.Now())
	}
	if err == nil {
		err = topics.ValidFilter(r.Filter)
	}
	exists, count := c.currentReplays().has(r.Filter)
	switch {
	case err != nil:
		q.refuse(refusedHistoryFilter, r.Filter, "err", err)
		return codec.ReasonTopicFilterInvalid
	case c.hasTooManyLevels(inner):
		q.refuse(refusedLevels, r.Filter)
		return codec.ReasonTopicFilterInvalid
	case !c.permissions().MaySubscribe(r.Filter):
		q.refuse(refusedSubscribe, r.Filter, "needs", "a rule such as allow subscribe $history/#")
		return c.deniedReasonCode()
	case !c.permissions().MaySubscribe(inner):
		q.refuse(refusedSubscribe, r.Filter, "needs", shortenTopic(inner))
		return c.deniedReasonCode()
	case exists:
		return 0 // An existing replay keeps its cursor.
	case count+q.added >= maxReplays:
		q.refuse(refusedReplayLimit, r.Filter)
		return codec.ReasonQuotaExceeded
	}
	start, err := q.locateStart(inner, from)
	switch {
	case errors.Is(err, playback.ErrNotRecorded):
		q.refuse(refusedNotRecorded, r.Filter)
	case errors.Is(err, context.Canceled): // The client has disconnected.
	case err != nil:
		q.refuse(refusedUnreadable, r.Filter, "err", err)
	default:
		r.start = &start
		q.added++
		return 0
	}
	return codec.ReasonUnspecifiedError
}

// locateStart returns the history cursor at which a replay of the filter inner starts. It blocks the reader.
func (q *replayChecker) locateStart(inner string, from playback.From) (playback.Cursor, error) {
	c, source := q.c, q.b.deps.History
	if source == nil {
		return playback.Cursor{}, playback.ErrNotRecorded
	}
	if err := source.Check(inner); err != nil {
		return playback.Cursor{}, err
	}
	c.awaitProposals() // The client's earlier messages must be in the history first.
	defer c.markReaderBlocked()()
	if q.deadline.IsZero() {
		q.deadline = time.Now().Add(locateTimeout)
	}
	ctx, cancel := context.WithDeadline(q.b.ctx, q.deadline)
	defer cancel()
	if !c.ensureReplays().cancelOnClose(cancel) {
		return playback.Cursor{}, context.Canceled
	}
	return source.Locate(ctx, []string{inner}, from, 0)
}

// cancelOnClose arranges for cancel, which aborts the search for a replay's start, to be called when the
// connection closes. It returns false if it is already closing.
func (pl *clientReplays) cancelOnClose(cancel context.CancelFunc) bool {
	pl.cond.L.Lock()
	defer pl.cond.L.Unlock()
	pl.cancelSearch = cancel
	return !pl.conn.isClosingLocked()
}

// has reports whether the client has a history replay with this filter, and how many it has in all.
func (pl *clientReplays) has(filter string) (exists bool, count int) {
	if pl == nil {
		return false, 0
	}
	pl.cond.L.Lock()
	defer pl.cond.L.Unlock()
	return pl.find(filter) != nil, len(pl.all)
}

// startReplays starts or updates the history replays among subscriptions that have become active. at is the
// position of their Subscribe command, or 0 if they are not in the Raft log.
func (c *client) startReplays(reqs []*filterRequest, at session.Pos) {
	for _, r := range reqs {
		if !r.history {
			continue
		}
		p := fsm.Playback{Subscription: r.Subscription, At: at}
		if r.start != nil {
			p.Cursor = *r.start
		}
		c.ensureReplays().put(p, false)
	}
}

// put adds a history replay, or updates only the options of an existing one. A resumed replay comes from
// the stored session, and does not wait for a SUBACK.
func (pl *clientReplays) put(want fsm.Playback, resumed bool) {
	from, inner, err := playback.Split(want.Subscription.Filter)
	if err != nil {
		return // checkRequest has already validated the filter.
	}
	pl.b.historySubs.mu.Lock()
	defer pl.b.historySubs.mu.Unlock()
	pl.cond.L.Lock()
	defer pl.cond.L.Unlock()
	if pl.conn.isClosingLocked() {
		return
	}
	if p := pl.find(want.Subscription.Filter); p != nil {
		p.Subscription = want.Subscription
		return
	}
	p := &historyReplay{owner: pl, from: from, inner: inner, at: want.At, Subscription: want.Subscription}
	p.subackQueued, p.head, p.reported = resumed, want.Cursor, want.Cursor
	pl.all = append(pl.all, p)
	pl.b.historySubs.add(p)
	pl.startReading()
}

// grantedReplayFilters returns the $history filters among reqs that were not refused.
func grantedReplayFilters(reqs []filterRequest) (filters []string) {
	for i := range reqs {
		if reqs[i].history && reqs[i].reason < 0x80 {
			filters = append(filters, reqs[i].Filter)
		}
	}
	return filters
}

// unblock lets history replays start to deliver, now that their SUBACK is queued. The caller holds client.mu.
func (pl *clientReplays) unblock(filters []string) {
	for _, filter := range filters {
		if p := pl.find(filter); p != nil {
			p.subackQueued = true
			pl.startReading()
		}
	}
}

// stop ends the history replay of a filter that is being unsubscribed, if there is one.
func (pl *clientReplays) stop(filter string) {
	if pl != nil && playback.HasHistoryPrefix(filter) {
		pl.stopIf(func(p *historyReplay) bool { return p.Filter == filter })
	}
}

// stopAll ends the history replays of a connection that no longer receives messages.
func (pl *clientReplays) stopAll() {
	if _, count := pl.has(""); count > 0 {
		pl.stopIf(func(*historyReplay) bool { return true })
	}
}

func (pl *clientReplays) stopIf(which func(*historyReplay) bool) {
	pl.b.historySubs.mu.Lock()
	defer pl.b.historySubs.mu.Unlock()
	pl.cond.L.Lock()
	defer pl.cond.L.Unlock()
	pl.all = slices.DeleteFunc(pl.all, func(p *historyReplay) bool {
		if p.stopped = which(p); p.stopped {
			p.rewind()
			pl.b.historySubs.remove(p)
		}
		return p.stopped
	})
	pl.conn.updateBacklog()
	pl.startReading()
}

// cursor returns where a later connection would continue: before the first unacknowledged message.
func (p *historyReplay) cursor() playback.Cursor {
	switch {
	case p.sent.len() > 0:
		return (*p.sent.at(0)).before
	case p.ready.len() > 0:
		return p.ready.at(0).Before()
	}
	p.skipUnmatched()
	return p.head
}

// settle advances a replay when its message is acknowledged, or written at QoS 0. The caller holds client.mu.
func (m *replayAck) settle() {
	m.done = true
	p := m.replay
	for p.sent.len() > 0 && (*p.sent.at(0)).done {
		p.sent.pop()
	}
	p.scheduleProgress()
}

// scheduleProgress schedules a report of the cursor, if the Raft log keeps it. The caller holds client.mu.
func (p *historyReplay) scheduleProgress() {
	if p.at != 0 && !p.stopped {
		p.owner.conn.noteProgress()
	}
}

// takeCursors returns the stored replays' cursors that have moved since the last report, or all of them, and
// marks them as reported. The caller holds client.mu.
func (pl *clientReplays) takeCursors(all bool) (list []*logpb.PlaybackProgress) {
	if pl == nil {
		return nil
	}
	for _, p := range pl.all {
		if now := p.cursor(); p.at != 0 && (all || now != p.reported) {
			p.reported = now
			list = append(list, &logpb.PlaybackProgress{Filter: p.Filter, Playback: fsm.PlaybackRecord(p.at, now)})
		}
	}
	return list
}

// retryReport schedules another report of history replay cursors that did not reach the Raft log.
func (pl *clientReplays) retryReport(list []*logpb.PlaybackProgress) {
	if pl == nil {
		return
	}
	pl.cond.L.Lock()
	defer pl.cond.L.Unlock()
	for _, lost := range list {
		if p := pl.find(lost.Filter); p != nil {
			p.reported = playback.Cursor{}
			p.scheduleProgress()
		}
	}
}
