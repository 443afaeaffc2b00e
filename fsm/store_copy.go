package fsm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Copy is a read-only, point-in-time copy of the state at one Raft log index, for a backup or a comparison of
// nodes. It never blocks apply, but the disk space of its records is not freed until it is closed.
type Copy struct {
	Summary
	records snapshotReader
}

// snapshotReader is how a Copy and a HistoryView hold their pebbleSnapshot. It is an interface so that the packages
// that use them do not compile Pebble's generic types again; see docs/internals/architecture.md.
type snapshotReader interface {
	eachForBackup(f func(k, v []byte) error) error
	eachComparable(step func() error, yield func(k, v []byte) error) (faults []string, err error)
	scanSegment(seg *Segment, q Scan, yield func(Record) bool) error
	close() error
}

// pebbleSnapshot is a snapshot of the database of gen, which stays open until the snapshot is closed.
type pebbleSnapshot struct {
	gen      *generation
	snap     *pebble.Snapshot
	payloads *payloadSet // those to which snap refers
}

func (s *Store) newPebbleSnapshot() (*pebbleSnapshot, error) {
	gen, err := s.acquireGeneration()
	if err != nil {
		return nil, err
	}
	snap, payloads := gen.payloads.newSnapshot()
	return &pebbleSnapshot{gen, snap, payloads}, nil
}

func (p *pebbleSnapshot) close() error {
	err := p.snap.Close()
	p.gen.release()
	return err
}

// Copy returns a point-in-time copy of the current state, which the caller must close. It does not block.
func (s *Store) Copy() (*Copy, error) {
	records, err := s.newPebbleSnapshot()
	if err != nil {
		return nil, err
	}
	c := &Copy{records: records}
	// Every Pebble batch includes the applied index, so the summary matches the other records.
	if c.Summary, err = readSummary(records.snap); err != nil {
		err = errors.Join(err, c.Close())
	}
	return c, err
}

// Close releases the copy's Pebble snapshot. It must be called only once.
func (c *Copy) Close() error { return c.records.close() }

// Each calls f, in key order, for every record that belongs in a backup, until f returns an error. It omits
// members, tokens and the like, because a restore creates a new cluster. f must not keep k or v.
func (c *Copy) Each(f func(k, v []byte) error) error { return c.records.eachForBackup(f) }

func (p *pebbleSnapshot) eachForBackup(f func(k, v []byte) error) (err error) {
	it, err := p.snap.NewIter(nil)
	if err != nil {
		return fmt.Errorf("read the state: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		if kindOf(it.Key()[0]).noBackup {
			continue
		}
		v, err := p.payloads.resolve(it.Key(), it.Value())
		if err == nil {
			err = f(it.Key(), v)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Contents counts the records of a backup, or of a Copy, by kind.
type Contents struct {
	Users         int `json:"users"`
	ACLs          int `json:"acls"`
	Tenants       int `json:"tenants,omitempty"`
	Certs         int `json:"certificates"`
	Settings      int `json:"settings"`
	Bans          int `json:"bans,omitempty"`
	Audit         int `json:"audit,omitempty"`
	Histories     int `json:"histories,omitempty"`
	Devices       int `json:"devices,omitempty"`
	Sessions      int `json:"sessions"`
	Connected     int `json:"connected"` // sessions with a connection when the copy was made
	Wills         int `json:"wills"`
	Subscriptions int `json:"subscriptions"`
	Retained      int `json:"retained"`
	Delayed       int `json:"delayed,omitempty"`
	// Messages counts each queued message once, however many sessions it is queued for.
	Messages int `json:"messages"`
	// Sending and Receiving count the QoS 2 messages in flight to and from clients.
	Sending   int `json:"qos2_sending"`
	Receiving int `json:"qos2_receiving"`
	// Records counts all records, and Bytes their keys and values.
	Records uint64 `json:"records"`
	Bytes   uint64 `json:"bytes"`
}

// ErrForeignRecord means that a backup has a record that this version does not know or cannot decode.
var ErrForeignRecord = errors.New("it contains a record that this version does not support: use the version that created it, or a newer one")

// Count adds one record of a backup to the counts. It returns ErrForeignRecord if the record is not valid.
func (c *Contents) Count(k, v []byte) error {
	if len(k) == 0 {
		return fmt.Errorf("%w (a record without a key)", ErrForeignRecord)
	}
	to := c
	if (k[0] == keySession || k[0] == keySubscription) && len(k) > 1 && k[1] == 0 {
		to = new(Contents) // The placeholder session of a share group is not counted as a client's.
	}
	if err := to.checkAndCount(k, v); err != nil {
		return fmt.Errorf("%w (record %.60q: %w)", ErrForeignRecord, k, err)
	}
	c.Records++
	c.Bytes += uint64(len(k) + len(v))
	return nil
}

func (c *Contents) checkAndCount(k, v []byte) error {
	is := kindOf(k[0])
	if is.name == "" || is.noBackup || k[0] == keyMeta && !slices.Contains([]string{metaApplied, metaStamp, metaFilter, metaLevel}, string(k)) {
		return errors.New("unknown record type")
	}
	if is.count != nil {
		*is.count(c)++
	}
	rec, err := is.decodeRecord(k[1:], v)
	if err != nil {
		return err
	}
	switch rec := rec.(type) {
	case *logpb.Session:
		return c.countSession(string(k[1:]), rec)
	case *logpb.Out:
		if rec.Qos1 { // It is a skipped message, and holds that.
			c.Sending, c.Messages = c.Sending-1, c.Messages+1
		}
	case *logpb.SessionSubscription:
		_, filter, _ := cutClient(string(k[1:]))
		if rec.Subscription.GetFilter() != filter {
			return errors.New("it belongs to a different filter")
		}
		if !strings.HasPrefix(filter, importFilterPrefix) {
			return topics.ValidFilter(filter)
		}
	}
	return nil
}

func (c *Contents) countSession(client string, rec *logpb.Session) error {
	if rec.Client != client {
		return errors.New("it belongs to a different client")
	}
	if rec.Owner != "" {
		c.Connected++
	}
	if rec.Will != nil {
		c.Wills++
	}
	return nil
}

// Part is a decoded backup record that can be restored on its own. For other records, no field is set.
type Part struct {
	User     *logpb.User
	ACL      *logpb.Acl
	Tenant   *logpb.Tenant
	Retained *session.Message
}

// ReadPart decodes a backup record if it is a tenant, a user, an ACL or a retained message. It keeps neither k nor v.
func ReadPart(k, v []byte) (p Part, err error) {
	if len(k) == 0 || k[0] != keyUser && k[0] != keyTenantUser && k[0] != keyTenant && k[0] != keyACL && k[0] != keyRetained {
		return p, nil
	}
	rec, err := kindOf(k[0]).decodeRecord(k[1:], v)
	if err != nil {
		return p, err
	}
	switch rec := rec.(type) {
	case *logpb.User:
		p.User = rec
	case *logpb.Tenant:
		p.Tenant = rec
	case *logpb.Acl:
		p.ACL = rec
	case *session.Message:
		p.Retained = rec
		rec.Topic, err = topics.TopicFromKey(k[1:])
	}
	return p, err
}

// cutClientPrefix starts the client ID in the marker command of a Cut. No real client ID contains NUL
// [MQTT-1.5.4-2], so the command changes nothing on any node of any version.
const cutClientPrefix = "\x00cut/"

// CutItem returns a no-op command that marks where in the Raft log nodes copy their state: see Cut.
func CutItem(name string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{
		Sessions: []*logpb.SessionProgress{{Client: cutClientPrefix + name}},
	}}}
}

// Cut is a pending request for a point-in-time copy of the state, taken right after the Raft log entry that
// contains CutItem(name). All nodes that wait for it copy the same log index, while apply continues.
type Cut struct {
	store  interface{ cancelCut(*Cut) } // not a *Store, for the reason given at snapshotReader
	name   string
	result chan cutResult
}

type cutResult struct {
	copy *Copy
	err  error
}

// Cut requests a copy of the state as of the next CutItem(name) that is applied. The caller must close it.
func (s *Store) Cut(name string) *Cut {
	c := &Cut{store: s, name: name, result: make(chan cutResult, 1)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pendingCuts == nil {
		s.pendingCuts = map[string]*Cut{}
	}
	s.pendingCuts[name] = c
	return c
}

// Wait blocks until the copy is taken or ctx ends. The caller closes the copy. A node that skips the marker
// entry by installing a Raft snapshot never gets one.
func (c *Cut) Wait(ctx context.Context) (*Copy, error) {
	select {
	case t := <-c.result:
		return t.copy, t.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *Store) cancelCut(c *Cut) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pendingCuts[c.name] == c {
		delete(s.pendingCuts, c.name)
	}
}

// Close cancels the request, and closes a copy that Wait has not returned. It is idempotent.
func (c *Cut) Close() error {
	c.store.cancelCut(c)
	select {
	case t := <-c.result:
		if t.copy != nil {
			return t.copy.Close()
		}
	default:
	}
	return nil
}

// recordCutMarker schedules a copy of the state after the current entry, if client is that of a CutItem.
func (a *applier) recordCutMarker(client string) {
	if name, ok := strings.CutPrefix(client, cutClientPrefix); ok {
		a.cuts = append(a.cuts, strings.Clone(name))
	}
}

// deliverCutCopies gives a copy of the state to each Cut whose marker was in the entry just applied. It first
// commits the Pebble batch and starts another. The caller holds the apply lock.
func (s *Store) deliverCutCopies(a *applier) {
	names := a.cuts
	a.cuts = nil
	for _, name := range names {
		c := s.pendingCuts[name]
		if c == nil {
			continue
		}
		delete(s.pendingCuts, name)
		a.splitBatch()
		if a.err != nil {
			return // The caller halts the store.
		}
		state, err := s.Copy()
		c.result <- cutResult{state, err}
	}
}
