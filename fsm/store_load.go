package fsm

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// loadState builds the in-memory state from Pebble. node is this node's ID.
func loadState(db *pebble.DB, node string) (*state, error) {
	st := newState(node)
	// Loading a session needs to know whether its client ID is a tenant's.
	if err := st.loadKind(db, keyTenant, kindOf(keyTenant)); err != nil {
		return nil, err
	}
	for _, last := range []bool{false, true} {
		for key := range byte(255) {
			if rk := kindOf(key); rk.load != nil && rk.loadsLast == last {
				if err := st.loadKind(db, key, rk); err != nil {
					return nil, err
				}
			}
		}
	}
	st.members.refreshMembers()
	st.reloadLimits()
	st.objects.indexBans()
	st.objects.policy = st.objects.buildPolicy(uint64(session.At(st.applied, 0)))
	st.tenants.recountTenants()
	if err := st.loadLastPostings(db); err != nil {
		return nil, err
	}
	if err := st.histories.finishLoadingStreams(db); err != nil {
		return nil, err
	}
	st.detachLostConnections()
	st.resetGroups()
	var err error
	if st.retainedTopics, err = loadRetainedTopics(db); err != nil {
		return nil, err
	}
	st.retainedDue, err = nextRetainedExpiry(db)
	return st, err
}

func (st *state) loadKind(db pebble.Reader, prefix byte, rk recordKind) error {
	return eachRecord(db, prefix, func(k, v []byte) error {
		rec, err := rk.decodeRecord(k, v)
		if err == nil {
			rk.load(st, string(k), rec)
		}
		return err
	})
}

// mapValues yields f of each value of m, in no particular order.
func mapValues[R, T any](m map[string]R, f func(R) T) iter.Seq[T] {
	return func(yield func(T) bool) {
		for _, rec := range m {
			if !yield(f(rec)) {
				return
			}
		}
	}
}

// readUint64 reads the number at key into to, which stays unchanged if the key does not exist.
func readUint64(db pebble.Reader, key string, to *uint64) error {
	v, closer, err := db.Get([]byte(key))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	*to, err = parseUint64(v)
	return errors.Join(err, closer.Close())
}

// eachRecord calls f for every record whose key begins with prefix, and passes the key without that byte.
func eachRecord(db pebble.Reader, prefix byte, f func(k, v []byte) error) error {
	return eachInRange(db, []byte{prefix}, []byte{prefix + 1}, func(k, v []byte) (bool, error) {
		if err := f(k[1:], v); err != nil {
			return false, fmt.Errorf("record %q: %w", k, err)
		}
		return true, nil
	})
}

// eachInRange calls f for the records from the key lower up to the key upper, which is excluded, until f returns
// false or an error. The key and the value are valid only during the call.
func eachInRange(db pebble.Reader, lower, upper []byte, f func(k, v []byte) (more bool, err error)) (err error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		if more, err := f(it.Key(), it.Value()); err != nil || !more {
			return err
		}
	}
	return nil
}

func (st *state) loadMeta(name string, n uint64) {
	switch string(keyMeta) + name {
	case metaApplied:
		st.applied = n
	case metaStamp:
		st.now = int64(n)
	case metaFilter:
		st.lastFilterID = n
	case metaLevel:
		st.setReachedLevel(uint32(n))
	}
}

func (st *state) loadSession(client string, r *logpb.Session) {
	s := &sess{client: client, incarnation: r.Incarnation, rec: r}
	if r.Owner != "" {
		s.owner.Store(&owner{node: r.Owner, incarnation: r.OwnerIncarnation, epoch: r.Epoch, address: r.Address})
		st.countConnected(r.Owner, 1)
		st.devices.countUserConnection(s)
	}
	st.indexWill(s)
	st.addSession(s)
	if r.Owner == "" {
		st.timers.add(r.WillAt, client)
		st.timers.add(r.ExpiresAt, client)
	}
}

func (st *state) loadCursor(client string, at uint64) {
	if s := st.sessions[client]; s != nil {
		s.cursor.Store(at)
	}
}

func (mt *memberTable) loadNextBatch(node string, next uint64) {
	if m := mt.byName[node]; m != nil {
		m.nextBatch = next
	}
}

func (st *state) loadSubscription(k string, r *logpb.SessionSubscription) {
	client, _, _ := cutClient(k)
	s := st.sessions[client]
	if s == nil {
		return
	}
	n := &sub{Subscription: subscriptionOf(r.Subscription), since: session.Pos(r.Since), began: session.Pos(r.Began)}
	n.retained, n.queuesQoS0, n.playback = r.Replay, r.Waits, r.Playback
	n.leaving, n.suspended, n.reader = r.Leaving, r.Suspended, newMemberReader(r.Reader)
	n.filter = st.filterFor(n.Filter, r.FilterId)
	st.attachSub(s, n)
	if s.hasOpenSpan() && n.filter.group == nil {
		n.filter.offlineSubs.Add(1)
	}
}

func (st *state) loadOutbound(k string, r *logpb.Out) {
	client, _, _ := cutClient(k)
	if s := st.sessions[client]; s != nil {
		st.sentMessages.add(r)
		s.setOutState(r)
	}
}

func (st *state) loadReceived(k string, fingerprint uint64) {
	client, id, _ := cutClient(k)
	if s := st.sessions[client]; s != nil {
		if s.received == nil {
			s.received = inboundQoS2{}
		}
		s.received[binary.BigEndian.Uint16([]byte(id))] = fingerprint
	}
}

// cutClient splits a key at the NUL after the client ID. A leading NUL is part of a placeholder session's ID.
func cutClient(k string) (client, rest string, ok bool) {
	for i := range len(k) {
		if k[i] == 0 && i > 0 {
			return k[:i], k[i+1:], true
		}
	}
	return k, "", false
}

// loadLastPostings restores each filter's last position and running totals from its newest queue index entry.
func (st *state) loadLastPostings(db *pebble.DB) error {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{keyPosting}, UpperBound: []byte{keyPosting + 1}})
	if err != nil {
		return err
	}
	for _, s := range st.sessions {
		for _, n := range s.subList() {
			if n.filter.lastPos.Load() != 0 || !it.SeekLT(postingKey(n.filter.id+1, 0)) {
				continue
			}
			id, p, err := parsePostingKey(it.Key())
			if err != nil {
				return errors.Join(err, it.Close())
			}
			if id == n.filter.id {
				n.filter.lastPos.Store(uint64(p))
				st.markBacklogged(n.filter)
				number, sum, err := parseTally(it.Value())
				if err != nil {
					return errors.Join(err, it.Close())
				}
				n.filter.posted.Store(number)
				n.filter.bytes.Store(sum)
			}
		}
	}
	return it.Close()
}

// Summary is the applied index, cluster time, members and settings of a stored state.
type Summary struct {
	Applied  uint64 // Raft index
	Stamp    int64  // cluster time, ms
	Members  []*logpb.Member
	Settings map[string]string
}

func readSummary(db pebble.Reader) (s Summary, err error) {
	st := newState("")
	for _, key := range []byte{keyMeta, keyMember, keySetting} {
		err = errors.Join(err, st.loadKind(db, key, kindOf(key)))
	}
	st.members.refreshMembers()
	return Summary{st.applied, st.now, st.visible.members, st.objects.settings}, err
}

// Inspect returns the Summary of the state in dir without changing it, or an empty one if there is no state.
// The node must be stopped.
func Inspect(_ context.Context, dir string) (Summary, error) { return readStopped(dir, readSummary) }

// readStopped opens the state of a stopped node read-only for read. Without a state it returns the zero T.
func readStopped[T any](dir string, read func(pebble.Reader) (T, error)) (s T, err error) {
	current, err := os.ReadFile(filepath.Join(dir, currentFile))
	if errors.Is(err, os.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return s, fmt.Errorf("read the state's %s file: %w", currentFile, err)
	}
	path := filepath.Join(dir, string(current))
	if found, err := pebble.Peek(path, vfs.Default); err != nil || !found.Exists {
		return s, err
	}
	db, err := pebble.Open(path, &pebble.Options{ReadOnly: true, DisableWAL: true, Logger: discardLogger{}})
	if err != nil {
		return s, fmt.Errorf("open the state: %w", err)
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	return read(db)
}

// discardLogger is a pebble.Logger that prints nothing, and panics on a fatal error.
type discardLogger struct{}

func (discardLogger) Infof(string, ...any) {}

func (discardLogger) Errorf(string, ...any) {}

func (discardLogger) Fatalf(f string, a ...any) { panic(fmt.Sprintf(f, a...)) }
