package fsm

import (
	"cmp"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// This file measures a tenant's share of a queue or a history of the park. The caller holds the apply lock.

const (
	// A tenant may take up one part in floodShare of a limit.
	floodShare = 4
	// Less than this is no flood. A queue with lower limits is meant to keep only the latest messages.
	minFloodMessages = 10_000
	minFloodBytes    = 1 << 20
)

// floodTarget is the queue of a session, or else a history.
type floodTarget struct {
	client string
	stream StreamID
}

// tenantShare is what a tenant has in a target. It is zero if the target cannot be flooded now.
type tenantShare struct {
	queue, history string // as in Flood
	own, limit     Volume
	since          int64 // the cluster time of the first message in own
}

// isExceeded reports whether the tenant has more than its part of the limit, or more than the room that is left.
func (s tenantShare) isExceeded(others Volume) bool {
	exceeds := func(own, others, limit, least uint64) bool {
		return own > least && (own > limit/floodShare || 2*own+others > limit)
	}
	return exceeds(s.own.Messages, others.Messages, s.limit.Messages, minFloodMessages) ||
		exceeds(s.own.Bytes, others.Bytes, s.limit.Bytes, minFloodBytes)
}

func (tt *tenantTable) shareOf(t *Tenant, target floodTarget) tenantShare {
	if s := tt.sessions[target.client]; target.stream == 0 && s != nil {
		return tt.shareOfQueue(t, s)
	}
	if s := tt.histories.streams.byID[target.stream]; s != nil {
		return tt.shareOfHistory(t, s)
	}
	return tenantShare{}
}

func (tt *tenantTable) shareOfQueue(t *Tenant, s *sess) tenantShare {
	share := tenantShare{queue: s.client, limit: tt.queueLimitsOf(s), since: tt.now}
	for _, n := range s.subList() {
		if in := n.filter.intakes[t.Name]; in != nil && s.queuesAllOf(n, in) {
			share.own.add(in.Volume)
			if share.since = min(share.since, in.FirstAt); s.isPlaceholder() {
				share.queue = n.Filter
			}
		}
	}
	return share
}

// queuesAllOf reports whether all messages of in are still queued for s through its subscription n. Delayed ones
// count only while s is offline or behind. A share group's queue is bypassed while its members keep up.
func (s *sess) queuesAllOf(n *sub, in *intake) bool {
	isOffline := s.rec.Owner == "" && !s.isPlaceholder()
	return n.hasQueue() && max(s.cursorPos(), n.since) < in.First && (isOffline || s.hasBacklogOn(n) || s.hasBacklog())
}

// queuesForOthers reports whether s subscribes to any topic outside t.
func (s *sess) queuesForOthers(t *Tenant) bool {
	return slices.ContainsFunc(s.subList(), func(n *sub) bool { return !s.isQueueSub(n) && !t.contains(n.filter.text) })
}

// contains reports whether a stored filter matches only topics of t.
func (t *Tenant) contains(filter string) bool { return tenancy.PrefixLen(t.Namespace, filter) > 0 }

// queueLimitsOf returns how many messages and bytes the queue of s can hold.
func (tt *tenantTable) queueLimitsOf(s *sess) Volume {
	l := &tt.limits
	messages, bytes := l.MaxMessages, l.MaxBytes
	c, _ := tt.visible.connectorForClient(s.client)
	if c != nil {
		messages, bytes = cmp.Or(c.Put.MaxMessages, NoLimit), cmp.Or(c.Put.MaxBytes, NoLimit)
	}
	total := [2]uint64{l.TotalMessages, l.TotalBytes}
	if c != nil || s.isPlaceholder() {
		total = protectedLimits(*l, tt.List())[""] // A flood must be throttled before it makes the queue refuse others.
	}
	return Volume{Messages: min(messages, total[0]), Bytes: min(bytes, total[1])}
}

// shareOfHistory requires that the history is half full, because an intake is not compressed.
func (tt *tenantTable) shareOfHistory(t *Tenant, s *mutableStream) tenantShare {
	in := s.intakeOn(t)
	isForOthers := slices.ContainsFunc(findHistory(tt.histories.list, s.History).Filters, func(f HistoryFilter) bool { return !t.contains(f.Filter) })
	if !isForOthers || s.bytesWithReceipts()+in.Delayed < s.MaxBytes/2 || s.Trimmed.Pos >= in.First {
		return tenantShare{}
	}
	return tenantShare{history: s.History, own: in.Volume, limit: Volume{Messages: math.MaxInt64, Bytes: s.MaxBytes}, since: in.FirstAt}
}

// othersIn returns what a target holds besides a tenant's share. That is zero if the target is dropping messages
// already, because throttling every tenant would not save those.
func (tt *tenantTable) othersIn(target floodTarget, share tenantShare, db pebble.Reader) Volume {
	var all Volume
	if s := tt.histories.streams.byID[target.stream]; s != nil {
		droppedForSize := s.TrimmedTime > s.NotBefore && (s.MaxAge == 0 || tt.wallTime()-s.TrimmedTime < s.MaxAge.Milliseconds())
		if droppedForSize {
			return Volume{}
		}
		all.Bytes = s.bytesWithReceipts()
	} else {
		isFull := func(n, limit uint64) bool { return n >= trimTarget(trimTarget(limit)) }
		if all = estimateBacklog(db, tt.sessions[target.client]); isFull(all.Messages, share.limit.Messages) || isFull(all.Bytes, share.limit.Bytes) {
			return Volume{}
		}
	}
	own := share.own
	return Volume{Messages: all.Messages - min(all.Messages, own.Messages), Bytes: all.Bytes - min(all.Bytes, own.Bytes-own.Delayed)}
}

// estimateBacklog returns the size of the queue of s, without the first message on each filter.
func estimateBacklog(db pebble.Reader, s *sess) (sum Volume) {
	for _, n := range s.subList() {
		if !s.hasBacklogOn(n) {
			continue
		}
		// A filter that cannot be read counts as empty. Its reader will report the error.
		_ = eachPosting(db, n.filter.id, max(s.cursorPos(), n.since), func(_ session.Pos, tally []byte) (more bool, _ error) {
			number, bytes, err := parseTally(tally)
			if err == nil {
				sum.add(Volume{Messages: n.filter.posted.Load() - number, Bytes: n.filter.bytes.Load() - bytes})
			}
			return false, err
		})
	}
	return sum
}
