package clients

import (
	"errors"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// An expired message stays in a queue until the client connects, or until every older message of all queues
// has gone too: the store removes messages only from the front. The client will never get it, so the API
// leaves it out, as receipts do.

const (
	// maxExpiryScanBytes limits what one request reads to find expired messages.
	maxExpiryScanBytes = 4 << 20
	// minScanCost is what a small message counts towards that limit.
	minScanCost     = 256
	expiryScanBatch = 256
)

// expiryScan finds expired messages for one request.
type expiryScan struct {
	store     State
	view      fsm.View
	now       int64 // cluster time
	bytesLeft int
}

func (s *Service) newExpiryScan(view fsm.View) *expiryScan {
	return &expiryScan{store: s.Store, view: view, now: s.Changes.ClusterTime(), bytesLeft: maxExpiryScanBytes}
}

func (e *expiryScan) charge(q fsm.Queued) { e.bytesLeft -= max(q.Message.Size(), minScanCost) }

// expiredFor returns a function that reports whether a queued message has expired and will not be sent to the
// client. One that was in flight is sent again even so, and a connected client may have any in flight.
func (e *expiryScan) expiredFor(client string) func(fsm.Queued) bool {
	var inFlight map[session.Pos]bool // nil until a message has expired
	var connected bool
	var sendingQoS2 int
	return func(q fsm.Queued) bool {
		if at := q.Message.ExpiresAt; at == 0 || at > e.now {
			return false
		}
		if inFlight == nil {
			sess := e.store.Session(client)
			inFlight, connected = map[session.Pos]bool{}, sess.GetOwner() != ""
			for _, m := range sess.GetInflight() {
				inFlight[session.Pos(m.Pos)] = true
			}
			sendingQoS2, _ = e.store.UnderWay(client)
		}
		return !connected && !inFlight[q.Pos] && (q.Message.QoS < 2 || sendingQoS2 == 0)
	}
}

// omitExpired takes the expired messages out of a session's figures, as far as the scan's limit allows. Unless
// thorough is set, it reads a queue only if its oldest message has expired.
func (e *expiryScan) omitExpired(sess *api.SessionState, thorough bool) error {
	isExpired, names := e.expiredFor(sess.Client), e.store.WaitsWith(sess.Client)
	var live, expired api.Queue
	var after session.Pos
	complete := false
	for limit := 1; e.bytesLeft > 0 && !complete; limit = expiryScanBatch {
		some, err := mergeQueues(e.view, names, after, limit)
		if err != nil {
			return err
		}
		for _, q := range some {
			e.charge(q)
			sum := &live
			if isExpired(q) {
				sum = &expired
			}
			if sum.Queued++; sum.Queued == 1 {
				sum.Oldest = e.store.Wall(q.Message.Stamp)
			}
			sum.QueuedBytes += int64(q.Message.Size())
			after = q.Pos
		}
		if complete = len(some) == 0; expired.Queued == 0 && !thorough {
			break
		}
	}
	if expired.Queued == 0 {
		return nil
	}
	if !complete { // the unread messages count as queued
		live.Queued, live.QueuedBytes = max(sess.Queued-expired.Queued, 0), max(sess.QueuedBytes-expired.QueuedBytes, 0)
		live.More = sess.More
	}
	live.Expired, live.Full = expired.Queued, sess.Full
	sess.Queue, sess.Waiting = live, min(sess.Waiting, live.Queued)
	return nil
}

// omitAllExpired calls omitExpired for the sessions that have queued messages, with one limit for all.
func (s *Service) omitAllExpired(page []api.SessionState, thorough bool) (err error) {
	view := s.Store.ListingView()
	defer func() { err = errors.Join(err, view.Close()) }()
	scan := s.newExpiryScan(view)
	for i := 0; i < len(page) && err == nil; i++ {
		if page[i].Queued > 0 {
			err = scan.omitExpired(&page[i], thorough)
		}
	}
	return err
}
