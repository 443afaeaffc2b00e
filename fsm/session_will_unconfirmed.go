package fsm

import (
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A client that gives up waiting for CONNACK connects again, often with another client ID. The cluster can apply the
// claim of its abandoned login, and the end of it, when the device has long been back. Such a login is called
// unconfirmed, because its node often cannot tell it from a client that got its CONNACK and vanished. So its will is
// handled as usual unless another connection shows that it is out of date.
//
// Unlike a delayed will, it uses up no arrival. A device can abandon several logins, and the arrival that follows them
// may have cancelled the will of the connection before.

// reviseUnconfirmedWill prepares the will of an unconfirmed login for its disconnect. Connections that began after the
// log index since may be the return of its device. The caller stores s afterwards.
func reviseUnconfirmedWill(a *applier, s *sess, since uint64) {
	w := s.rec.Will
	if w == nil {
		return
	}
	from := &willEntry{will: willHash(w.Topic, w.Payload), user: s.rec.User, at: uint64(session.At(since+1, 0))}
	if findWillEntry(a.liveWills, from, func(e *willEntry) bool { return e.sess != s }) != nil {
		a.clearWill(s)
		return
	}
	if !w.Retain {
		return
	}
	// The payload of a device's will can change, for example with a timestamp. The client that set the topic must have a
	// will on it too, or nobody might ever replace its "online".
	setter := a.sessions[a.originOfRetained(w.Topic).publisher]
	if setter != nil && setter != s && setter.asLive != nil && setter.rec.Will.Topic == w.Topic && setter.rec.Will.Retain {
		s.rec.Will = proto.CloneOf(w)
		s.rec.Will.Retain = false
	}
}
