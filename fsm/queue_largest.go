package fsm

import (
	"cmp"
	"errors"
	"slices"
	"sort"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// QueueID identifies a backlog from one call of LargestQueues to the next. At most one of Connector, Group and Session is
// set. If none is, it stands for the many small backlogs of a tenant's sessions, those connected or those offline.
type QueueID struct {
	Tenant    string `json:"tenant,omitempty"`
	Connector string `json:"connector,omitempty"`
	Group     string `json:"group,omitempty"`
	Session   string `json:"session,omitempty"`
	Refused   bool   `json:"refused,omitempty"` // the messages that the connector or the group has set aside
	Connected bool   `json:"connected,omitempty"`
}

// LargeQueue is the backlog of a connector, a share group, a session or many sessions.
type LargeQueue struct {
	ID QueueID `json:"id"`
	// Held has the size, and describes the sessions. For a share group, its Client is a member if all of them are offline.
	Held SessionSet `json:"held"`
	// IsSample is set if there were too many backlogs to measure all. Sessions are then missing, and the size of many is an estimate.
	IsSample bool `json:"is_sample,omitempty"`

	// sharedBy is a function, because a field with the backlogs would make other packages compile the state's generic types.
	sharedBy func(counts func(QueueID) bool, isEnded func(QueueHolder) bool) []QueueHolder
}

const (
	// LargestQueues measures this many of the filters that have queued the most, and as many of the others.
	maxExactFilters = 4096
	// It looks at maxSubsPerLock subscribers of a filter, and at only one once it has seen this many in all.
	maxExaminedSubs = 1 << 16
	// A session is listed by itself if it holds 1/largeSessionDivisor of what the sessions of its tenant hold.
	largeSessionDivisor = 16
)

// queuedFilter is a filter with a backlog, which stands for weight filters of about its size.
type queuedFilter struct {
	*filter
	total, weight uint64 // total is all that it has ever queued, and so an upper bound of its backlog
	readers       []waitingSession
	// These are set once it is measured. The readers are then sorted, the slowest first.
	size    uint64 // the backlog of the slowest reader
	keepers int    // how many readers keep that backlog: they wait for more than half of it
	sample  []sampledMessage
}

// waitingSession is a session for which a filter has queued the messages after a position.
type waitingSession struct {
	sessionUse
	sess   *sess
	from   session.Pos
	holder QueueHolder
}

// LargestQueues returns who holds the queued messages, the largest backlog first. Sizes are in bytes, or else in
// messages. It visits no filter without a backlog, and its visits and seeks are limited. It may block on the disk.
func (s *Store) LargestQueues(inMessages bool) ([]LargeQueue, error) {
	return s.largestQueues(inMessages, maxExactFilters)
}

func (s *Store) largestQueues(inMessages bool, exact int) (_ []LargeQueue, err error) {
	st, filters, isSample := s.sampleBackloggedFilters(inMessages, exact)
	v, err := s.view()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	if v.visible.stored != st.stored {
		return nil, nil // A snapshot was restored meanwhile.
	}
	it, err := v.snap.NewIter(&pebble.IterOptions{LowerBound: []byte{keyPosting}, UpperBound: []byte{keyPosting + 1}})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	sums := queueSums{queues: map[QueueID]LargeQueue{}, sessions: map[*sess]*sessionSum{}, backlogs: map[QueueID]filterBacklogs{}}
	measured := map[uint64]*queuedFilter{}
	for i := range filters {
		f := &filters[i]
		if err := f.measure(v, it, inMessages); err != nil {
			return nil, err
		}
		if f.size > 0 {
			f.identifyReaders(s, v.visible)
			sums.add(f)
			measured[f.id] = f
		}
	}
	if err := sampleMessages(v, it, measured, inMessages); err != nil {
		return nil, err
	}
	return sums.list(s, isSample), nil
}

// measure sets f.size and f.keepers.
func (f *queuedFilter) measure(v *view, it *pebble.Iterator, inMessages bool) (err error) {
	sizeOf := func(r waitingSession) uint64 {
		var b Backlog
		if err = cmp.Or(err, v.measureFilter(it, &b, r.sess, f.filter, r.from)); inMessages {
			return b.Messages
		}
		return b.Bytes
	}
	if len(f.readers) == 0 {
		return nil
	}
	slices.SortFunc(f.readers, func(a, b waitingSession) int { return cmp.Compare(a.from, b.from) })
	if f.size = sizeOf(f.readers[0]); f.size > 0 {
		f.keepers = 1 + sort.Search(len(f.readers)-1, func(i int) bool { return sizeOf(f.readers[i+1]) <= f.size/2 })
	}
	return err
}

// identifyReaders finds the queue to which each reader belongs.
func (f *queuedFilter) identifyReaders(s *Store, visible *visibleState) {
	for i, r := range f.readers {
		h := QueueHolder{ID: QueueID{Tenant: r.tenant}}
		if c, isQueue := visible.connectorForClient(r.client); c != nil {
			h.ID.Connector, h.ID.Refused = c.Put.Name, !isQueue
		} else if g := f.group; g != nil && !IsDeposit(g.text) {
			h.ID.Group, _, _ = topics.SplitShared(g.text)
			h.ID.Refused = r.sess.isRefusedQueue()
		} else if h.ID.Session, h.User = r.client, r.user; r.leftAt != 0 {
			h.Since, h.AwayFor = moment.ToMillis(s.Wall(r.leftAt)), time.Duration(s.Stamp()-r.leftAt)*time.Millisecond
		}
		f.readers[i].holder = h
	}
}

// sampleBackloggedFilters returns the filters with a backlog and their readers, or a sample of both if they are many.
func (s *Store) sampleBackloggedFilters(inMessages bool, exact int) (st *state, some []queuedFilter, isSample bool) {
	s.mu.Lock()
	st = s.state
	all := make([]queuedFilter, 0, len(st.backlogged))
	for f := range st.backlogged {
		all = append(all, queuedFilter{filter: f, total: f.bytes.Load(), weight: 1})
	}
	s.mu.Unlock()
	for i := 0; inMessages && i < len(all); i++ {
		all[i].total = all[i].posted.Load()
	}
	slices.SortFunc(all, func(a, b queuedFilter) int { return cmp.Or(cmp.Compare(b.total, a.total), cmp.Compare(a.id, b.id)) })
	some = slices.Clone(all[:min(len(all), exact)])
	for similar := range slices.Chunk(all[len(some):], max((len(all)-1)/exact, 1)) {
		similar[0].weight, isSample = uint64(len(similar)), isSample || len(similar) > 1
		some = append(some, similar[0])
	}
	for next, examined := 0, 0; next < len(some); {
		s.mu.Lock()
		for until := examined + maxSubsPerLock; next < len(some) && examined < until; next++ {
			f := &some[next]
			limit := min(max(maxExaminedSubs-examined, 1), maxSubsPerLock, len(f.subs))
			f.findReaders(st, limit)
			examined, isSample = examined+max(limit, 1), isSample || limit < len(f.subs)
		}
		s.mu.Unlock()
	}
	return st, some, isSample
}

// findReaders looks for a backlog among limit subscribers, and the one that the collector has found to be the slowest. The
// caller holds the apply lock.
func (f *queuedFilter) findReaders(st *state, limit int) {
	st.visits.Add(uint64(limit))
	add := func(s *sess) {
		if n := f.subs[s]; n != nil && s.hasBacklogOn(n) {
			f.readers = append(f.readers, waitingSession{sessionUse: useOf(st.visible.tenants, s), sess: s, from: max(s.cursorPos(), n.since)})
		}
	}
	add(f.slowest)
	for s := range f.subs {
		if limit--; limit < 0 {
			break
		}
		if s != f.slowest {
			add(s)
		}
	}
}

// queueSums adds up the backlogs of filters by owner.
type queueSums struct {
	queues   map[QueueID]LargeQueue // of connectors and share groups
	sessions map[*sess]*sessionSum
	backlogs map[QueueID]filterBacklogs
}

// sessionSum is the backlog of a session. In its size and in share, messages that several sessions wait for are divided
// among them. Only the size includes the filters for which those of the session stand.
type sessionSum struct {
	sessionUse
	whole, share uint64
	backlogs     filterBacklogs
}

func (q queueSums) add(f *queuedFilter) {
	for _, r := range f.readers[:f.keepers] {
		id, backlog := r.holder.ID, filterBacklog{f, r.from}
		if id.Connector == "" && id.Group == "" {
			sum := cmp.Or(q.sessions[r.sess], &sessionSum{sessionUse: r.sessionUse})
			share := (f.size + uint64(f.keepers) - 1) / uint64(f.keepers)
			sum.whole, sum.share, sum.size = sum.whole+f.size, sum.share+share, sum.size+share*f.weight
			sum.backlogs, q.sessions[r.sess] = append(sum.backlogs, backlog), sum
			continue
		}
		queue := q.queues[id]
		queue.ID, queue.Held.Size, q.backlogs[id] = id, queue.Held.Size+f.size*f.weight, append(q.backlogs[id], backlog)
		if id.Group != "" && queue.Held.Client == "" {
			queue.Held.Client = memberOfUnattended(f.group)
		}
		q.queues[id] = queue
	}
}

// memberOfUnattended returns a member of g if none is connected.
func memberOfUnattended(g *group) string {
	members := g.memberList()
	if slices.ContainsFunc(members, func(m groupMember) bool { return m.sess.owner.Load() != nil }) {
		return ""
	}
	if i := slices.IndexFunc(members, func(m groupMember) bool { return m.sub.QoS > 0 && m.takesMessages() }); i >= 0 {
		return members[i].sess.client
	}
	return ""
}

func (q queueSums) list(s *Store, isSample bool) (all []LargeQueue) {
	for _, queue := range q.queues {
		all = append(all, queue)
	}
	ofTenant, small := map[string]uint64{}, map[QueueID][]sessionUse{}
	for _, sum := range q.sessions {
		ofTenant[sum.tenant] += sum.size
	}
	for _, sum := range q.sessions {
		if sum.share*largeSessionDivisor >= ofTenant[sum.tenant] {
			sum.size = sum.whole
			id := QueueID{Tenant: sum.tenant, Session: sum.client}
			all = append(all, LargeQueue{ID: id, Held: s.describeSessions([]sessionUse{sum.sessionUse})})
			q.backlogs[id] = sum.backlogs
		} else {
			id := QueueID{Tenant: sum.tenant, Connected: sum.leftAt == 0}
			small[id], q.backlogs[id] = append(small[id], sum.sessionUse), append(q.backlogs[id], sum.backlogs...)
		}
	}
	for id, list := range small {
		all = append(all, LargeQueue{ID: id, Held: s.describeSessions(list)})
	}
	for i := range all {
		all[i].IsSample, all[i].sharedBy = isSample, q.backlogs[all[i].ID].sharedBy
	}
	slices.SortFunc(all, func(a, b LargeQueue) int {
		return cmp.Or(cmp.Compare(b.Held.Size, a.Held.Size), cmp.Compare(a.Held.Client, b.Held.Client))
	})
	return all
}
