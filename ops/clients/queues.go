package clients

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// maxExactCountPerPage limits the queued messages that FillQueues counts one by one.
const maxExactCountPerPage = 10 * api.MaxWaiting

// FillQueues sets the Queue field of each session: the number, size and age of its queued messages.
func (s *Service) FillQueues(ctx context.Context, page []api.SessionState) error {
	if err := s.fillStoredQueues(ctx, page); err != nil {
		return err
	}
	return s.omitAllExpired(page, false)
}

// fillStoredQueues is FillQueues with the expired messages included.
func (s *Service) fillStoredQueues(ctx context.Context, page []api.SessionState) error {
	names := make([]string, len(page))
	for i, sess := range page {
		names[i] = sess.Client
	}
	all, err := s.Store.Backlogs(names)
	if err != nil {
		return err
	}
	first := make([]session.Pos, len(all))
	for i, b := range all {
		first[i] = b.Oldest
	}
	moments, err := s.Store.Moments(first)
	if err != nil {
		return err
	}
	limits, exact := s.Store.Limits(), maxExactCountPerPage
	for i := range page {
		sess, b := &page[i], all[i]
		sess.Queue = api.Queue{
			Queued: int(b.Messages), QueuedBytes: int64(b.Bytes), More: b.More, Oldest: s.Store.Wall(moments[b.Oldest]), Full: b.Full(limits),
		}
		sess.Waiting = min(sess.Queued, api.MaxWaiting)
		if b.Filters > 1 && exact > 0 { // Waiting counts a message once, even if several filters match
			if sess.Waiting, _, err = s.Store.Waiting(sess.Client, api.MaxWaiting); err != nil {
				return err
			}
			exact, sess.Waiting = exact-sess.Waiting, min(sess.Waiting, sess.Queued)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// pageByQueue returns a page of the sessions that keep accepts, ordered by their queues as q.Sort says.
func (s *Service) pageByQueue(ctx context.Context, q api.SessionQuery, keep func(fsm.SessionBrief) bool) (page api.Page[api.SessionState], err error) {
	order := fsm.QueueOrder(q.Sort)
	if !order.Valid() {
		return page, fault.Errorf(fault.Invalid, "sort is %q: use queue, bytes or oldest", q.Sort)
	}
	var names []string
	s.Store.EachSession(listing.UntilCancelled(ctx, func(sess fsm.SessionBrief) bool {
		if keep(sess) {
			names = append(names, sess.Client)
		}
		return true
	}))
	if err := ctx.Err(); err != nil {
		return page, err
	}
	all, err := s.Store.Ranked(names, order, q.Cursor)
	if err != nil {
		return page, err
	}
	page.Total = new(len(names))
	names = names[:0]
	nameBytes := api.PageBytes(ctx, api.ListBytes)
	for _, b := range all {
		if len(names) == q.Limit || nameBytes <= 0 {
			page.Next = order.Cursor(all[len(names)-1])
			break
		}
		names = append(names, b.Client)
		nameBytes -= len(b.Client)
	}
	page.Items = []api.SessionState{}
	for _, sess := range s.Store.Briefs(names) {
		page.Items = append(page.Items, s.SessionState(sess))
	}
	return page, s.FillQueues(ctx, page.Items)
}

// QueuedMessages returns a page of a session's queued messages, oldest first, from the queues that Store.WaitsWith
// names. It skips expired messages, so a page can be short or empty although more follow.
func (s *Service) QueuedMessages(ctx context.Context, q api.QueueQuery) (page api.Page[api.QueuedMessage], err error) {
	var after session.Pos
	if q.Cursor != "" {
		if after, err = playback.ParsePosition(q.Cursor); err != nil {
			return page, listing.InvalidCursor()
		}
	}
	if s.Store.Session(q.Client) == nil {
		return page, fault.SessionNotFound.New(q.Client)
	}
	view := s.Store.ListingView()
	defer func() { err = errors.Join(err, view.Close()) }()
	page.Items = []api.QueuedMessage{}
	names, bytesLeft := s.Store.WaitsWith(q.Client), api.PageBytes(ctx, api.ListBytes)
	scan := s.newExpiryScan(view)
	isExpired := scan.expiredFor(q.Client)
	for ctx.Err() == nil {
		some, err := mergeQueues(view, names, after, q.Limit+1-len(page.Items))
		if err != nil || len(some) == 0 {
			return page, err
		}
		for _, queued := range some {
			if len(page.Items) == q.Limit || bytesLeft <= 0 || scan.bytesLeft <= 0 {
				page.Next = fsm.Offset{Pos: after}.String()
				return page, nil
			}
			if after = queued.Pos; isExpired(queued) {
				scan.charge(queued)
				continue
			}
			m := s.toAPIQueuedMessage(queued)
			page.Items = append(page.Items, m)
			bytesLeft -= len(m.Topic) + len(m.Publisher) + len(m.Payload)
		}
	}
	return page, ctx.Err()
}

// mergeQueues returns the messages after a position in the named sessions' queues, in order and without
// duplicates. A read of one queue may stop early, so the result ends where the shortest read does.
func mergeQueues(view fsm.View, names []string, after session.Pos, limit int) (all []fsm.Queued, err error) {
	var end session.Pos
	for _, name := range names {
		before := len(all)
		if all, err = view.Queue(all, name, after, limit); err != nil {
			return nil, err
		}
		if n := len(all); n > before && (end == 0 || all[n-1].Pos < end) {
			end = all[n-1].Pos
		}
	}
	all = slices.DeleteFunc(all, func(q fsm.Queued) bool { return q.Pos > end })
	slices.SortFunc(all, func(a, b fsm.Queued) int { return cmp.Compare(a.Pos, b.Pos) })
	return slices.CompactFunc(all, func(a, b fsm.Queued) bool { return a.Pos == b.Pos }), nil
}

func (s *Service) toAPIQueuedMessage(q fsm.Queued) api.QueuedMessage {
	m := q.Message
	var granted byte
	for _, sub := range q.Subscriptions {
		granted = max(granted, sub.QoS)
	}
	return api.QueuedMessage{
		Position: fsm.Offset{Pos: q.Pos}.String(), At: s.Store.Wall(m.Stamp), Topic: m.Topic, QoS: int(min(m.QoS, granted)),
		Publisher: m.Publisher, Expires: s.Store.Wall(m.ExpiresAt),
		Size: len(m.Payload), Payload: append([]byte{}, m.Payload[:min(len(m.Payload), api.TailPayload)]...),
	}
}
