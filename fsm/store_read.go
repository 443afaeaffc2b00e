package fsm

import (
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// The methods in this file hold the apply lock while they copy, unless they say that they do not block.

// Users returns the users, sorted by name.
func (s *Store) Users() []*logpb.User {
	return sortedRecords(s, func(st *state) map[string]*logpb.User { return st.objects.users })
}

// ACLs returns the rules of every subject that has some, sorted by subject.
func (s *Store) ACLs() []*logpb.Acl {
	return sortedRecords(s, func(st *state) map[string]*logpb.Acl { return st.objects.acls })
}

// Tokens returns the join tokens, including expired ones, sorted by ID.
func (s *Store) Tokens() []*logpb.Token {
	return sortedRecords(s, func(st *state) map[string]*logpb.Token { return st.tokens.codes })
}

// APITokens returns the API tokens, including expired ones but not dashboard logins, sorted by ID.
func (s *Store) APITokens() []*logpb.ApiToken {
	all := sortedRecords(s, func(st *state) map[string]*logpb.ApiToken { return st.tokens.apiTokens })
	return slices.DeleteFunc(all, func(t *logpb.ApiToken) bool { return t.Login != nil })
}

// APIToken returns the API token with this ID, or nil if there is none or it has expired. It does not block.
func (s *Store) APIToken(id string) *logpb.ApiToken {
	v, ok := s.visible.Load().apiTokens.Load(id)
	if !ok {
		return nil
	}
	t := v.(*logpb.ApiToken)
	if t.Login != nil || t.ExpiresAt != 0 && t.ExpiresAt <= s.clusterTime.Load() {
		return nil
	}
	return t
}

// Certs returns the certificates that the cluster issued, sorted by serial number.
func (s *Store) Certs() []*logpb.Cert {
	return sortedRecords(s, func(st *state) map[string]*logpb.Cert { return st.certs.bySerial })
}

// EachCert yields the same certificates in no order, and does not delay apply. Periodic tasks use it.
func (s *Store) EachCert(yield func(*logpb.Cert) bool) {
	s.visible.Load().certs.Range(func(_, c any) bool { return yield(c.(*logpb.Cert)) })
}

// sortedRecords returns the values of one of the state's maps in key order, under the apply lock. Records are
// replaced and never changed in place, so copying the pointers is enough.
func sortedRecords[T any](s *Store, of func(*state) map[string]T) []T {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := of(s.state)
	out := make([]T, 0, len(m))
	for _, k := range sortedKeys(m) {
		out = append(out, m[k])
	}
	return out
}

// Setting returns the stored value of a cluster setting, and whether it is set.
func (s *Store) Setting(key string) (string, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, ok := s.state.objects.settings[key]
	return v, ok
}

// Revoked reports whether the certificate with this hexadecimal serial number is revoked. It does not block.
func (s *Store) Revoked(serial string) bool {
	c, ok := s.visible.Load().certs.Load(serial)
	return ok && c.(*logpb.Cert).Revoked
}

// Holder identifies the connection that holds a session. It is zero if the client is not connected.
type Holder struct {
	Node    string
	Epoch   session.Pos // position of the claim with which the connection acquired the session
	Address string      // the client's IP address and port
}

// Holder returns the connection that holds a client's session in this node's state. It does not block.
func (s *Store) Holder(client string) Holder {
	if v, ok := s.visible.Load().sessions.Load(client); ok {
		if o := v.(*sess).owner.Load(); o != nil {
			return Holder{o.node, session.Pos(o.epoch), o.address}
		}
	}
	return Holder{}
}

// Session returns a copy of a session's record with its subscriptions and cursor, or nil.
func (s *Store) Session(client string) *logpb.Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.state.sessions[client]
	if o == nil {
		return nil
	}
	rec := proto.CloneOf(o.rec)
	rec.Cursor, rec.ExpiresAt = o.cursor.Load(), s.state.timers.expiryOf(o)
	for _, n := range o.subList() {
		if !n.leaving {
			rec.Subscriptions = append(rec.Subscriptions, n.toProto())
		}
	}
	return rec
}

// Absent calls f for each offline session for which the message of an EventMessage was queued, with its
// delivery QoS. It takes no lock, so only the observer of that event may call it, on the apply goroutine.
func (s *Store) Absent(e Event, f func(client string, qos byte)) {
	m := e.Message
	for _, at := range s.state.visible.plain.Load().Match(nil, m.Topic) {
		for o, n := range at.subs {
			waits := m.QoS > 0 && (n.hasQueue() || n.since == sinceRouted) || s.state.limits.QueueQoS0 && n.hasQueue()
			if waits && o.owner.Load() == nil && !(n.NoLocal && m.Publisher == o.client) {
				f(o.client, min(m.QoS, n.QoS))
			}
		}
	}
	for _, p := range e.Picks {
		switch {
		case p.Node != "" || m.QoS == 0:
		case p.Client != "":
			f(p.Client, min(m.QoS, p.Subscription.QoS))
		default:
			s.state.eachOfflineMember(p.Subscription.Filter, func(client string, qos byte) { f(client, min(m.QoS, qos)) })
		}
	}
}

// UnderWay counts the QoS 2 messages in flight to and from a client.
func (s *Store) UnderWay(client string) (sending, receiving int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.state.sessions[client]
	if o == nil {
		return 0, 0
	}
	for _, out := range o.outbound {
		for _, state := range copyStates(out) {
			if session.OutState(state.State) != session.OutDone && !state.Qos1 {
				sending++
			}
		}
	}
	return sending, len(o.received)
}

// Counts are the sizes of the state, for metrics and status.
type Counts struct {
	Sessions, Connected, Subscriptions, Filters, Groups int
	// Here is how many of the Connected sessions are on this node.
	Here int
	// OfflineSubscriptions are those that the clients of offline sessions have made.
	OfflineSubscriptions int
}

// Counts returns the current numbers of sessions, subscriptions, filters and share groups, without a scan.
func (s *Store) Counts() Counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.state
	return Counts{
		Sessions: len(st.sessions) - st.placeholders, Connected: st.connected, Subscriptions: st.subscriptions,
		Filters: len(st.filters), Groups: len(st.groups), Here: st.connectedHere, OfflineSubscriptions: st.offlineSubscriptions,
	}
}

// SessionVisits counts the sessions that scans and background jobs have visited since Open. It does not block.
func (s *Store) SessionVisits() uint64 { return s.visits.Load() }

// scan returns m, a map with an entry for each of some sessions, and counts them in SessionVisits. Every loop
// whose length depends on the number of sessions ranges over scan or scanVisible.
func scan[K comparable, V any](st *state, m map[K]V) map[K]V {
	st.visits.Add(uint64(len(m)))
	return m
}

func (st *state) scanSessions() map[string]*sess { return scan(st, st.sessions) }

// scanVisible yields all sessions without the apply lock, and counts them in SessionVisits.
func (s *Store) scanVisible(yield func(*sess) bool) {
	s.visible.Load().sessions.Range(func(_, o any) bool {
		s.visits.Add(1)
		return yield(o.(*sess))
	})
}

// Claims counts the client connects, to any node, applied since this store was opened or restored.
func (s *Store) Claims() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.claims
}

// Owned returns the sessions that are connected to a node, as a map from client ID to the connection's epoch.
// It omits those of the node's earlier runs, which the state disconnects by itself.
func (s *Store) Owned(node string) map[string]session.Pos {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[string]session.Pos{}
	for client, o := range scan(s.state, s.state.sessions) {
		if o.rec.Owner == node && !o.isLost() {
			out[client] = session.Pos(o.rec.Epoch)
		}
	}
	return out
}

// These estimate the bytes of memory that a session and a subscription take, apart from their strings. They
// were measured with a million subscriptions.
const (
	sessionSize      = 1 << 10
	subscriptionSize = 400
	filterTextCopies = 3 // in the subscription, the filter and the trie
)

// subscriptionBytes estimates the memory that the subscriptions of s take. It needs no lock.
func (s *sess) subscriptionBytes() (bytes int) {
	for _, n := range s.subList() {
		bytes += subscriptionSize + filterTextCopies*len(n.Filter)
	}
	return bytes
}

// maxSessionsPerLock is how many sessions Holdings reads each time that it takes the apply lock.
const maxSessionsPerLock = 1000

// Holdings estimates the bytes of memory that each user's sessions, connected or offline, take on this node.
// It scans all sessions.
func (s *Store) Holdings() map[string]int64 {
	sum := map[string]int64{}
	type one struct {
		of    *sess
		bytes int // of subscriptions
	}
	some := make([]one, 0, maxSessionsPerLock)
	add := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, o := range some {
			name := o.of.rec.User
			if t := s.state.tenants.OfClient(o.of.client); t != nil {
				name = t.Namespace.SystemPrefix // A tenant counts as one user.
			}
			sum[name] += int64(sessionSize + o.bytes + len(o.of.client) + proto.Size(o.of.rec.Will))
		}
		some = some[:0]
	}
	for o := range s.scanVisible {
		if some = append(some, one{o, o.subscriptionBytes()}); len(some) == cap(some) {
			add()
		}
	}
	add()
	return sum
}

// SessionBrief is the summary of a session that listings show.
type SessionBrief struct {
	Client, User  string
	Node          string // of its connection, empty if it has none
	Address       string
	Protocol      uint32
	Expiry        uint32 // seconds
	Since         int64  // cluster time of the last connect or disconnect, ms
	ExpiresAt     int64  // cluster time, ms; 0 if no expiry is scheduled
	WillAt        int64  // cluster time, ms; 0 if no will is scheduled
	Subscriptions int
	Deposits      int // how many of Subscriptions are internal; see IsDeposit
}

// maxBriefsPerLock is how many sessions a listing reads each time that it takes the apply lock.
const maxBriefsPerLock = 256

// EachSession calls yield for every session in client ID order, until it returns false. The listing is not a
// snapshot: it holds the apply lock for only a few hundred sessions at a time.
func (s *Store) EachSession(yield func(SessionBrief) bool) { s.eachSession("", yield) }

// SessionsWithPrefix is EachSession for the client IDs that begin with prefix.
func (s *Store) SessionsWithPrefix(prefix string) iter.Seq[SessionBrief] {
	return func(yield func(SessionBrief) bool) { s.eachSession(prefix, yield) }
}

func (s *Store) eachSession(prefix string, yield func(SessionBrief) bool) {
	var names []string
	for o := range s.scanVisible {
		if !o.isPlaceholder() && strings.HasPrefix(o.client, prefix) {
			names = append(names, o.client)
		}
	}
	slices.Sort(names)
	chunk := make([]SessionBrief, 0, maxBriefsPerLock)
	for some := range slices.Chunk(names, maxBriefsPerLock) {
		chunk = s.appendBriefs(chunk[:0], some)
		for _, b := range chunk {
			if !yield(b) {
				return
			}
		}
	}
}

// Briefs returns summaries of the sessions with these client IDs, in the same order. It skips unknown IDs.
func (s *Store) Briefs(names []string) (out []SessionBrief) {
	for some := range slices.Chunk(names, maxBriefsPerLock) {
		out = s.appendBriefs(out, some)
	}
	return out
}

func (s *Store) appendBriefs(dst []SessionBrief, names []string) []SessionBrief {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range names {
		o := s.state.sessions[name]
		if o == nil {
			continue // it ended meanwhile
		}
		dst = append(dst, SessionBrief{
			Client: name, User: o.rec.User, Node: o.rec.Owner, Address: o.rec.Address, Protocol: o.rec.Protocol,
			Expiry: o.rec.Expiry, Since: o.rec.Since, ExpiresAt: s.state.timers.expiryOf(o), WillAt: o.rec.WillAt,
			Subscriptions: o.subSet().count, Deposits: o.countImportSubs(),
		})
	}
	return dst
}
