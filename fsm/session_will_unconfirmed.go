package fsm

import (
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A client that gives up waiting for CONNACK connects again, often with another client ID. The cluster can apply the
// claim of its abandoned login, and the end of it, when the device has long been back. A login is called unconfirmed
// if nothing shows that its CONNACK arrived. Its will is handled as usual unless another connection shows that it is
// out of date.
//
// Unlike a delayed will, it uses up no arrival. A device can abandon several logins, and the arrival that follows them
// may have cancelled the will of the connection before.

// reviseUnconfirmedWill prepares the will of an unconfirmed login for its disconnect. Connections that began after the
// log index since may be the return of its device. An older one with the same will shows that several devices share
// it, so a newer one proves nothing, and the will is left alone. The caller stores s afterwards.
func reviseUnconfirmedWill(a *applier, s *sess, since uint64) (isShared bool) {
	w := s.rec.Will
	if w == nil {
		return false
	}
	if !s.rec.NewClient || s.rec.Arrival != 0 {
		// The claim may have cancelled the will of an earlier connection, which a device that was back would have done first.
		since = max(since, session.Pos(s.rec.Epoch).Index())
	}
	from := &willEntry{will: willHash(w.Topic, w.Payload), user: s.rec.User}
	if oldest := findWillEntry(a.liveWills, from, func(e *willEntry) bool { return e.sess != s }); oldest != nil {
		if isShared = session.Pos(oldest.rec.Epoch).Index() <= since; !isShared {
			a.clearWill(s)
		}
		return isShared
	}
	if !w.Retain {
		return false
	}
	// The payload of a device's will can change, for example with a timestamp. The client that set the topic must have a
	// will on it too, or nobody might ever replace its "online".
	setter := a.sessions[a.originOfRetained(w.Topic).publisher]
	if setter != nil && setter != s && setter.asLive != nil && setter.rec.Will.Topic == w.Topic && setter.rec.Will.Retain {
		s.rec.Will = proto.CloneOf(w)
		s.rec.Will.Retain = false
	}
	return false
}
