package fsm

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// With the setting compatibility.emqx, each entry that can publish a presence message also publishes the event that EMQX
// would. The topics and fields are those of https://docs.emqx.com/en/emqx/latest/observability/mqtt-system-topics.html. As
// for presence messages, no JSON library is used, because the bytes are replicated state.

// publishEMQXConnected publishes, if the setting is on, that the connection of claim c has acquired s.
func (a *applier) publishEMQXConnected(s *sess, c *logpb.Claim) {
	if !a.hasEMQXEvents(s) {
		return
	}
	// A session that never expires would overflow the 32-bit integer into which many programs read the interval.
	fields := fmt.Sprintf(`"connack":0,"keepalive":%d,"clean_start":%t,"expiry_interval":%d`,
		c.KeepAlive, c.CleanStart, min(c.Expiry, math.MaxInt32))
	a.publishEMQXEvent(s, "connected", a.now, fields)
}

// publishEMQXDisconnected publishes, if the setting is on, that the connection of s has ended. cleanStart is that of the
// connection that takes s over, if it is known.
func (a *applier) publishEMQXDisconnected(s *sess, why DisconnectReason, cleanStart bool) {
	if !a.hasEMQXEvents(s) {
		return
	}
	// The client's next connect can be in the same entry, and programs that share the events order them by their times.
	stamp := a.now
	if stamp-1 > s.rec.Since {
		stamp--
	}
	fields := fmt.Sprintf(`"reason":%q,"disconnected_at":%d`, emqxReason(why, cleanStart || s.rec.Expiry == 0), a.unixMillis(stamp))
	a.publishEMQXEvent(s, "disconnected", stamp, fields)
}

func (a *applier) hasEMQXEvents(s *sess) bool { return a.limits.EMQX && !a.isConnectorSession(s) }

func (a *applier) unixMillis(stamp int64) int64 { return toWallTime(a.wallOffsets, stamp).UnixMilli() }

// publishEMQXEvent publishes an event about the connection of s. It has the fields of all events, and then its own.
func (a *applier) publishEMQXEvent(s *sess, event string, stamp int64, fields string) {
	_, client := a.objects.policy.SplitClientID(s.client)
	address, protocol := "", "MQTT"
	if remote, err := netip.ParseAddrPort(s.rec.Address); err == nil {
		address = remote.Addr().Unmap().String()
	}
	if s.rec.Protocol == 3 {
		protocol = "MQIsdp"
	}
	b := appendJSONString(append(make([]byte, 0, 320), `{"clientid":`...), client)
	b = appendJSONString(append(b, `,"username":`...), cmp.Or(s.rec.User, "undefined"))
	b = appendJSONString(append(b, `,"ipaddress":`...), address)
	b = fmt.Appendf(b, `,"sockport":%d,"proto_name":%q,"proto_ver":%d,"ts":%d,"connected_at":%d,%s}`,
		s.rec.Port, protocol, s.rec.Protocol, a.unixMillis(stamp), a.unixMillis(s.rec.Since), fields)
	topic := a.storedClientTopic("$SYS/brokers/"+s.rec.Owner+"/clients/", s) + "/" + event
	a.publishInternal(a.takePos(), &session.Message{Topic: topic, Payload: b, QoS: 1, Stamp: a.now})
}

// emqxReason returns the nearest of the reasons that EMQX documents. discards says whether a takeover ends the session.
func emqxReason(why DisconnectReason, discards bool) string {
	switch why {
	case ReasonDisconnect, ReasonDisconnectWithWill:
		return "normal"
	case ReasonKeepAlive:
		return "keepalive_timeout"
	case ReasonClosed, ReasonReset, ReasonNetworkError:
		return "tcp_closed"
	case ReasonKicked, ReasonSessionEnded, ReasonBanned, ReasonDrained, ReasonRebalanced, ReasonNodeStopped:
		return "kicked"
	case ReasonAccessRevoked, ReasonAccessExpired:
		return "not_authorized"
	case ReasonTakenOver:
		if discards {
			return "discarded"
		}
		return "takenover"
	default:
		return "internal_error"
	}
}
