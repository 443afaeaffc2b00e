package fsm

import (
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// The device timeline is a stream of logpb.DeviceEvent with the client ID as the topic. Events
// take no position in the Raft log, so recording them changes no other part of the state.

// DeviceEventKind is the kind of a logpb.DeviceEvent. The numbers are stored.
type DeviceEventKind uint32

// These are the kinds of event in the device timeline.
const (
	DeviceConnected DeviceEventKind = iota + 1
	DeviceDisconnected
	DeviceSubscribed
	DeviceUnsubscribed
	// DeviceTrimmed means that a queue limit or a purge dropped queued messages.
	DeviceTrimmed
	// DeviceSessionEnded is omitted for a clean session without subscriptions in the Raft log,
	// which ends with its DeviceDisconnected.
	DeviceSessionEnded
	// DeviceExisting describes a session that was imported, or that began before levelHistory.
	DeviceExisting
	DeviceForgotten
)

// SessionEndCause is the reason of a DeviceSessionEnded event. The numbers are stored.
type SessionEndCause uint32

// These are the causes of a session's end.
const (
	SessionExpired SessionEndCause = iota + 1
	SessionCleanStart
	SessionEndedByOperator
	SessionEndedWithConnection
)

// AllClients is the topic of timeline events that concern every session. No client ID contains NUL.
const AllClients = "\x00"

// ImportClientPrefix begins the client IDs under which an import publishes retained messages.
const ImportClientPrefix = "$import/"

const (
	// maxEventTextBytes bounds each user name, address and detail in an event or a device record.
	maxEventTextBytes = 256
	// maxEventSubsBytes bounds the size of an event that lists all subscriptions of a session.
	maxEventSubsBytes = 64 << 10
)

// hasTimeline reports whether device events are recorded for s. The cluster's internal sessions have none.
func (dt *deviceTable) hasTimeline(s *sess) bool {
	return dt.reached >= levelHistory && !s.isInternal()
}

// recordSessionEvent completes e with the current state of s, and appends it to the timeline.
func (dt *deviceTable) recordSessionEvent(s *sess, kind DeviceEventKind, e *logpb.DeviceEvent) {
	if !dt.hasTimeline(s) {
		return
	}
	e.Session, e.Epoch, e.Expiry = s.rec.Incarnation, s.rec.Epoch, s.rec.Expiry
	e.Cursor, e.Horizon = uint64(s.cursorPos()), s.rec.Horizon
	dt.appendDeviceEvent(s.client, kind, e)
}

func (dt *deviceTable) appendDeviceEvent(client string, kind DeviceEventKind, e *logpb.DeviceEvent) {
	e.Kind, e.At = uint32(kind), uint64(session.At(dt.index, dt.posOffset))
	dt.histories.appendProtoToStream(DeviceStream, client, e)
}

func (dt *deviceTable) newConnectionEvent(s *sess) *logpb.DeviceEvent {
	return &logpb.DeviceEvent{
		User: truncateText(s.rec.User), Address: truncateText(s.rec.Address),
		Node: s.rec.Owner, Protocol: s.rec.Protocol, Since: dt.toWallMillis(s.rec.Since),
	}
}

func truncateText(text string) string {
	if len(text) <= maxEventTextBytes {
		return text
	}
	end := maxEventTextBytes
	for end > 0 && !utf8.RuneStart(text[end]) {
		end--
	}
	return text[:end]
}

// recordConnect adds a new connection of s to the timeline, the device record and the user's last connect.
func (dt *deviceTable) recordConnect(s *sess, resumed bool, c *logpb.Claim) {
	if !dt.hasTimeline(s) {
		return
	}
	e := dt.newConnectionEvent(s)
	e.Resumed = resumed
	dt.recordSessionEvent(s, DeviceConnected, e)
	cert, profile := c.Cert, c.Profile
	if dt.reached < levelV060 {
		profile = nil
	}
	if dt.reached < levelV050 {
		cert = nil
	}
	// A certificate can expire, so a user whose client ID gets no record then has one of its own.
	if id, has := dt.deviceIDOf(s); has || cert != nil && s.countsForUser {
		dt.markDeviceOnline(id, e, s.rec.TokenRoles, cert, profile)
	} else if len(profile) > 0 {
		dt.setUserProfile(c, e)
	}
	dt.setUserLastConnect(s.rec.User, e.Since)
}

// recordDisconnect adds the end of the connection that still owns s to the timeline and the device record.
// rel is nil unless the connection's node reported the end.
func (dt *deviceTable) recordDisconnect(s *sess, reason DisconnectReason, rel *logpb.Release) {
	if !dt.hasTimeline(s) {
		return
	}
	e := dt.newConnectionEvent(s)
	e.Reason, e.Detail, e.QuietMs = uint32(reason), truncateText(rel.GetDetail()), rel.GetQuietMs()
	dt.recordSessionEvent(s, DeviceDisconnected, e)
	if dt.hasLeftOnPurpose(s, reason, int64(e.QuietMs)) {
		dt.departures++
	} else if reason == ReasonKeepAlive || reason == ReasonStalled || reason == ReasonNetworkError {
		dt.timeouts, dt.lastQuietMs = dt.timeouts+1, int64(e.QuietMs)
	}
	if id, has := dt.deviceIDOf(s); has && (!s.countsForUser || dt.userConnections[s.rec.User] == 1) {
		dt.markDeviceOffline(id, e, s.rec.TokenRoles)
	}
}

func (dt *deviceTable) recordSubsEvent(s *sess, kind DeviceEventKind, subs []*sub) {
	if !dt.hasTimeline(s) || len(subs) == 0 {
		return
	}
	e := new(logpb.DeviceEvent)
	for _, n := range subs {
		e.Subscriptions = append(e.Subscriptions, n.toDeviceProto())
	}
	dt.recordSessionEvent(s, kind, e)
}

func (dt *deviceTable) recordSubscribe(s *sess, c *logpb.Subscribe) {
	filters := make([]string, len(c.Subscriptions))
	for i, n := range c.Subscriptions {
		filters[i] = n.Filter
	}
	dt.recordSubsEvent(s, DeviceSubscribed, s.findSubscriptions(filters))
}

func (s *sess) findSubscriptions(filters []string) (found []*sub) {
	for _, f := range filters {
		if n := s.findSub(f); n != nil {
			found = append(found, n)
		}
	}
	return found
}

func (n *sub) toDeviceProto() *logpb.DeviceSubscription {
	return &logpb.DeviceSubscription{Filter: n.Filter, Qos: uint32(n.QoS), NoLocal: n.NoLocal, Since: uint64(n.since), QueuesQos0: n.queuesQoS0}
}

// withSessionSubs adds the subscriptions of s to e, up to maxEventSubsBytes, and returns e.
func withSessionSubs(e *logpb.DeviceEvent, s *sess) *logpb.DeviceEvent {
	const overhead = 16 // bytes of a subscription beside its filter, roughly
	bytesLeft := maxEventSubsBytes
	for _, n := range s.subList() {
		if isImportSub(n) {
			continue
		}
		if bytesLeft -= len(n.Filter) + overhead; bytesLeft < 0 {
			e.Truncated = true
			break
		}
		e.Subscriptions = append(e.Subscriptions, n.toDeviceProto())
	}
	return e
}

// recordSessionEnd appends a timeline event before s is deleted, if s is persistent or has subscriptions.
func (dt *deviceTable) recordSessionEnd(s *sess, cause SessionEndCause) {
	if dt.hasTimeline(s) && (s.rec.Expiry > 0 || s.subSet().count > 0) {
		dt.recordSessionEvent(s, DeviceSessionEnded, withSessionSubs(&logpb.DeviceEvent{Reason: uint32(cause)}, s))
	}
}

// recordTrim appends a timeline event if a queue trim has moved the cursor of s beyond from.
func (dt *deviceTable) recordTrim(s *sess, from session.Pos, reason uint32) {
	if s.cursorPos() > from {
		dt.recordSessionEvent(s, DeviceTrimmed, &logpb.DeviceEvent{Reason: reason, From: uint64(from), To: uint64(s.cursorPos())})
	}
}

// recordTrimAll records a trim of every queue as one timeline event, however many sessions there are.
func (dt *deviceTable) recordTrimAll(to session.Pos, reason uint32) {
	if dt.reached >= levelHistory {
		dt.appendDeviceEvent(AllClients, DeviceTrimmed, &logpb.DeviceEvent{Reason: reason, To: uint64(to)})
	}
}

// recordExistingSession adds a timeline event and a device record for an imported or pre-timeline session.
func (dt *deviceTable) recordExistingSession(s *sess) {
	if !dt.hasTimeline(s) {
		return
	}
	e := dt.newConnectionEvent(s)
	dt.recordSessionEvent(s, DeviceExisting, withSessionSubs(e, s))
	dt.createDeviceForSession(s.client, e)
	if s.rec.Epoch != 0 {
		dt.setUserLastConnect(s.rec.User, e.Since)
	}
}

// startDeviceTimeline records the sessions that exist when the cluster reaches levelHistory.
func (a *applier) startDeviceTimeline() {
	for _, client := range sortedKeys(scan(a.state, a.sessions)) {
		a.devices.recordExistingSession(a.sessions[client])
	}
}
