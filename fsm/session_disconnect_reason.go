package fsm

import "github.com/mqcluster/mqcluster/fsm/logpb"

// DisconnectReason says why a connection ended. The numbers are stored: never change or reuse one.
type DisconnectReason uint32

// The reasons for a disconnect. Text describes each.
const (
	ReasonUnknown DisconnectReason = iota
	ReasonDisconnect
	ReasonDisconnectWithWill
	ReasonKeepAlive
	ReasonClosed
	ReasonReset
	ReasonNetworkError
	ReasonProtocolError
	ReasonTakenOver
	ReasonKicked
	ReasonSessionEnded
	ReasonAccessRevoked
	ReasonAccessExpired
	ReasonBanned
	ReasonStalled
	ReasonLimit
	ReasonDrained
	ReasonRebalanced
	ReasonNodeStopped
	ReasonNodeUnavailable
	ReasonNodeDied
	ReasonRestored
	ReasonServerError

	reasonCount
)

// names returns the reason's code in the API, and a description for people.
func (r DisconnectReason) names() (code, text string) {
	switch r {
	case ReasonDisconnect:
		return "disconnect", "the client sent DISCONNECT"
	case ReasonDisconnectWithWill:
		return "disconnect_with_will", "the client sent DISCONNECT and kept its last will"
	case ReasonKeepAlive:
		return "keep_alive_timeout", "keep-alive timeout"
	case ReasonClosed:
		return "connection_closed", "connection closed without DISCONNECT"
	case ReasonReset:
		return "connection_reset", "connection reset"
	case ReasonNetworkError:
		return "network_error", "network error"
	case ReasonProtocolError:
		return "protocol_error", "protocol error"
	case ReasonTakenOver:
		return "taken_over", "taken over by a newer connection"
	case ReasonKicked:
		return "kicked", "disconnected by an operator"
	case ReasonSessionEnded:
		return "session_ended", "an operator ended the session"
	case ReasonAccessRevoked:
		return "access_revoked", "access revoked"
	case ReasonAccessExpired:
		return "access_expired", "access expired"
	case ReasonBanned:
		return "banned", "banned"
	case ReasonStalled:
		return "stalled", "the client stopped reading"
	case ReasonLimit:
		return "limit_exceeded", "limit exceeded"
	case ReasonDrained:
		return "drained", "its node or listener was drained"
	case ReasonRebalanced:
		return "rebalanced", "moved to balance the nodes"
	case ReasonNodeStopped:
		return "node_stopped", "its node was stopped"
	case ReasonNodeUnavailable:
		return "node_unavailable", "its node lost contact with the cluster"
	case ReasonNodeDied:
		return "node_died", "its node died"
	case ReasonRestored:
		return "cluster_restored", "the cluster was restored from a backup"
	case ReasonServerError:
		return "server_error", "server error"
	}
	return "unknown", "unknown reason"
}

// String returns the code that the API and the server log use, such as "keep_alive_timeout".
func (r DisconnectReason) String() string { code, _ := r.names(); return code }

// Text returns a description for people, such as "keep-alive timeout".
func (r DisconnectReason) Text() string { _, text := r.names(); return text }

// Observed reports whether the client's node saw the connection end, and so knew the time of its last packet.
func (r DisconnectReason) Observed() bool {
	return r != ReasonUnknown && r != ReasonNodeDied && r != ReasonRestored && r != ReasonSessionEnded
}

// DisconnectReasons returns all reasons, in the order of their numbers.
func DisconnectReasons() []DisconnectReason {
	all := make([]DisconnectReason, reasonCount)
	for i := range all {
		all[i] = DisconnectReason(i)
	}
	return all
}

// disconnectReasonOf returns the reason in a disconnect record. Below levelHistory a record has none, but a
// withdrawn will implies a DISCONNECT.
func disconnectReasonOf(c *logpb.Release) DisconnectReason {
	if c.Reason == 0 && !c.Will {
		return ReasonDisconnect
	}
	return DisconnectReason(c.Reason)
}
