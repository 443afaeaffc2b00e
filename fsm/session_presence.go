package fsm

import (
	"fmt"
	"strconv"
	"unicode"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"

	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// Like wills, presence messages are published by the entry that connects or disconnects the client: once in
// the cluster, in Raft log order, and also when the client's node has died.

// The values of the setting presence.
const (
	presenceOff      = "off"
	presenceOn       = "on"
	presenceRetained = "retained"
)

// The reasons that a presence message gives for a client going offline.
const (
	offlineLeft     = "left"      // it sent DISCONNECT
	offlineLost     = "lost"      // its connection broke, was ended, or was taken over
	offlineMoved    = "moved"     // its node redirected it to another
	offlineNodeDown = "node_down" // its node died
	offlineEnded    = "ended"     // an operator ended its session
)

func (a *applier) shouldPublishPresence(s *sess) bool {
	return a.limits.Presence != presenceOff && !a.isConnectorSession(s)
}

func (a *applier) isConnectorSession(s *sess) bool {
	c, _ := a.visible.connectorForClient(s.client)
	return c != nil
}

// publishPresence publishes, if presence is enabled, that s is online (why is empty) or offline for that reason.
func (a *applier) publishPresence(s *sess, why string) {
	if a.shouldPublishPresence(s) {
		a.publishInternal(a.takePos(), a.presenceMessage(s, why, a.now))
	}
}

// recordNodeLoss handles a connection whose node died: it marks all earlier messages as possibly sent, and
// publishes the presence message. Both share one position, because an entry has only about a million.
func (a *applier) recordNodeLoss(s *sess) {
	at := a.takePos()
	s.rec.Horizon = uint64(at)
	if a.shouldPublishPresence(s) {
		a.publishInternal(at, a.presenceMessage(s, offlineNodeDown, a.now))
	}
	a.publishEMQXDisconnected(s, ReasonNodeDied, false)
}

// presenceMessage builds the JSON message that says whether a client is online. It uses no JSON library,
// because the bytes are replicated state and must never change.
func (a *applier) presenceMessage(s *sess, why string, stamp int64) *session.Message {
	tenant, client := a.objects.policy.SplitClientID(s.client)
	b := appendJSONString(append(make([]byte, 0, 192), `{"client":`...), client)
	if tenant != "" {
		b = appendJSONString(append(b, `,"tenant":`...), tenant)
	}
	b = strconv.AppendBool(append(b, `,"online":`...), why == "")
	b = toWallTime(a.wallOffsets, stamp).UTC().AppendFormat(append(b, `,"at":"`...), "2006-01-02T15:04:05.000Z")
	b = appendJSONString(append(b, `","user":`...), s.rec.User)
	b = appendJSONString(append(b, `,"node":`...), s.rec.Owner)
	epoch := session.Pos(s.rec.Epoch)
	b = fmt.Appendf(b, `,"connection":"%d.%d"`, epoch.Index(), epoch.Item())
	if why != "" {
		b = appendJSONString(append(b, `,"why":`...), why)
	}
	return &session.Message{Topic: a.storedPresenceTopic(s), Payload: append(b, '}'), QoS: 1, Retain: a.limits.Presence == presenceRetained, Stamp: a.now}
}

func appendJSONString(b []byte, text string) []byte {
	b = append(b, '"')
	for _, r := range text {
		if r == '"' || r == '\\' || unicode.IsControl(r) {
			b = fmt.Appendf(b, `\u%04x`, r)
		} else {
			b = utf8.AppendRune(b, r)
		}
	}
	return append(b, '"')
}

// maxPresenceTopic is the length in bytes at which a presence topic is truncated. A hash replaces the rest.
const maxPresenceTopic = 1024

const presencePrefix = "$presence/"

// storedPresenceTopic returns the presence topic of s, within the namespace of its tenant.
func (st *state) storedPresenceTopic(s *sess) string { return st.storedClientTopic(presencePrefix, s) }

// storedClientTopic returns the clientTopic of s, within the namespace of its tenant.
func (st *state) storedClientTopic(prefix string, s *sess) string {
	if t := st.tenants.OfClient(s.client); t != nil {
		_, short := tenancy.SplitClientID(s.client)
		return t.Namespace.Topic(clientTopic(prefix, short))
	}
	return clientTopic(prefix, s.client)
}

// clientTopic returns prefix followed by a client ID, which is percent-encoded as one level. That covers
// control characters and non-characters, because client libraries disconnect on those [MQTT 5, 1.5.4].
func clientTopic(prefix, client string) string {
	b := []byte(prefix)
	for _, r := range client {
		switch {
		case len(b) >= maxPresenceTopic:
			return fmt.Sprintf("%s%%%%%016x", b, xxhash.Sum64String(client))
		case r == '/' || r == '+' || r == '#' || r == '%' || unicode.IsControl(r) || unicode.Is(unicode.Noncharacter_Code_Point, r):
			for _, c := range []byte(string(r)) {
				b = fmt.Appendf(b, "%%%02X", c)
			}
		default:
			b = utf8.AppendRune(b, r)
		}
	}
	return string(b)
}

// clearRetainedPresence deletes the retained presence message of s without notifying subscribers.
func (a *applier) clearRetainedPresence(s *sess) { a.del(retainedKey(a.storedPresenceTopic(s))) }

// syncRetainedPresence creates or deletes the retained presence messages after the presence setting has changed.
func (a *applier) syncRetainedPresence(previous string) {
	if (previous == presenceRetained) == (a.limits.Presence == presenceRetained) {
		return
	}
	for _, client := range sortedKeys(scan(a.state, a.sessions)) {
		switch s := a.sessions[client]; {
		case previous == presenceRetained:
			a.clearRetainedPresence(s)
		case s.rec.Owner != "" && a.shouldPublishPresence(s):
			a.putRetained(a.takePos(), a.presenceMessage(s, "", s.rec.Since))
		}
	}
}
