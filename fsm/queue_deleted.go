package fsm

// reportDeletedQueue emits an event of kind if subs, which s is about to lose, have unacknowledged messages. As for the
// queue limits, a message counts once for each filter. Share groups report their own.
func reportDeletedQueue(a *applier, kind EventKind, s *sess, subs []*sub) {
	var count uint64
	for _, n := range subs {
		if n.QoS > 0 && n.filter.group == nil && !s.isRoute(n) && s.hasBacklogOn(n) {
			// A queue that is entirely in the open batch cannot be read, and counts as one message.
			count += max(a.countQueued(groupMember{s, n}), 1)
		}
	}
	if count > 0 {
		a.emit(Event{Kind: kind, Client: s.client, Number: count})
	}
}
