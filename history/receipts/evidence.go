package receipts

import (
	"context"
	"slices"
	"sort"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// evidence is what one history's receipts stream holds about the client, from the first message of the page
// on: session events, delivery reports, moves of shared messages, and restores. It is read on demand.
type evidence struct {
	*request
	history *fsm.History

	events     *topicReader
	periods    []*period
	openEvents []event // the events after the last of periods

	reports    *topicReader
	outcomes   map[session.Pos][]outcome // has a key for each message of the page
	cursor     session.Pos               // the highest session cursor in any report
	missing    []session.Span            // inclusive ranges whose outcomes were discarded
	lateEpochs map[uint64]bool           // epochs of lost connections that made a final report

	moveLog *topicReader
	moves   map[session.Pos][]sharedMove
	// requeueLog has the moves between the queues of share groups, and requeued a message's positions in those.
	requeueLog *topicReader
	requeued   map[session.Pos][]session.Pos

	restores    *topicReader
	lastRestore session.Pos // when the cluster was last restored or recovered
	cachedTrim  *event      // the last result of findGlobalTrim
}

// event is a recorded change of the client's connection, session or queue, with its wall time in ms.
type event struct {
	*logpb.ReceiptEvent
	time int64
}

func (e event) is(kind fsm.ReceiptEventKind) bool { return fsm.ReceiptEventKind(e.Kind) == kind }

// endsPeriod reports whether e is the end of a connection or of a session.
func endsPeriod(e *logpb.ReceiptEvent) bool {
	return event{ReceiptEvent: e}.is(fsm.ReceiptDisconnected) || event{ReceiptEvent: e}.is(fsm.ReceiptSessionEnded)
}

// period is a span of a client's timeline: a time offline, followed by at most one connection. The embedded
// event ends it and lists all subscriptions. For the current period, that event describes the present state.
type period struct {
	event
	during  []event
	current bool
}

// outcome is a reported delivery result, such as sent or acknowledged, with the connection that reported it.
type outcome struct {
	*logpb.ReceiptOutcome
	epoch      uint64
	user, node string
}

func (o outcome) is(kind fsm.Outcome) bool { return o.Kind == uint32(kind) }

// sharedMove records that a message of a shared subscription passed to or from this client, at position at.
type sharedMove struct {
	*logpb.ReceiptMove
	at   uint64
	time int64
}

// addMessage selects a message whose outcomes are to be collected. The oldest must be added first.
func (e *evidence) addMessage(pos session.Pos) {
	if e.outcomes == nil {
		e.outcomes, e.moves, e.lateEpochs = map[session.Pos][]outcome{}, map[session.Pos][]sharedMove{}, map[uint64]bool{}
		stream := e.history.Receipts
		e.events = newTopicReader(stream, fsm.ReceiptEventsTopic(e.Client), pos, e.addEvent)
		e.reports = newTopicReader(stream, e.Client, pos, e.addReport)
		e.moveLog = newTopicReader(stream, fsm.ReceiptMovesTopic(e.Client), pos, e.addMoves)
		e.requeued = map[session.Pos][]session.Pos{}
		e.requeueLog = newTopicReader(stream, fsm.ReceiptMovesTopic(""), pos, e.addRequeued)
		e.restores = newTopicReader(stream, fsm.ReceiptRestoresTopic, pos, func(rec fsm.StreamRecord) error {
			e.lastRestore = rec.Offset.Pos
			return nil
		})
	}
	e.outcomes[pos] = nil
}

func (e *evidence) addEvent(rec fsm.StreamRecord) error {
	ev := event{new(logpb.ReceiptEvent), rec.Time}
	if err := decodeBody(rec, ev.ReceiptEvent); err != nil {
		return err
	}
	if endsPeriod(ev.ReceiptEvent) {
		e.periods, e.openEvents = append(e.periods, &period{event: ev, during: e.openEvents}), nil
	} else {
		e.openEvents = append(e.openEvents, ev)
	}
	return nil
}

func (e *evidence) addReport(rec fsm.StreamRecord) error {
	b := new(logpb.ReceiptBatch)
	if err := decodeBody(rec, b); err != nil {
		return err
	}
	for _, o := range b.Outcomes {
		list, wanted := e.outcomes[session.Pos(o.Pos)]
		if wanted && !slices.ContainsFunc(list, func(had outcome) bool { return had.epoch == b.Epoch && had.Number == o.Number }) {
			e.outcomes[session.Pos(o.Pos)] = append(list, outcome{o, b.Epoch, b.User, b.Node})
		}
	}
	e.cursor = max(e.cursor, session.Pos(b.Cursor))
	if b.MissingTo != 0 {
		e.missing = append(e.missing, session.Span{From: session.Pos(b.MissingFrom), To: session.Pos(b.MissingTo)})
	}
	if b.Late {
		e.lateEpochs[b.Epoch] = true
	}
	return nil
}

func (e *evidence) addMoves(rec fsm.StreamRecord) error {
	return e.eachMove(rec, func(pos session.Pos, m sharedMove) { e.moves[pos] = append(e.moves[pos], m) })
}

func (e *evidence) addRequeued(rec fsm.StreamRecord) error {
	return e.eachMove(rec, func(pos session.Pos, m sharedMove) {
		e.requeued[pos] = append(e.requeued[pos], session.Pos(m.Queued))
	})
}

// eachMove calls f for the moves in a record that concern a message of the page.
func (e *evidence) eachMove(rec fsm.StreamRecord, f func(session.Pos, sharedMove)) error {
	ev := new(logpb.ReceiptEvent)
	if err := decodeBody(rec, ev); err != nil {
		return err
	}
	for _, m := range ev.Moves {
		if _, wanted := e.outcomes[session.Pos(m.Pos)]; wanted {
			f(session.Pos(m.Pos), sharedMove{m, ev.At, rec.Time})
		}
	}
	return nil
}

// nthPeriod reads events up to the i-th period and returns it, or the current one if there are fewer.
func (e *evidence) nthPeriod(ctx context.Context, i int) (*period, error) {
	if err := e.events.readUntil(ctx, e.request, func() bool { return i < len(e.periods) }); err != nil {
		return nil, err
	}
	if n := len(e.periods); i >= n && (n == 0 || !e.periods[n-1].current) {
		e.periods = append(e.periods, &period{event: event{ReceiptEvent: e.Now}, during: e.openEvents, current: true})
	}
	return e.periods[min(i, len(e.periods)-1)], nil
}

// periodAt returns the period that contains a position, and its index.
func (e *evidence) periodAt(ctx context.Context, pos session.Pos) (*period, int, error) {
	for i := sort.Search(len(e.periods), func(i int) bool { return e.periods[i].At >= uint64(pos) }); ; i++ {
		if p, err := e.nthPeriod(ctx, i); err != nil || p.current || p.At >= uint64(pos) {
			return p, i, err
		}
	}
}

// findOutcome returns the first outcome of a kind that has been read for a message, or nil.
func (e *evidence) findOutcome(m *message, kind fsm.Outcome) *outcome {
	list := e.outcomes[m.pos]
	if i := slices.IndexFunc(list, func(o outcome) bool { return o.is(kind) }); i >= 0 {
		return &list[i]
	}
	return nil
}

// findGlobalTrim returns the first trim of all sessions' queues that dropped pos, no later than until, or
// nil. Each such trim reaches further than the last, and there may be one per second, so it bisects.
func (e *evidence) findGlobalTrim(ctx context.Context, pos session.Pos, until uint64) (*event, error) {
	if t := e.cachedTrim; t != nil && t.From < uint64(pos) && uint64(pos) <= t.To && t.At <= until {
		return t, nil
	}
	var found *event
	for low, high, from := pos, session.Pos(until)+1, pos; low <= high; from = low + (high-low)/2 {
		var probe *event
		t := newTopicReader(e.history.Receipts, fsm.ReceiptTrimsTopic, from, func(rec fsm.StreamRecord) error {
			if probe != nil && probe.To >= uint64(pos) {
				return nil
			}
			probe = &event{new(logpb.ReceiptEvent), rec.Time}
			return decodeBody(rec, probe.ReceiptEvent)
		})
		t.query.Limit, t.query.Before = 64, fsm.Offset{Pos: high + 1}
		if err := t.readUntil(ctx, e.request, func() bool { return probe != nil }); err != nil {
			return nil, err
		}
		switch {
		case probe == nil || probe.At > until:
			high = from - 1
		case probe.To >= uint64(pos):
			found, high = probe, from-1
		default:
			low = t.readTo + 1
		}
	}
	if found != nil {
		found.From, e.cachedTrim = uint64(pos)-1, found
	}
	return found, nil
}
