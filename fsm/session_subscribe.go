package fsm

import "github.com/mqcluster/mqcluster/fsm/logpb"

func (a *applier) applySubscribe(c *logpb.Subscribe, r *Result) {
	if s := a.sessionAtEpoch(c.Client, c.Epoch, r); s != nil {
		if a.reached >= LevelV070 {
			leaveBeforeDowngrade(a, s, c.Subscriptions)
		}
		a.addSubscriptions(s, c.Subscriptions, r)
		if c.Reader != nil && a.reached >= LevelV070 {
			for _, want := range c.Subscriptions {
				storeReader(a, s, s.findSub(want.Filter), c.Reader)
			}
		}
		a.devices.recordSubscribe(s, c)
		a.receipts.receiptsOnSubscribe(s, c.Subscriptions, r.Pos)
	}
}

func (a *applier) addSubscriptions(s *sess, subs []*logpb.Subscription, r *Result) {
	edit := a.editSubs(s)
	for i, want := range subs {
		n := &sub{Subscription: subscriptionOf(want), since: r.Pos}
		old := edit.find(n.Filter)
		r.Existed = append(r.Existed, old != nil)
		if old != nil {
			n.filter = old.filter
			// Messages that were queued under the old options stay queued.
			if old.hasQueue() {
				n.since = old.since
			}
		} else {
			n.filter = a.getOrCreateFilter(n.Filter)
		}
		n.queuesQoS0, n.playback = a.shouldQueueQoS0(s, n), a.historyReplayCursor(want, old, r.Pos)
		a.receipts.receiptsOnResubscribe(s, old, n, r.Pos)
		wantsRetained := n.WantsRetained(old != nil)
		storesProgress := n.QoS > 0 && n.filter.group == nil && s.rec.Expiry > 0 && n.playback == nil
		// Without stored progress, only the client's own node has a use for the lookup.
		needsLookup := wantsRetained && i < maxRetainedLookups && (storesProgress || s.rec.Owner == a.node)
		switch {
		case needsLookup && a.hasNoRetained(n.Filter):
			r.NoRetained |= 1 << i
		case !storesProgress:
		case wantsRetained:
			n.retained = &logpb.Replay{At: uint64(r.Pos)}
		case old != nil:
			n.retained = old.retained
		}
		edit.put(n)
		a.putSubscription(s, n)
	}
	edit.commit()
	a.scheduleGroupsOf(s)
	a.dropDoneRetainedOuts(s)
}

func (a *applier) applyUnsubscribe(c *logpb.Unsubscribe, r *Result) {
	if s := a.sessionAtEpoch(c.Client, c.Epoch, r); s != nil {
		removed := s.findSubscriptions(c.Filters)
		a.removeSubscriptions(s, c.Filters, r)
		a.devices.recordSubsEvent(s, DeviceUnsubscribed, removed)
	}
}

func (a *applier) removeSubscriptions(s *sess, filters []string, r *Result) {
	edit := a.editSubs(s)
	for _, f := range filters {
		old := edit.find(f)
		r.Found = append(r.Found, old != nil && !old.leaving)
		switch {
		case old == nil:
		case a.holdsSharedMessages(groupMember{s, old}):
			// The client may be working on them, so they must not go to another member as well.
			n := *old
			n.leaving = true
			edit.put(&n)
			a.putSubscription(s, &n)
			a.scheduleReassign(n.filter.group)
		default:
			reportDeletedQueue(a, EventUnsubscribed, s, []*sub{old})
			a.removeSubscription(edit, old)
		}
	}
	edit.commit()
	a.dropDoneRetainedOuts(s)
}

func (a *applier) removeSubscription(edit *subsEdit, n *sub) {
	a.receipts.receiptsOnUnsubscribe(edit.s, n)
	edit.remove(n)
	a.del(subscriptionKey(edit.s.client, n.Filter))
	a.touched = append(a.touched, n.filter)
	a.redistributeShared(edit.s, []*sub{n}, true)
}

func (a *applier) putSubscription(s *sess, n *sub) {
	a.setProto(subscriptionKey(s.rec.Client, n.Filter), n.toProto())
}

func (n *sub) toProto() *logpb.SessionSubscription {
	return &logpb.SessionSubscription{
		Subscription: SubscriptionRecord(n.Subscription),
		FilterId:     n.filter.id, Since: uint64(n.since), Began: uint64(n.began),
		Replay: n.retained, Waits: n.queuesQoS0, Playback: n.playback, Leaving: n.leaving, Suspended: n.suspended,
		Reader: n.reader.record(),
	}
}

// getOrCreateFilter returns the filter for a subscription's text. A new filter gets the next unused ID.
func (a *applier) getOrCreateFilter(text string) *filter {
	f := a.filterFor(text, a.lastFilterID+1)
	if f.id > a.lastFilterID {
		a.lastFilterID, a.hasNewFilter = f.id, true
	}
	return f
}
