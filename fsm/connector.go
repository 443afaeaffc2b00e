package fsm

import (
	"maps"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"google.golang.org/protobuf/proto"
)

// A connector (a bridge or a sink) has a record and two sessions: its queue, and one for the messages that it
// could not deliver. Apply creates both with their subscriptions, so that messages are queued from the put
// on, whether or not a node runs the connector. connector_routes.go has their filters, and ledger their counts.

const (
	// ConnectorUser is the user of the sessions of connectors.
	ConnectorUser = "$connect"
	// MaxConnectors bounds the connectors of a cluster.
	MaxConnectors = 200
)

// connectorTable holds the connectors with their ledgers and Sparkplug births.
type connectorTable struct {
	*common
	batch        *batch
	byName       map[string]*logpb.Connector // never changed in place
	births       map[string]*birthIndex      // by connector
	dirtyLedgers []*ledger                   // those that the current Pebble batch has changed
	routed       []routeTarget               // of the current message

	sessions map[string]*sess
	tenants  *tenantTable
	owners   interface{ disown(o Object) }
	clients  interface {
		setUpConnectorSession(client string, subs []*logpb.Subscription, at session.Pos)
		disconnectConnector(s *sess, at session.Pos)
		notifySessionLost(s *sess, why EndReason)
		putSession(s *sess)
		endSession(s *sess)
	}
	subs interface {
		addSubscriptions(s *sess, subs []*logpb.Subscription, r *Result)
		attachSub(s *sess, n *sub)
		putSubscription(s *sess, n *sub)
	}
	queues interface {
		applyAdminPublish(from publisherInfo, c *logpb.AdminPublish, at session.Pos) (matched bool)
		importedMessage(d *logpb.Deposit) *session.Message
		enqueue(p session.Pos, m *session.Message, filters []*filter)
		acknowledgeUpTo(s *sess, to session.Pos)
		dropQueuedQoS0(s *sess)
	}
}

// ConnectorClient returns the client ID of the session that queues a connector's messages. The session has a
// filter of the same text, which no topic matches. QoS 0 messages are posted to that filter, so that they
// take no space in the queues of other sessions.
func ConnectorClient(name string) string { return ConnectorUser + "/" + name }

// RefusedClient returns the client ID of the session that keeps the messages a connector could not deliver.
func RefusedClient(name string) string { return ConnectorClient(name) + "/refused" }

// RefusedTopic returns the topic prefix under which a connector's undeliverable messages are published.
func RefusedTopic(name string) string { return "$refused/" + name }

// Connectors returns the connectors by name. The map and its records are read-only. It does not block.
func (s *Store) Connectors() map[string]*logpb.Connector { return s.visible.Load().connectors }

// connectorForClient returns the connector that owns a client ID, or nil for an ordinary client. isQueue is
// false for the session of refused messages.
func (t *visibleState) connectorForClient(client string) (c *logpb.Connector, isQueue bool) {
	name, ok := strings.CutPrefix(client, ConnectorUser+"/")
	if !ok {
		return nil, false
	}
	name, refused := strings.CutSuffix(name, "/refused")
	c = t.connectors[name]
	return c, c != nil && !refused
}

// setConnector sets a connector in memory, or removes it if rec is nil, and rebuilds the QoS 0 trie.
func (ct *connectorTable) setConnector(name string, rec *logpb.Connector) {
	all := map[string]*logpb.Connector{}
	maps.Copy(all, ct.byName)
	if all[name] = rec; rec == nil {
		delete(all, name)
	}
	qos0 := topics.NewTrie[[]string]()
	qos0.Update(func(tx *topics.Tx[[]string]) {
		for name, c := range all {
			for _, filter := range c.Put.GetQos0() {
				clients, _ := tx.Get(filter)
				tx.Set(filter, append(clients, ConnectorClient(name)))
			}
		}
	})
	ct.byName = all
	ct.updateVisible(func(t *visibleState) {
		if t.connectors, t.connectorQoS0 = all, qos0.Load(); t.connectorQoS0.Len() == 0 {
			t.connectorQoS0 = nil
		}
	})
}

func (ct *connectorTable) putConnector(rec *logpb.Connector) {
	ct.setConnector(rec.Put.Name, rec)
	ct.batch.setProto(namedKey(keyConnector, rec.Put.Name), rec)
}

func (ct *connectorTable) applyConnectorPut(c *logpb.ConnectorPut, at session.Pos) error {
	c, since := splitBackfill(c)
	old, client := ct.byName[c.Name], ConnectorClient(c.Name)
	switch {
	case old != nil && proto.Equal(old.Put, c):
		return nil
	case old == nil:
		if err := ct.checkNewConnector(c.Name, len(ct.byName)); err != nil {
			return err
		}
	}
	rec := &logpb.Connector{Put: c, Version: uint64(at), Stamp: ct.now, Paused: old.GetPaused(), Formers: ct.previousSpecs(old, c, at)}
	rec.Backfill = ct.backfillAfterPut(old, since, at)
	if was := old.GetRemote(); was != nil {
		rec.Remote = &logpb.Remote{Filters: was.Filters, Restore: was.Restore} // the target may be another cluster now
		if slices.EqualFunc(old.Put.Subscriptions, c.Subscriptions, func(a, b *logpb.Subscription) bool { return proto.Equal(a, b) }) {
			rec.Remote.RetainedUpTo = was.RetainedUpTo
		}
	}
	ct.putConnector(rec)
	ct.invalidateBirths(c.Name, c, at)
	ct.clients.setUpConnectorSession(client, append(slices.Clone(c.Subscriptions), ct.connectorQueueSubs(client)...), at)
	ct.clients.setUpConnectorSession(RefusedClient(c.Name), []*logpb.Subscription{{Filter: RefusedTopic(c.Name) + "/#", Qos: 1, RetainHandling: 2}}, at)
	ct.ensureLedger(c.Name)
	ct.updateRoutes(ct.sessions[client])
	return nil
}

// checkNewConnector refuses a new connector if there are too many, or if a session has one of its client IDs.
func (ct *connectorTable) checkNewConnector(name string, existing int) error {
	switch client := ConnectorClient(name); {
	case existing >= MaxConnectors:
		return refused(fault.ConnectorLimit, MaxConnectors)
	case ct.sessions[client] != nil || ct.sessions[RefusedClient(name)] != nil:
		return refused(fault.ConnectorIDTaken, client, RefusedClient(name))
	}
	return nil
}

const maxPreviousSpecs = 8

// previousSpecs returns the earlier versions of a connector's definition that its queued messages may still
// need, because a bridge maps a topic by the rule that matched it.
func (ct *connectorTable) previousSpecs(old *logpb.Connector, c *logpb.ConnectorPut, at session.Pos) []*logpb.FormerSpec {
	s := ct.sessions[ConnectorClient(c.Name)]
	if old == nil || s.ledger == nil || !s.hasBacklog() {
		return nil
	}
	all := slices.DeleteFunc(slices.Clone(old.Formers), func(f *logpb.FormerSpec) bool { return session.Pos(f.Until) <= s.cursorPos() })
	if slices.ContainsFunc(old.Put.Subscriptions, func(n *logpb.Subscription) bool { return !containsFilter(c.Subscriptions, n.Filter) }) {
		all = append(all, &logpb.FormerSpec{Spec: old.Put.Spec, Until: uint64(at)})
	}
	return all[max(len(all)-maxPreviousSpecs, 0):]
}

func containsFilter(subs []*logpb.Subscription, filter string) bool {
	return slices.ContainsFunc(subs, func(n *logpb.Subscription) bool { return n.Filter == filter })
}

// disconnectConnector ends the connection of a connector's session, so that its node has to claim it again.
func (a *applier) disconnectConnector(s *sess, at session.Pos) {
	if s.rec.Owner != "" {
		a.notifySessionLost(s, EndByOperator)
		s.rec.Horizon = uint64(at)
		a.setOffline(s, disconnectOptions{})
	}
}

// setUpConnectorSession creates or disconnects a connector's session, and gives it exactly these
// subscriptions. Messages stay queued for those that remain. The connector's node has to claim it again.
func (a *applier) setUpConnectorSession(client string, subs []*logpb.Subscription, at session.Pos) {
	s := a.sessions[client]
	if s == nil {
		s = a.newSession(&logpb.Session{Client: client, Incarnation: uint64(at), User: ConnectorUser, Expiry: session.Never, Protocol: 5, Since: a.now})
	}
	a.disconnectConnector(s, at)
	a.dropQueuedQoS0(s)
	var gone []string
	for _, n := range s.subList() {
		if !containsFilter(subs, n.Filter) {
			gone = append(gone, n.Filter)
		}
	}
	a.removeSubscriptions(s, gone, new(Result))
	a.addSubscriptions(s, subs, &Result{Pos: at})
	a.openOfflineSpan(s)
	a.putSession(s)
}

func (ct *connectorTable) applyConnectorRemove(c *logpb.ConnectorRemove) error {
	if ct.byName[c.Name] == nil {
		return refused(fault.ConnectorNotFound, c.Name)
	}
	ct.deleteLedger(c.Name)
	for _, client := range []string{ConnectorClient(c.Name), RefusedClient(c.Name)} {
		if s := ct.sessions[client]; s != nil {
			ct.clients.notifySessionLost(s, EndByOperator)
			ct.clients.endSession(s)
		}
	}
	ct.invalidateBirths(c.Name, nil, 0)
	ct.setConnector(c.Name, nil)
	ct.batch.del(namedKey(keyConnector, c.Name))
	ct.owners.disown(Object{KindConnector, c.Name})
	return nil
}

// applyConnectorNote applies an update that leaves a connector's version unchanged: a refused message, a
// settlement or retries, or else its paused flag, re-encrypted secrets or remote state.
func (ct *connectorTable) applyConnectorNote(c *logpb.ConnectorNote, r *Result) error {
	rec := ct.byName[c.Name]
	if rec == nil || rec.Version != c.Version {
		return refused(fault.ConnectorChanged, c.Name)
	}
	switch s := ct.sessions[ConnectorClient(c.Name)]; {
	case c.Refused != nil:
		// A sink works in Raft log order, so it has also finished all earlier messages.
		if at := session.Pos(c.RefusedAt); at == 0 || at > s.cursorPos() {
			ct.countRejected(s, at)
			ct.queues.acknowledgeUpTo(s, at)
			r.Matched = ct.queues.applyAdminPublish(publisherInfo{}, c.Refused, r.Pos)
		}
		return nil
	case c.Settlement == nil && len(c.Retries) == 0:
	case s.ledger == nil:
		return refused(fault.ConnectorUncounted, c.Name)
	case c.Settlement != nil:
		return ct.applySettlement(s, c.Settlement, r.Pos)
	default:
		ct.retryRefused(s.ledger, c.Retries)
		return nil
	}
	rec = proto.CloneOf(rec)
	if c.Paused != nil {
		rec.Paused = *c.Paused
	}
	if len(c.Sealed) > 0 {
		rec.Put.Sealed = c.Sealed
	}
	if c.Remote != nil {
		rec.Remote = c.Remote
	}
	ct.putConnector(rec)
	return nil
}

// checkConnectorClaim keeps clients from acquiring a connector's sessions. It refuses a node if the session
// is in use, or the connector is paused or has another version. So at most one node runs a connector.
func (ct *connectorTable) checkConnectorClaim(c *logpb.Claim, s *sess) error {
	rec, isQueue := ct.visible.connectorForClient(c.Client)
	switch {
	case c.Connector == 0 && rec == nil:
		return nil
	case c.Connector == 0:
		return ErrForeignSession
	case !isQueue || rec.Version != c.Connector || rec.Paused || s == nil || s.rec.Owner != "":
		return ErrHeld
	}
	return nil
}

// addQoS0Connectors appends to targets and picks the connectors that queue the QoS 0 message m, each once.
func (ct *connectorTable) addQoS0Connectors(m *session.Message, from publisherInfo, targets []*filter, picks []Pick) ([]*filter, []Pick) {
	var found [4][]string
	var dropped []*sess
	for _, clients := range ct.visible.connectorQoS0.Match(found[:0], m.Topic) {
		for _, client := range clients {
			s := ct.sessions[client]
			switch n := s.findSub(client); {
			case slices.Contains(targets, n.filter), slices.Contains(dropped, s):
			case ct.dropIfFull(s, m.Publisher, from):
				dropped = append(dropped, s)
			default:
				targets = append(targets, n.filter)
				if s.ledger != nil {
					ct.editLedger(s.ledger).Queued++
				}
				picks = append(picks, Pick{Client: client, Node: s.rec.Owner, Subscription: n.Subscription})
			}
		}
	}
	return targets, picks
}

// isBridgeEcho reports whether the only subscriber of f is the bridge that published the message. That bridge
// would only skip the message, and count it as backlog until then.
func (ct *connectorTable) isBridgeEcho(f *filter, publisher string) bool {
	_, isQueue := ct.visible.connectorForClient(publisher)
	return isQueue && len(f.subs) == 1 && f.subs[ct.sessions[publisher]] != nil
}

// splitBackfill separates the start time from a put. A time such as "7d ago" differs each time that a file is
// applied, and must not make the same connector look changed.
func splitBackfill(c *logpb.ConnectorPut) (put *logpb.ConnectorPut, since *int64) {
	if c.Since == nil {
		return c, nil
	}
	put = proto.CloneOf(c)
	put.Since = nil
	return put, c.Since
}

// backfillAfterPut returns the backfill of a connector that replaces old (nil if new). A sink created with
// since first delivers the recorded messages up to its creation, and then its queue, which begins there. A
// later put without since cancels that.
func (ct *connectorTable) backfillAfterPut(old *logpb.Connector, since *int64, at session.Pos) *logpb.Backfill {
	was := old.GetBackfill()
	switch {
	case old == nil && since != nil && ct.reached >= levelHistory:
		return &logpb.Backfill{Since: *since, Until: uint64(at)}
	case was != nil && !was.Done && since == nil:
		was = proto.CloneOf(was)
		was.Done, was.Cancelled = true, true
	}
	return was
}

// advanceBackfill adds the progress in one settlement to a connector's backfill, its delivery of history.
func (ct *connectorTable) advanceBackfill(name string, by *logpb.Backfill) {
	rec := ct.byName[name]
	if was := rec.GetBackfill(); by == nil || was == nil || was.Done || by.After <= was.After && !by.Done {
		return
	}
	rec = proto.CloneOf(rec)
	b := rec.Backfill
	b.After, b.Time, b.Done = max(b.After, by.After), max(b.Time, by.Time), by.Done
	b.Messages += by.Messages
	b.Gaps += by.Gaps
	ct.putConnector(rec)
}
