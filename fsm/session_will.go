package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"sync"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// A will is published when a connection ends without DISCONNECT [MQTT-3.1.2-8]: at once, after its delay, or
// when the session ends. setOffline decides which, also for the connections of a node that goes down.

// fireWill publishes the will of s, if it has one, and clears it so that it fires only once.
func (a *applier) fireWill(s *sess) {
	a.matchDelayedWill(s)
	w, after := s.rec.Will, s.rec.WillAfter
	a.clearWill(s)
	if w != nil && after != 0 {
		w = a.reviseDelayedWill(s, w, after)
	}
	if w != nil {
		a.publishWill(s.rec.Client, s.rec.User, w)
	}
}

// fireDueTimers runs up to limit session expiries and delayed wills that are due at the current cluster time. Stale
// timers do not count, because a restarted node does not have them. Parked wills are few, and do not count either.
func (a *applier) fireDueTimers(limit int) {
	a.dropStaleTimers()
	for limit > 0 && len(a.timers.h) > 0 && a.timers.earliest() <= a.now {
		if t := a.timers.pop(); t.epoch != 0 {
			a.resolveParkedWill(parkedWillKey{t.client, t.epoch}, true)
		} else if a.fireSessionTimer(t.client, t.at) {
			limit--
		}
	}
}

// fireSessionTimer expires a client's session or fires its will, if one of them is set for the cluster time at.
func (a *applier) fireSessionTimer(client string, at int64) (fired bool) {
	switch s := a.sessions[client]; {
	case s == nil || s.rec.Owner != "":
		return false
	case at == a.timers.expiryOf(s):
		a.devices.recordSessionEnd(s, SessionExpired)
		a.endSession(s)
	case at == s.rec.WillAt:
		a.fireWill(s)
		a.putSession(s)
	default:
		return false
	}
	return true
}

// publishWill publishes a will if the client still has permission to publish to its topic.
func (a *applier) publishWill(client, user string, w *logpb.Will) {
	tenant, topic, id := a.tenants.OfClient(client), w.Topic, client
	if tenant != nil && !tenant.Suspended {
		topic, _ = tenant.Namespace.Short(topic)
		_, id = tenancy.SplitClientID(client)
	}
	of, state := auth.StateOf(topic)
	own := state && of == id && a.level >= levelHandover // a bridge's own state topic needs no rule
	canPublish := (*auth.Rights).MayPublishLater
	if a.level < levelOrder && tenant == nil {
		canPublish = (*auth.Rights).MayPublishByName // A JWT can carry a $+ rule at any feature level.
	}
	if !own && !canPublish(a.objects.policy.RightsOf(identityOf(user, client, w.Bearer)), w.Topic) {
		a.emit(Event{Kind: EventWillDenied, Client: client, Message: &session.Message{Topic: w.Topic}})
		return
	}
	if planted == lateWill && a.postponeWill(client, user, w) {
		return
	}
	m := &session.Message{
		Topic: w.Topic, Payload: w.Payload, Properties: w.Properties,
		QoS: byte(w.Qos), Retain: w.Retain, Publisher: client, Stamp: a.now, ExpiresAt: a.expiryTime(w.Expiry),
	}
	if _, hasRoom := tenant.RetainedRoom(); !hasRoom && len(m.Payload) > 0 {
		m.Retain = false // Wills would otherwise get around the quota.
	}
	a.publishMessage(a.topicCache.Get(m.Topic), a.takePos(), m, publisherInfo{user: user, will: true})
	if planted == willTwice {
		a.publishInternal(a.takePos(), m)
	}
}

// identityOf returns what a client's permissions depend on. b has its certificate fields and JWT grants, if any.
func identityOf(user, client string, b *logpb.Bearer) auth.Who {
	w := auth.Who{User: user, ClientID: client}
	if b == nil {
		return w
	}
	w.Cert = auth.CertFields{CN: b.Cn, O: b.O, OU: b.Ou, DNS: b.Dns}
	if grant := (&auth.Grant{Roles: b.Roles, Rules: rulesOf(b.Rules)}); b.IsAnswer {
		w.Answer = grant
	} else if len(b.Roles)+len(b.Rules) > 0 {
		w.Grant = grant
	}
	return w
}

// connectedWills counts the wills of connected clients by topic and payload, so that a migration bridge can
// recognise the will of a connection that a client has left behind at the old broker. Apply never reads it.
type connectedWills struct {
	mu    sync.RWMutex
	count map[uint64]int32
}

// willHash is never 0. It is cryptographic, because a collision would let a client suppress another's messages.
func willHash(topic string, payload []byte) uint64 {
	text := append(make([]byte, 0, 256), topic...) // on the stack, for most wills
	sum := sha256.Sum256(append(append(text, 0), payload...))
	return binary.BigEndian.Uint64(sum[:]) | 1
}

// update counts or uncounts the will of s, and sets its willKey.
func (w *connectedWills) update(s *sess) {
	was := s.willKey
	if s.willKey = 0; s.rec.Will != nil && s.owner.Load() != nil {
		s.willKey = willHash(s.rec.Will.Topic, s.rec.Will.Payload)
	}
	if s.willKey == was {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.count[was]--; w.count[was] <= 0 {
		delete(w.count, was)
	}
	if s.willKey != 0 {
		w.count[s.willKey]++
	}
}

// ConnectedWills counts the connected clients whose will has this topic and payload. It does not wait for apply.
func (s *Store) ConnectedWills(topic string, payload []byte) int {
	if len(payload) > math.MaxUint16 { // no will is that long
		return 0
	}
	key, w := willHash(topic, payload), s.visible.Load().wills
	w.mu.RLock()
	defer w.mu.RUnlock()
	return int(w.count[key])
}
