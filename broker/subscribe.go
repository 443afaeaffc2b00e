package broker

import (
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/mochi-mqtt/server/v2/packets"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

func isSharedFilter(filter string) bool {
	_, _, shared := topics.SplitShared(filter)
	return shared
}

// filterRequest is one filter of a SUBSCRIBE packet, with the broker's decision about it.
type filterRequest struct {
	session.Subscription
	shared  bool
	durable bool
	existed bool
	reason  byte // the SUBACK reason code; 0x80 or above is a refusal
	// noRetained is set if apply has found that the filter matches no retained message.
	noRetained bool
	// history marks a $history filter. start is its initial cursor, or nil if the replay already exists.
	history bool
	start   *playback.Cursor
}

func (r *filterRequest) wantsRetained() bool {
	return r.reason < 0x80 && !r.shared && !r.history && r.WantsRetained(r.existed)
}

// maxBurstFilters is the number of filters after which no further SUBSCRIBE or UNSUBSCRIBE packet joins a
// burst. It also limits the subscriptions in one Raft log command.
const maxBurstFilters = 1000

// readBurst returns first and the packets of the same type that follow it in the read buffer, which it
// consumes. A burst of SUBSCRIBEs shares one edit of the trie and one round trip through the Raft log.
func (c *client) readBurst(first *packets.Packet) []*packets.Packet {
	in, all := &c.in, []*packets.Packet{first}
	for filters := len(first.Filters); filters < maxBurstFilters && in.r < in.w; {
		rest := in.buf[in.r:in.w]
		n, _, err := codec.ScanClient(rest, c.version, c.maxPacketIn)
		if err != nil || n == 0 || codec.FrameType(rest) != first.FixedHeader.Type {
			break
		}
		p, err := codec.Decode(rest[:n], c.version)
		if err != nil {
			break // The read loop finds the error again, after the earlier packets are acknowledged.
		}
		in.r += n
		all, filters = append(all, p), filters+len(p.Filters)
	}
	return all
}

// handleSubscribe handles consecutive SUBSCRIBE packets. It blocks the reader until the subscriptions are
// active on this node, so that they match what the client publishes next, and shared ones on all nodes. SUBACK
// is sent once the other nodes know the filters, and the retained messages after SUBACK.
func (c *client) handleSubscribe(burst []*packets.Packet) error {
	reqs := c.checkFilters(burst)
	var durable, transient []*filterRequest
	for i := range reqs {
		r := &reqs[i]
		switch {
		case r.reason >= 0x80:
		case r.durable:
			durable = append(durable, r)
		default:
			transient = append(transient, r)
		}
	}
	c.reportEMQXFilters(subscriptionsOf(slices.Concat(durable, transient)))
	var retained []*retainedDelivery
	if len(transient) > 0 {
		var err error
		if retained, err = c.subscribeTransient(transient); err != nil {
			return err
		}
	}
	if c.changesNothing(durable) {
		durable = nil
	}
	for part := range slices.Chunk(durable, maxBurstFilters) {
		more, err := c.subscribeDurable(part)
		if err != nil {
			return err
		}
		retained = append(retained, more...)
	}
	reasons := make([]byte, len(reqs))
	for i := range reqs {
		if reasons[i] = reqs[i].reason; reasons[i] >= 0x80 && c.version < 5 {
			reasons[i] = 0x80
		}
	}
	acks := c.encodeSubAcks(burst, packets.Suback, reasons)
	synced := c.b.deps.Routes.Synced() // This comes first, so that the two timeouts do not add up.
	if slices.ContainsFunc(durable, func(r *filterRequest) bool { return r.shared }) {
		c.awaitGroupChange()
	}
	c.queueSubAcks(subAcks{packets: acks, synced: synced, retained: retained, historyFilters: grantedReplayFilters(reqs)})
	return nil
}

// filtersOf returns the stored filters of all packets, each with the Subscription Identifier of its packet.
func (c *client) filtersOf(burst []*packets.Packet) (all packets.Subscriptions) {
	for _, p := range burst {
		for _, f := range p.Filters {
			if ids := p.Properties.SubscriptionIdentifier; len(ids) > 0 {
				f.Identifier = ids[0]
			}
			f.Filter = c.storedFilter(p.FixedHeader.Type, f.Filter)
			all = append(all, f)
		}
	}
	return all
}

// checkFilters grants or refuses each filter of the SUBSCRIBE packets, by syntax, ACL rules and limits.
func (c *client) checkFilters(burst []*packets.Packet) []filterRequest {
	filters := c.filtersOf(burst)
	known, have, bytes := c.existingFilters(filters)
	perms := c.permissions()
	refuse := c.newRefusalReporter()
	replays := replayChecker{c: c, b: c.b, refuse: refuse}
	reqs := make([]filterRequest, 0, len(filters))
	for _, f := range filters {
		r := filterRequest{Subscription: session.Subscription{
			Filter: strings.Clone(f.Filter), // The clone lets the rest of the packet be freed.
			QoS:    f.Qos, NoLocal: f.NoLocal,
			RetainAsPublished: f.RetainAsPublished, RetainHandling: f.RetainHandling, ID: uint32(f.Identifier),
		}}
		group, inner, shared := topics.SplitShared(f.Filter)
		if !shared {
			inner = f.Filter
		}
		r.shared, r.durable = shared, shared || c.subsInLog
		if c.bridge {
			r.NoLocal, r.RetainAsPublished = true, true
		}
		r.NoLocal = r.NoLocal && !shared // The codec refuses it with $share, but not with $queue.
		if r.history = playback.HasHistoryPrefix(inner); r.history {
			r.QoS, r.reason = min(r.QoS, 1), replays.checkRequest(&r)
		}
		switch {
		case r.reason >= 0x80:
		case !r.history && c.hasTooManyLevels(inner):
			r.reason = codec.ReasonTopicFilterInvalid
			refuse(refusedLevels, f.Filter)
		case topics.ValidFilter(f.Filter) != nil:
			r.reason = codec.ReasonTopicFilterInvalid
		case !r.history && !perms.MaySubscribe(inner), shared && !perms.MayReceiveFrom(inner),
			shared && c.tenant != nil && tenancy.IsBroadcast(inner):
			r.reason = c.deniedReasonCode()
			refuse(refusedSubscribe, f.Filter)
		case shared && !perms.MayJoin(group):
			r.reason = c.deniedReasonCode()
			refuse(refusedJoin, f.Filter)
		case !known[f.Filter] && (have >= perms.limits.subscriptions || bytes+len(f.Filter) > perms.limits.maxFilterBytes()):
			r.reason = codec.ReasonQuotaExceeded
			refuse(refusedSubscribes, f.Filter)
		case !known[f.Filter] && shared && c.b.deps.Log.GroupsOf(inner) >= maxGroupsPerFilter:
			r.reason = codec.ReasonQuotaExceeded
			refuse(refusedGroups, f.Filter)
		case !known[f.Filter] && shared && c.b.deps.Log.TooManyEndedGroups(f.Filter):
			r.reason = codec.ReasonQuotaExceeded
			refuse(refusedEndedGroups, f.Filter)
		case !known[f.Filter] && c.b.deps.NoMemoryFor(c.shareName()):
			r.reason = codec.ReasonQuotaExceeded
			refuse(refusedMemory, f.Filter)
		default:
			if !known[f.Filter] {
				known[f.Filter] = true
				have++
				bytes += len(f.Filter)
			}
			r.reason = r.QoS
		}
		reqs = append(reqs, r)
	}
	return reqs
}

// deniedReasonCode returns the SUBACK code for a filter that the ACL rules deny. The default is not 0x87, which
// the Eclipse interoperability suite treats as a protocol error, and which reveals that a filter is guarded.
func (c *client) deniedReasonCode() byte {
	if c.cfg.RevealDenials {
		return codec.ReasonNotAuthorized
	}
	return codec.ReasonUnspecifiedError
}

// maxGroupsPerFilter limits the share groups of one filter, because each costs every node work per message.
const maxGroupsPerFilter = 1000

// existingFilters reports which of the filters the client is already subscribed to. It also returns the number
// of all its subscriptions and the total length of their filters.
func (c *client) existingFilters(filters packets.Subscriptions) (known map[string]bool, total, bytes int) {
	known = make(map[string]bool, len(filters))
	c.b.subMu.Lock()
	defer c.b.subMu.Unlock()
	if len(filters) > len(c.subs) { // Each lookup could otherwise scan all the subscriptions.
		for _, s := range c.subs {
			known[s.Filter] = true
		}
		return known, len(c.subs), c.filterBytes
	}
	for _, f := range filters {
		known[f.Filter] = c.findSubscription(c.b.trie.Load(), f.Filter) != nil
	}
	return known, len(c.subs), c.filterBytes
}

// maxLoggedRefusals is how many refused filters of one SUBSCRIBE burst are logged. The rest are only counted.
const maxLoggedRefusals = 8

// newRefusalReporter returns a function that counts refused filters and logs the first maxLoggedRefusals.
func (c *client) newRefusalReporter() func(reason, filter string, detail ...any) {
	n := 0
	return func(reason, filter string, detail ...any) {
		if n++; n > maxLoggedRefusals {
			c.b.m.refusals[reason].Inc()
			return
		}
		r := problems.Report{Reason: reason, User: c.user, Topic: filter, Detail: append([]any{"filter", shortenTopic(filter)}, detail...)}
		if reason == refusedSubscribe {
			r.Cause = c.emqxProblem(filter) // A rule would only make the subscription fail silently.
		}
		c.reportRefusal(r)
	}
}

func subscriptionsOf(reqs []*filterRequest) []session.Subscription {
	subs := make([]session.Subscription, len(reqs))
	for i, r := range reqs {
		subs[i] = r.Subscription
	}
	return subs
}

// changesNothing reports whether a session with more than maxBurstFilters subscriptions only repeats some of them, and no
// retained message is due. Such a client repeats all of them at each connect, which would take a commit for each burst.
// The requests of other clients go through the Raft log in any case, so that their timelines show them.
func (c *client) changesNothing(reqs []*filterRequest) bool {
	c.b.subMu.Lock()
	isNew := len(reqs) == 0 || len(c.subs) <= maxBurstFilters || slices.ContainsFunc(reqs, func(r *filterRequest) bool {
		s := c.findSubscription(c.b.trie.Load(), r.Filter)
		return r.shared || r.history || s == nil || !s.durable || s.Subscription != r.Subscription
	})
	c.b.subMu.Unlock()
	if isNew {
		return false
	}
	c.awaitProposals() // One of them may be a retained message.
	v := c.b.deps.Log.View()
	hasRetained := slices.ContainsFunc(reqs, func(r *filterRequest) (found bool) {
		if !r.WantsRetained(true) {
			return false
		}
		err := v.Retained(r.Filter, nil, v.Pos(), func(session.Pos, *session.Message) bool { found = true; return false })
		return found || err != nil
	})
	return v.Close() == nil && !hasRetained
}

// subscribeDurable submits subscriptions to the Raft log, waits until they are applied and active, and returns
// the retained deliveries that they need.
func (c *client) subscribeDurable(reqs []*filterRequest) ([]*retainedDelivery, error) {
	s := &logpb.Subscribe{Client: c.id, Epoch: c.epoch}
	for _, r := range reqs {
		rec := fsm.SubscriptionRecord(r.Subscription)
		if r.start != nil {
			rec.Start = fsm.PlaybackRecord(0, *r.start)
		}
		s.Subscriptions = append(s.Subscriptions, rec)
	}
	if slices.ContainsFunc(reqs, func(r *filterRequest) bool { return r.shared }) {
		s.Reader = readerOf(c)
	}
	defer c.limiter.holdQuota(c, proto.Size(s))()
	var retained []*retainedDelivery
	err := c.submitAndWait(&logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: s}}, func(res fsm.Result) {
		c.b.addSubscriptions(c, subscriptionsOf(reqs), true)
		for i, r := range reqs {
			r.existed = i < len(res.Existed) && res.Existed[i]
			r.noRetained = res.NoRetained>>i&1 != 0
		}
		retained = c.addRetainedDelivery(retained, reqs, res.Pos)
		c.startReplays(reqs, res.Pos)
	})
	return retained, err
}

// submitAndWait submits a command to the Raft log and blocks the reader until its result is known. On success,
// applied runs first, on the apply goroutine.
func (c *client) submitAndWait(item *logpb.Item, applied func(fsm.Result)) error {
	defer c.markReaderBlocked()()
	var wg sync.WaitGroup
	wg.Add(1)
	var err error
	c.b.deps.Log.SubmitUnless(&c.proposalLost, item, func(r fsm.Result) {
		defer wg.Done()
		if err = r.Err; err == nil {
			applied(r)
		}
	})
	wg.Wait()
	return err
}

// handleUnsubscribe handles consecutive UNSUBSCRIBE packets, and blocks until the subscriptions are removed.
func (c *client) handleUnsubscribe(burst []*packets.Packet) error {
	filters := c.filtersOf(burst)
	reasons := make([]byte, len(filters))
	u := &logpb.Unsubscribe{Client: c.id, Epoch: c.epoch}
	var at []int // the index in reasons of each of u.Filters
	var listed []string
	for i, f := range filters {
		c.b.subMu.Lock()
		s := c.findSubscription(c.b.trie.Load(), f.Filter)
		durable := s != nil && s.durable
		c.b.subMu.Unlock()
		switch {
		case s == nil:
			reasons[i] = codec.ReasonNoSubscriptionExisted
		case durable:
			u.Filters = append(u.Filters, f.Filter)
			at = append(at, i)
		case c.needsSubList(f.Filter):
			listed = append(listed, f.Filter)
		default:
			c.awaitProposals()
			c.b.removeSubscription(c, f.Filter)
			c.out.retained.stop(f.Filter)
			c.currentReplays().stop(f.Filter)
		}
	}
	if err := c.unsubscribeListed(listed); err != nil {
		return err
	}
	leavesGroup := slices.ContainsFunc(u.Filters, isSharedFilter)
	if leavesGroup {
		// Report the cursor first, or acknowledged messages would be passed to other members of the group.
		c.b.reportProgress(map[*client]struct{}{c: {}}, true)
	}
	var handedOver <-chan struct{}
	if len(u.Filters) > 0 {
		defer c.limiter.holdQuota(c, proto.Size(u))()
		var removedAt session.Pos
		err := c.submitAndWait(&logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: u}}, func(r fsm.Result) {
			removedAt = r.Pos
			for i, f := range u.Filters {
				c.b.removeSubscription(c, f)
				c.out.retained.stop(f)
				c.currentReplays().stop(f)
				if i < len(r.Found) && !r.Found[i] {
					reasons[at[i]] = codec.ReasonNoSubscriptionExisted
				}
			}
		})
		switch {
		case errors.Is(err, fsm.ErrNotProposed) && c.version == 5:
			for _, i := range at {
				reasons[i] = codec.ReasonUnspecifiedError
			}
		case err != nil:
			return err
		case leavesGroup:
			handedOver = c.sharedHandedOver(removedAt)
			c.awaitGroupChange()
		}
	}
	c.queueSubAcks(subAcks{packets: c.encodeSubAcks(burst, packets.Unsuback, reasons), synced: handedOver})
	return nil
}

// subscribeTransient activates subscriptions that have no stored queue, and returns the retained deliveries
// that they need. It submits nothing unless one of them overlaps a filter with delivery receipts.
func (c *client) subscribeTransient(reqs []*filterRequest) (retained []*retainedDelivery, err error) {
	subs := subscriptionsOf(reqs)
	activate := func(at session.Pos) {
		for i, existed := range c.b.addSubscriptions(c, subs, false) {
			reqs[i].existed = existed
		}
		retained = c.addRetainedDelivery(nil, reqs, at)
		c.startReplays(reqs, 0)
	}
	c.awaitProposals()
	listed := false
	c.b.deps.Log.Locked(func(at session.Pos, _ func() fsm.View) {
		// This is checked while apply is paused, so that receipts cannot be switched on in between.
		if listed = slices.ContainsFunc(reqs, func(r *filterRequest) bool { return c.needsSubList(r.Filter) }); !listed {
			activate(at)
		}
	})
	if listed {
		err = c.submitSubChange(subs, nil, activate)
	}
	return retained, err
}
