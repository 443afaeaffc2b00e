package fsm

import (
	"cmp"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// applyClaim applies a CONNECT: the connection acquires the client's session and ends any earlier connection,
// on whichever node. The position of the claim becomes the session's epoch.
func (a *applier) applyClaim(from owner, c *logpb.Claim, r *Result) {
	s := a.sessions[c.Client]
	if r.Err = a.connectors.checkConnectorClaim(c, s); r.Err != nil {
		return
	}
	if s != nil && !c.OwnsClient && a.isOtherUsersSession(s, c.User) {
		r.Err = ErrForeignSession
		return
	}
	if r.Err = a.tenants.checkTenantSession(c.Client, c.User, true); r.Err != nil {
		return
	}
	previous := s
	if s != nil && s.rec.Owner != "" {
		if s = a.endPreviousConn(s, c, r); r.Err != nil {
			return
		}
	}
	if s != nil && s.rec.Owner == "" && s.rec.Will != nil && (s.rec.Will.Delay == 0 || s.rec.Expiry == 0 || a.isBackWithinGrace(s, from.node)) {
		// Such a will is pending because of a grace period, and the client is back in time.
		s.rec.Will = nil
	}
	// A session that ends with its connection cannot be resumed [MQTT-3.1.2-6]. takeOver leaves its record.
	if s != nil && (c.CleanStart || s.rec.Expiry == 0) {
		cause := SessionCleanStart
		if s.rec.Expiry == 0 {
			cause = SessionEndedWithConnection
		}
		a.devices.recordSessionEnd(s, cause)
		a.endSession(s)
		s = nil
	}
	present := s != nil
	if present {
		a.removeDrainedImports(s)
		a.resumeSuspended(s)
		if a.reached >= LevelV070 {
			resumeMember(a, s, c.Reader)
		}
		a.closeOfflineSpan(s, r.Pos)
	} else {
		s = a.newSession(&logpb.Session{Client: c.Client, Incarnation: uint64(r.Pos)})
		if previous != nil {
			s.device = previous.device
		}
	}
	rec := s.rec
	rec.Epoch = uint64(r.Pos)
	if rec.User != c.User { // Account reads a connector's user, which never changes, without the lock.
		a.devices.setUserConnection(s, false) // setOwner counts it for the new user.
		rec.User = c.User
	}
	rec.Expiry = c.Expiry
	rec.ExpiresAt, rec.WillAt, rec.WillAfter, rec.Arrival, rec.Prefetch = 0, 0, 0, 0, 0
	rec.Will, rec.NewClient = c.Will, c.Will != nil && previous == nil && a.reached >= levelV050
	rec.Protocol, rec.Address = c.Protocol, c.Address
	rec.Since = a.now
	if a.hasShareWindows() {
		s.setWindow(c.Window)
	}
	if a.level >= levelV040 {
		rec.TokenRoles = c.TokenRoles
	}
	if a.reached >= levelV050 {
		rec.Port = c.Port
	}
	from.epoch, from.address = rec.Epoch, rec.Address
	a.setOwner(s, &from)
	a.matchArrival(s)
	if from.node == a.node { // Other nodes discard the result.
		r.Claim = a.newClaimResult(s, present)
	}
	rec.Inflight = nil
	a.receipts.receiptsOnClaim(s)
	a.putSession(s)
	a.devices.recordConnect(s, present, c)
	a.publishPresence(s, "")
	a.publishEMQXConnected(s, c)
	a.objects.recordMigratedUser(c.User)
}

// newSession registers a session and stores its cursor, which starts at the position in rec.Incarnation.
func (a *applier) newSession(rec *logpb.Session) *sess {
	s := &sess{client: rec.Client, incarnation: rec.Incarnation, rec: rec}
	s.cursor.Store(rec.Incarnation)
	a.addSession(s)
	a.tenants.countTenantSession(s.client, 1)
	a.set(namedKey(keyCursor, rec.Client), uint64Value(rec.Incarnation))
	return s
}

// isOtherUsersSession reports whether s belongs to a different user. From levelHandover on, a session without
// a user belongs to nobody, because any anonymous client could have claimed it anyway.
func (a *applier) isOtherUsersSession(s *sess, user string) bool {
	if s.rec.User == "" && a.level >= levelHandover {
		return false
	}
	return s.rec.User != user
}

// newClaimResult returns the state of s that its new connection needs. present is CONNACK's Session Present.
func (a *applier) newClaimResult(s *sess, present bool) *Claimed {
	c := &Claimed{
		Present:    present,
		Epoch:      session.Pos(s.rec.Epoch),
		Logged:     s.rec.Expiry > 0 || s.subSet().count > 0,
		IsMember:   len(s.sharedSubs()) > 0,
		Cursor:     s.cursorPos(),
		Horizon:    session.Pos(s.rec.Horizon),
		Left:       s.rec.Left,
		Zero:       s.closedOfflineSpans(),
		Playbacks:  s.historyReplays(),
		Suspect:    session.Pos(s.rec.Failure.GetPos()),
		AloneUntil: s.rec.Failure.GetAloneUntil(),
	}
	for _, n := range s.subList() {
		if !n.leaving {
			c.Subscriptions = append(c.Subscriptions, n.Subscription)
		}
		if r := n.retained; r != nil {
			c.Replays = append(c.Replays, session.Replay{Subscription: n.Subscription, At: session.Pos(r.At), After: r.After})
		}
	}
	slices.SortStableFunc(c.Replays, func(x, y session.Replay) int { return cmp.Compare(x.At, y.At) })
	for _, o := range s.outbound {
		for _, state := range copyStates(o) {
			out := outboundQoS2Of(state)
			if state != o && out.State == session.OutSent {
				out.Message = messageOf(o.Message)
			}
			c.Outbound = append(c.Outbound, out)
		}
	}
	slices.SortStableFunc(c.Outbound, func(x, y session.Out) int { return cmp.Compare(x.Pos, y.Pos) })
	for _, f := range s.rec.Inflight {
		c.Inflight = append(c.Inflight, session.Inflight{
			Pos: session.Pos(f.Pos), Copy: session.Copy(f.Copy), PacketID: uint16(f.PacketId),
		})
	}
	c.Received = slices.Sorted(maps.Keys(s.received))
	return c
}

// setOwner sets the connection that holds s, nil for none. It updates the counts of connections and wills, and
// the session's share groups.
func (a *applier) setOwner(s *sess, o *owner) {
	s.owner.Store(o)
	if !s.isPlaceholder() {
		a.scheduleGroupsOf(s)
	}
	a.indexWill(s)
	a.tenants.countTenantConnection(s, -1)
	a.countOfflineSubs(s, -1)
	if s.rec.Owner != "" {
		a.countConnected(s.rec.Owner, -1)
	}
	s.rec.Owner, s.rec.OwnerIncarnation = "", 0
	if o != nil {
		a.countConnected(o.node, 1)
		s.rec.Owner, s.rec.OwnerIncarnation = o.node, o.incarnation
	}
	a.tenants.countTenantConnection(s, 1)
	a.countOfflineSubs(s, 1)
	a.devices.countUserConnection(s)
}

func (st *state) countConnected(node string, delta int) {
	if st.connected += delta; node == st.node {
		st.connectedHere += delta
	}
}

func (a *applier) putSession(s *sess) { a.setProto(namedKey(keySession, s.rec.Client), s.rec) }
