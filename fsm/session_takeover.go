package fsm

import (
	"cmp"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// Below levelHandover, a claim does not wait for the previous connection's disconnect record. That connection
// may have ended cleanly, and then its will must not fire [MQTT-3.14.4-3]. So a takeover parks the will (a
// logpb.Former) until the record arrives, the connection's node goes down, or parkedWillTimeout passes. This
// is still needed for old Raft logs and for clusters with an older member.

// parkedWillTimeout is how long a will waits for the disconnect record after a takeover, in ms of cluster
// time. A live node sends the record within a round trip, and a partitioned one is soon declared down.
const parkedWillTimeout = 5000

// maxParkedWills limits the wills that await a disconnect record after a takeover. Further ones fire at once.
const maxParkedWills = 4096

// parkedWillKey identifies a connection that was taken over, and whose will awaits its disconnect record.
type parkedWillKey struct {
	client string
	epoch  uint64
}

// fireOrParkWill fires the will of a connection that was taken over. At feature levels at which the claim has
// not asked that connection's node how it ended, it stores the will until the node reports that.
func (a *applier) fireOrParkWill(s *sess) {
	if a.level < levelParkedWills || a.level >= levelHandover || len(a.parkedWills) >= maxParkedWills {
		a.fireWill(s)
		return
	}
	f := &logpb.Former{
		Client: s.rec.Client, Epoch: s.rec.Epoch, Owner: s.rec.Owner, OwnerIncarnation: s.rec.OwnerIncarnation,
		User: s.rec.User, Will: s.rec.Will, At: a.now + parkedWillTimeout,
		Forgiven: s.rec.Will.Delay == 0 || s.rec.Expiry == 0, // as in applyClaim after a drain
	}
	s.rec.Will, s.rec.WillAt = nil, 0
	a.addParkedWill(f)
	a.setProto(parkedWillKeyOf(f).storeKey(), f)
}

func (st *state) addParkedWill(f *logpb.Former) {
	st.parkedWills[parkedWillKeyOf(f)] = f
	st.timers.push(timer{at: f.At, client: f.Client, epoch: f.Epoch})
}

func parkedWillKeyOf(f *logpb.Former) parkedWillKey { return parkedWillKey{f.Client, f.Epoch} }

func (k parkedWillKey) storeKey() []byte {
	return append(clientPrefix(keyParkedWill, k.client), uint64Value(k.epoch)...)
}

// applyLateRelease fires or discards the will that a takeover has parked, when its disconnect record arrives.
func (a *applier) applyLateRelease(c *logpb.Release) {
	k := parkedWillKey{c.Client, c.Epoch}
	if f := a.parkedWills[k]; f != nil {
		// A grace period means that the client was drained, and it has reconnected in time.
		a.resolveParkedWill(k, c.Will && (c.Grace == 0 || !f.Forgiven))
	}
}

// resolveParkedWill removes a will that a takeover has parked, if it still exists, and publishes it if fire.
func (a *applier) resolveParkedWill(k parkedWillKey, fire bool) {
	f := a.parkedWills[k]
	if f == nil {
		return
	}
	delete(a.parkedWills, k)
	a.del(k.storeKey())
	if fire {
		a.publishWill(f.Client, f.User, f.Will)
	}
}

// parkedWillsOf returns the parked wills of the connections of one run of a node, in a deterministic order.
func (st *state) parkedWillsOf(node string, incarnation uint64) []parkedWillKey {
	var of []parkedWillKey
	for k, f := range st.parkedWills {
		if f.Owner == node && f.OwnerIncarnation == incarnation {
			of = append(of, k)
		}
	}
	slices.SortFunc(of, func(x, y parkedWillKey) int {
		return cmp.Or(cmp.Compare(x.client, y.client), cmp.Compare(x.epoch, y.epoch))
	})
	return of
}

// endPreviousConn ends the connection that holds s, with the disconnect record in the claim or else by a
// takeover, and moves r.Pos after the effects of that. It returns nil if the session ended too.
func (a *applier) endPreviousConn(s *sess, c *logpb.Claim, r *Result) *sess {
	if a.level < levelHandover {
		a.takeOver(s, c.CleanStart)
		return s
	}
	if c.Former != nil && *c.Former != s.rec.Epoch {
		r.Err = ErrHeld
		return s
	}
	if c.Ended != nil && c.Ended.Epoch == s.rec.Epoch {
		a.applyRelease(c.Ended, c, new(Result))
		s = a.sessions[c.Client]
	} else {
		a.takeOver(s, c.CleanStart)
	}
	r.Pos = a.takePos()
	return s
}

// takeOver ends the connection that holds s in favour of a new one. Its will fires, unless it has a delay and
// the session is resumed [MQTT-3.1.3-9], or its node grants a grace period.
func (a *applier) takeOver(s *sess, cleanStart bool) {
	a.notifySessionLost(s, EndTakenOver)
	a.receipts.receiptsOnDisconnect(s, nil)
	a.publishPresence(s, offlineLost)
	a.publishEMQXDisconnected(s, ReasonTakenOver, cleanStart)
	// Anything up to this position may have been sent to the previous connection.
	s.rec.Horizon = uint64(a.takePos())
	a.devices.recordDisconnect(s, ReasonTakenOver, nil)
	a.recordDisconnectIndex(s)
	a.dropQueuedQoS0(s)
	if a.graceAfterNodeLoss(s) > 0 {
		s.rec.Will = nil // The client is back even before its node is marked as down.
	}
	if w := s.rec.Will; w != nil && (w.Delay == 0 || cleanStart || s.rec.Expiry == 0) {
		a.fireOrParkWill(s)
	}
}
