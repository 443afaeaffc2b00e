package broker

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// largePacketBudget limits the memory that all connections use for partly received packets larger than
// bufSize. When it is full, readers block, except that of the oldest packet, so that one always completes. A
// connection is closed to free memory only if it has stopped sending, or if its user holds many packets while
// another user cannot get one through.
type largePacketBudget struct {
	maxBytes int64
	waiters  atomic.Int32 // written under mu

	mu        sync.Mutex
	used      int64
	byClient  map[*client]largePacket
	users     map[string]*largePacketUser
	freed     chan struct{} // closed and replaced when memory is released
	scannedAt time.Time     // when selectVictims last ran
}

// largePacket is the memory reserved for one partly received packet, and when it was first reserved.
type largePacket struct {
	bytes int64
	since time.Time
}

// largePacketUser counts one user's part of the largePacketBudget, and its connections that wait for it.
type largePacketUser struct {
	bytes            int64
	packets, waiters int
}

const (
	// heavyUserTimeout is how long a packet of the user with the most bytes is safe while others wait.
	heavyUserTimeout = 2 * time.Second
	// largePacketIdleTimeout is how long any other packet may make no progress while others wait.
	largePacketIdleTimeout = 10 * time.Second
	// victimScanInterval limits how often selectVictims scans, because hundreds of waiting connections would
	// each scan hundreds of packets.
	victimScanInterval = 20 * time.Millisecond
)

func newLargePacketBudget(maxBytes int64) *largePacketBudget {
	return &largePacketBudget{maxBytes: maxBytes, byClient: map[*client]largePacket{}, users: map[string]*largePacketUser{}, freed: make(chan struct{})}
}

// acquire blocks until c's reservation can grow to bytes, and may disconnect other clients for that. It
// returns false if c closes meanwhile.
func (p *largePacketBudget) acquire(c *client, bytes int64) bool {
	p.addWaiter(c, 1)
	defer p.addWaiter(c, -1)
	tick := time.NewTimer(0)
	defer tick.Stop()
	for !c.shouldStopReading() {
		p.mu.Lock()
		if p.tryAcquire(c, bytes) {
			p.mu.Unlock()
			return true
		}
		victims, freed := p.selectVictims(), p.freed
		p.mu.Unlock()
		for _, v := range victims {
			v.recordRefusal(refusedMemory, "err", "a large packet was not received in time while other clients were waiting for memory")
			v.disconnect(closeInfo{
				reason: codec.ReasonQuotaExceeded, will: true, cause: fsm.ReasonLimit,
				text: "the packet took too long to arrive while other clients were waiting for memory",
			})
			p.release(v)
		}
		if len(victims) > 0 {
			continue
		}
		tick.Reset(heavyUserTimeout / 8)
		select {
		case <-freed:
		case <-tick.C:
		}
	}
	return false
}

// addWaiter adds delta, 1 or -1, to the counts of waiting connections, in total and for c's user.
func (p *largePacketBudget) addWaiter(c *client, delta int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.users[c.shareName()] == nil {
		p.users[c.shareName()] = new(largePacketUser)
	}
	p.users[c.shareName()].waiters += delta
	p.waiters.Add(int32(delta))
	p.removeUserIfIdle(c.shareName())
}

func (p *largePacketBudget) removeUserIfIdle(user string) {
	if *p.users[user] == (largePacketUser{}) {
		delete(p.users, user)
	}
}

// tryAcquire grows c's reservation to bytes if the budget allows it now. The caller holds mu.
func (p *largePacketBudget) tryAcquire(c *client, bytes int64) bool {
	u := p.users[c.shareName()]
	had, is := p.byClient[c]
	others := p.used - had.bytes
	fits := others+bytes <= p.maxBytes && (u.isLight(p) || !p.isLightUserWaiting())
	if !fits && len(p.byClient) > 0 && (!is || others > p.maxBytes || !p.isOldest(had)) {
		return false
	}
	if !is {
		had.since = time.Now()
		u.packets++
	}
	u.bytes += bytes - had.bytes
	p.used, p.byClient[c] = others+bytes, largePacket{bytes, had.since}
	return true
}

// isLight reports whether the user holds at most one packet, or less than half of an equal share of p.
func (u *largePacketUser) isLight(p *largePacketBudget) bool {
	return u.packets <= 1 || u.bytes < p.maxBytes/int64(2*len(p.users))
}

// isLightUserWaiting reports whether a user that holds little of the budget is waiting. The caller holds mu.
func (p *largePacketBudget) isLightUserWaiting() bool {
	for _, u := range p.users {
		if u.waiters > 0 && u.isLight(p) {
			return true
		}
	}
	return false
}

func (p *largePacketBudget) isOldest(o largePacket) bool {
	for _, other := range p.byClient {
		if other.since.Before(o.since) {
			return false
		}
	}
	return true
}

// selectVictims returns the connections to close, and stops once they hold a quarter of the budget. The
// newest packets go first, because they lose least. The caller holds mu.
func (p *largePacketBudget) selectVictims() (victims []*client) {
	now := time.Now()
	if now.Sub(p.scannedAt) < victimScanInterval {
		return nil
	}
	p.scannedAt = now
	top := new(largePacketUser)
	for _, u := range p.users {
		if u.bytes > top.bytes {
			top = u
		}
	}
	starving := !top.isLight(p) && p.isLightUserWaiting()
	for c, o := range p.byClient {
		var silence time.Duration
		if !c.readerBlocked.Load() {
			silence = time.Duration(c.b.tick.Load() - c.flow.lastRead.Load())
		}
		if silence >= largePacketIdleTimeout ||
			p.users[c.shareName()] == top && (silence >= heavyUserTimeout || starving && now.Sub(o.since) >= heavyUserTimeout) {
			victims = append(victims, c)
		}
	}
	slices.SortFunc(victims, func(a, b *client) int { return p.byClient[b].since.Compare(p.byClient[a].since) })
	var freed int64
	for i, c := range victims {
		if freed += p.byClient[c].bytes; freed >= p.maxBytes/4 {
			return victims[:i+1]
		}
	}
	return victims
}

// release frees c's reservation and wakes the waiters. It may be called more than once.
func (p *largePacketBudget) release(c *client) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if o, is := p.byClient[c]; is {
		u := p.users[c.shareName()]
		p.used, u.bytes, u.packets = p.used-o.bytes, u.bytes-o.bytes, u.packets-1
		delete(p.byClient, c)
		p.removeUserIfIdle(c.shareName())
		close(p.freed)
		p.freed = make(chan struct{})
	}
}
