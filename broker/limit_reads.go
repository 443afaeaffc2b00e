package broker

import (
	"bytes"
	"container/list"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// smallRead is how many bytes a connection that has nothing to send may always read from the store.
const smallRead = 4 << 10

// readBudget limits the memory of the messages that connections have read from queues, retained messages and histories,
// until they are written. It is apart from the backlog, because these messages can wait on disk: they must neither
// displace those that would be lost, nor be held up by them.
//
// A connection reads ahead while there is room. Otherwise it reads one message at a time, only when it can send that at
// once, and waits in a readPool for the memory. So a client that does not acknowledge holds nothing that others wait for.
type readBudget struct {
	// maxAhead limits ahead for any message, and maxSendable for one that its connection can send at once.
	maxAhead, maxSendable int
	ahead                 atomic.Int64
	// maxInflight is how many messages may be in flight to all readers, the connections with connReads.isReader.
	maxInflight    int
	readers        atomic.Int64
	waiting, waits atomic.Int64 // tickets that wait now, and that ever had to

	// The store loads a message before its size is known, so only a few reads may run at once.
	queueTurns, retainedTurns chan struct{}
	pause                     atomic.Pointer[chan struct{}] // if set, no read begins until it is closed

	mu sync.Mutex // is taken after client.mu
	// Messages of up to bufSize have a pool of their own, so that they do not wait behind firmware images.
	medium, large readPool
	shared        map[readKey]*reservation
}

// readKey identifies a stored message.
type readKey struct {
	pos  session.Pos
	size int
}

// reservation is the memory for one message. All connections that send the message can share it.
type reservation struct {
	key readKey

	// These are guarded by readBudget.mu.
	refs      int
	isGranted bool
	user      *poolUser                // to whom it is charged; nil if it counts as read ahead
	tickets   map[*readTicket]struct{} // those that wait for it

	copied  sync.Once
	payload []byte
}

// readTicket is a connection's request for a reservation, and holds a reference to it.
type readTicket struct {
	*reservation
	isReady atomic.Bool

	// These are guarded by readBudget.mu.
	waiter  *poolUser
	place   *list.Element // in waiter.tickets
	onReady func(*readTicket)
}

// readPool is memory for which users take turns. A user who holds some gets more only up to three quarters of it. One who
// holds none goes first, and may exceed maxBytes by one message, so that a message of any size is sent.
type readPool struct {
	maxBytes, bytes int
	users           map[string]*poolUser
	// These list the waiting users who hold nothing, and the other waiting users.
	first, further list.List
}

// poolUser is the part of a readPool that belongs to one user or tenant.
type poolUser struct {
	pool    *readPool
	name    string
	bytes   int
	tickets list.List
	line    *list.List // the list of the pool in which the user waits, or nil
	place   *list.Element
}

// newReadBudget divides maxBytes, which is Config.MaxBacklog.
func newReadBudget(maxBytes, maxPacketSize int) *readBudget {
	turns := min(max(maxBytes/maxPacketSize/2, 2), 64)
	return &readBudget{
		maxAhead: maxBytes / 8, maxSendable: maxBytes / 8 * 3, maxInflight: maxBytes / 8 / entryOverhead,
		medium:     readPool{maxBytes: max(maxBytes/8, 1), users: map[string]*poolUser{}},
		large:      readPool{maxBytes: max(maxBytes/2, 1), users: map[string]*poolUser{}},
		queueTurns: make(chan struct{}, turns), retainedTurns: make(chan struct{}, turns),
		shared: map[readKey]*reservation{},
	}
}

// takeTurn blocks until a read may begin. The result ends the turn, and may be called more than once.
func takeTurn(turns chan struct{}) (end func()) {
	turns <- struct{}{}
	return sync.OnceFunc(func() { <-turns })
}

// PauseReads calls during while no connection begins a read from disk. It does nothing and returns false if none is reading.
func (b *Broker) PauseReads(during func()) bool {
	l := b.reads
	if len(l.queueTurns)+len(l.retainedTurns)+l.reservedBytes() == 0 {
		return false
	}
	pause := make(chan struct{})
	l.pause.Store(&pause)
	defer close(pause)
	defer l.pause.Store(nil)
	during()
	return true
}

// run calls read on another goroutine, and passes on its panic. A read from the store needs a deep stack, which a
// connection's goroutine would keep while it waits for its client.
func (l *readBudget) run(read func()) {
	if pause := l.pause.Load(); pause != nil {
		<-*pause
	}
	start, stop := iter.Pull(func(func(struct{}) bool) { read() })
	defer stop()
	start()
}

// reservedBytes returns how much of the budget is in use.
func (l *readBudget) reservedBytes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return int(l.ahead.Load()) + l.medium.bytes + l.large.bytes
}

// minInflightShare is how many stored messages may always be in flight to a client. Mosquitto sends no more by default.
const minInflightShare = 20

// inflightShare returns how many messages may be in flight to one reader. An entry in a client's inflightTable has no
// payload, but a thousand for each of thousands of devices would still take more memory than the whole budget.
func (l *readBudget) inflightShare() int {
	return max(l.maxInflight/int(max(l.readers.Load(), 1)), minInflightShare)
}

// reserveAhead reserves size bytes if that needs no waiting.
func (l *readBudget) reserveAhead(size int, isSendable bool) bool {
	limit := l.maxAhead
	if isSendable {
		limit = l.maxSendable
	}
	if l.ahead.Add(int64(size)) > int64(limit) {
		l.ahead.Add(-int64(size))
		return false
	}
	return true
}

// shareAhead is reserveAhead for a message whose payload connections share. It returns nil if there is no room.
func (l *readBudget) shareAhead(key readKey, isSendable bool) *reservation {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.shared[key]
	switch {
	case r == nil:
		if !l.reserveAhead(key.size, isSendable) {
			return nil
		}
		r = &reservation{key: key, isGranted: true}
		l.shared[key] = r
	case !r.isGranted:
		return nil
	case !isSendable && (r.user != nil || l.ahead.Load() > int64(l.maxAhead)):
		return nil // The client could hold it for ever.
	}
	r.refs++
	return r
}

// request asks for the memory of a message. Unless the ticket is ready on return, onReady is called when it is, on another
// goroutine. The ticket must be cancelled, or its reservation released once it is ready.
func (l *readBudget) request(key readKey, isShareable bool, user string, onReady func(*readTicket)) *readTicket {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &readTicket{reservation: l.shared[key]}
	if t.reservation == nil || !isShareable {
		if t.reservation = (&reservation{key: key, tickets: map[*readTicket]struct{}{}}); isShareable {
			l.shared[key] = t.reservation
		}
	}
	if t.refs++; t.isGranted {
		t.isReady.Store(true)
		return t
	}
	pool := &l.large
	if key.size <= bufSize {
		pool = &l.medium
	}
	if t.waiter = pool.users[user]; t.waiter == nil {
		t.waiter = &poolUser{pool: pool, name: user}
		pool.users[user] = t.waiter
	}
	t.place, t.tickets[t] = t.waiter.tickets.PushBack(t), struct{}{}
	l.waiting.Add(1)
	t.waiter.updateLine()
	if l.grantWaiting(pool); !t.isReady.Load() {
		t.onReady = onReady
		l.waits.Add(1)
	}
	return t
}

// cancel gives up a ticket, whether it is ready or not. t may be nil.
func (l *readBudget) cancel(t *readTicket) {
	if t == nil {
		return
	}
	l.mu.Lock()
	if !t.isReady.Load() {
		l.stopWaiting(t)
		l.grantWaiting(t.waiter.pool) // A smaller message may now be the first.
	}
	l.mu.Unlock()
	l.release(t.reservation)
}

// release drops a reference to r. The last one frees its memory for those who wait.
func (l *readBudget) release(r *reservation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r.refs--; r.refs > 0 {
		return
	}
	r.payload = nil // A ticket's timer refers to r for another second, in which hundreds of megabytes can be sent.
	if l.shared[r.key] == r {
		delete(l.shared, r.key)
	}
	if u := r.user; u != nil {
		u.bytes -= r.key.size
		u.pool.bytes -= r.key.size
		u.updateLine()
		l.grantWaiting(u.pool)
	} else if r.isGranted {
		l.ahead.Add(-int64(r.key.size))
	}
}

// grantWaiting grants the reservations for which p has room, and wakes all who wait for them. The caller holds mu.
func (l *readBudget) grantWaiting(p *readPool) {
	for u := p.nextUser(); u != nil; u = p.nextUser() {
		r := u.tickets.Front().Value.(*readTicket).reservation
		r.isGranted, r.user = true, u
		u.bytes += r.key.size
		p.bytes += r.key.size
		u.line.MoveToBack(u.place)
		for t := range r.tickets {
			l.stopWaiting(t)
			if t.isReady.Store(true); t.onReady != nil {
				time.AfterFunc(0, func() { t.onReady(t) }) // The caller may hold the lock of a client.
			}
		}
	}
}

func (l *readBudget) stopWaiting(t *readTicket) {
	delete(t.tickets, t)
	t.waiter.tickets.Remove(t.place)
	t.waiter.updateLine()
	l.waiting.Add(-1)
}

// nextUser returns the user whose turn it is, or nil if nobody waits or there is no room for that user's message.
func (p *readPool) nextUser() *poolUser {
	if e := p.first.Front(); e != nil && p.bytes < p.maxBytes {
		return e.Value.(*poolUser)
	}
	if e := p.further.Front(); e != nil {
		u := e.Value.(*poolUser)
		if p.bytes+u.tickets.Front().Value.(*readTicket).key.size <= p.maxBytes/4*3 {
			return u
		}
	}
	return nil
}

// updateLine moves u to the list in which it has to wait now, and forgets a user who neither waits nor holds anything.
func (u *poolUser) updateLine() {
	var line *list.List
	switch waits := u.tickets.Len() > 0; {
	case waits && u.bytes == 0:
		line = &u.pool.first
	case waits:
		line = &u.pool.further
	case u.bytes == 0:
		delete(u.pool.users, u.name)
	}
	if line == u.line {
		return
	}
	if u.line != nil {
		u.line.Remove(u.place)
	}
	if u.line = line; line != nil {
		u.place = line.PushBack(u)
	}
}

// share returns the one copy of payload that all holders of r use.
func (r *reservation) share(payload []byte) []byte {
	r.copied.Do(func() { r.payload = bytes.Clone(payload) })
	if !bytes.Equal(r.payload, payload) {
		return bytes.Clone(payload) // No client may get a wrong payload, even if a position had two messages.
	}
	return r.payload
}
