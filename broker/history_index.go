package broker

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// replayIndex indexes the node's history replays by the filter of their original topics. A replay that has
// caught up takes each new message from its apply event, and needs no goroutine and no read.
type replayIndex struct {
	mu    sync.Mutex // is taken before client.mu
	trie  *topics.Trie[replaySet]
	count atomic.Int64
	// offered is the position of the last recorded message that every replay has been offered.
	offered atomic.Uint64

	// Only the sweeper uses these.
	policyVersion uint64
	refreshedAt   int64
}

type replaySet map[*historyReplay]struct{}

const (
	// maxLiveMessages is how many messages may be buffered before a live replay returns to reading the history.
	maxLiveMessages = 4 * historyPageSize
	// cursorRefreshInterval is how often the cursor of an idle replay is stored. A cursor that a trim has
	// overtaken would report a gap after a failover, even if none of the trimmed messages matched.
	cursorRefreshInterval = time.Minute
)

// add indexes a history replay under its filter. The caller holds mu.
func (s *replayIndex) add(p *historyReplay) {
	set, ok := s.trie.Load().Get(p.inner)
	if !ok {
		set = replaySet{}
		s.trie.Set(p.inner, set)
	}
	set[p] = struct{}{}
	s.count.Add(1)
}

func (s *replayIndex) remove(p *historyReplay) {
	set, _ := s.trie.Load().Get(p.inner)
	if delete(set, p); len(set) == 0 {
		s.trie.Delete(p.inner)
	}
	s.count.Add(-1)
}

// offer passes a newly recorded message to the history replays that match it. It runs on the apply goroutine.
func (s *replayIndex) offer(ev *fsm.Event) {
	defer s.offered.Store(uint64(ev.Pos))
	if s.count.Load() == 0 {
		return
	}
	var found [8]replaySet
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, set := range s.trie.Load().Match(found[:0], ev.Message.Topic) {
		for p := range set {
			ev.Keep()
			p.offer(playback.Record{Offset: playback.Offset{Millis: ev.Time, Pos: ev.Pos}, Message: ev.Message})
		}
	}
}

// offer buffers a newly recorded message for a live replay, or returns it to reading if its buffer is full.
func (p *historyReplay) offer(r playback.Record) {
	pl := p.owner
	pl.cond.L.Lock()
	defer pl.cond.L.Unlock()
	switch p.latest = r.Pos; {
	case !p.live || r.Pos <= p.head.After:
	case pl.count > 0 && (pl.count >= maxLiveMessages || !pl.conn.canPrefetch(pl.heldBytes()+r.Message.Size())):
		p.skipUnmatched()
		p.live = false
		pl.startReading()
	default:
		r.Gap, r.GapReason, p.head = p.head.Gap, p.head.GapReason, playback.Cursor{After: r.Pos}
		p.pushReady(readyRecord{Record: r})
		pl.conn.updateBacklog()
		pl.conn.wakeWriter()
	}
}

// onHistoryGap makes every replay read the history again up to the position of a removal or a skip, so
// that the affected ones detect their gap. It runs on the apply goroutine.
func (s *replayIndex) onHistoryGap(at session.Pos) {
	for _, p := range s.list() {
		p.owner.cond.L.Lock()
		p.skipUnmatched()
		p.live, p.latest = false, at
		p.owner.startReading()
		p.owner.cond.L.Unlock()
	}
}

// ReplayCursors returns the cursors of a connected client's $history subscriptions, by filter.
func (b *Broker) ReplayCursors(client string) map[string]playback.Cursor {
	c := b.findClient(client)
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.out.replays == nil {
		return nil
	}
	all := map[string]playback.Cursor{}
	for _, p := range c.out.replays.all {
		all[p.Filter] = p.cursor()
	}
	return all
}

// skipUnmatched moves a live replay's head past recorded messages that did not match. It needs client.mu.
func (p *historyReplay) skipUnmatched() {
	if p.live {
		p.head.After = max(p.head.After, session.Pos(p.owner.b.historySubs.offered.Load()))
	}
}

// sweep resumes the history replays that changed ACL rules allow again, and periodically stores idle cursors.
func (s *replayIndex) sweep(now int64, policyVersion uint64) {
	refresh := now-s.refreshedAt >= int64(cursorRefreshInterval)
	if policyVersion == s.policyVersion && !refresh {
		return
	}
	if s.policyVersion = policyVersion; refresh {
		s.refreshedAt = now
	}
	for _, p := range s.list() {
		p.owner.cond.L.Lock()
		if refresh && p.cursor() != p.reported {
			p.scheduleProgress()
		}
		p.owner.startReading()
		p.owner.cond.L.Unlock()
	}
}

func (s *replayIndex) list() (all []*historyReplay) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, set := range s.trie.Load().All() {
		all = slices.AppendSeq(all, maps.Keys(set))
	}
	return all
}
