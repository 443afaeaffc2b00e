package explore

import (
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/natural"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// TopicTree returns a page of one topic level or of a search, merged from stored and live messages.
func (s *Service) TopicTree(ctx context.Context, r api.TopicTreeQuery) (api.TopicTree, error) {
	q, err := parseTreeQuery(r)
	if err != nil {
		return api.TopicTree{}, err
	}
	// The table starts recording before the scan, so that every message is in one of the two.
	values := s.lastValues()
	stored, err := s.scanStored(ctx, scanKey{q, api.MayReadRecorded(ctx)}, values.Cleared())
	if err != nil {
		return api.TopicTree{}, err
	}
	out := api.TopicTree{Items: []api.TopicEntry{}, LiveSince: values.Began.UTC(), HistoryPartial: stored.partial}
	all := newPageBuilder(q)
	all.merge(stored.page)
	live, silent := callNodes(ctx, s.upNodes(), s.treeRPC, q)
	for _, p := range live {
		for i := range p.Entries {
			// For a retained message from before the scan, only the scan shows whether it has expired.
			e := &p.Entries[i]
			e.Retained = e.Retained && e.Value.At.After(stored.began)
		}
		all.merge(p)
		out.Evicted = out.Evicted || p.Evicted
	}
	merged := all.page()
	for _, e := range merged.Entries {
		e.Rate = math.Round(e.Rate*100) / 100
		out.Items = append(out.Items, e.TopicEntry)
	}
	out.Next, out.Unreachable = merged.Next, silent
	return out, nil
}

func parseTreeQuery(r api.TopicTreeQuery) (treeQuery, error) {
	q := treeQuery{Under: r.Under, System: r.System || strings.HasPrefix(r.Search, "$"), From: r.From, Limit: max(r.Limit, 1)}
	switch {
	case r.Under != "" && r.Search != "":
		return q, fault.Errorf(fault.Invalid, "under and q are both set: specify only one")
	case r.Under != "" && (topics.ValidTopic(r.Under) != nil || !strings.HasSuffix(r.Under, "/")):
		return q, fault.Errorf(fault.Invalid, "under is %.80q: specify a topic prefix, up to a slash", r.Under)
	case strings.ContainsAny(r.Search, "+#") && topics.ValidFilter(r.Search) == nil:
		q.Filter = r.Search
	default:
		q.Text = strings.ToLower(r.Search)
	}
	return q, nil
}

// liveTree returns a page of the tree from this node's last values. A peer gets only the direct messages of
// clients, because it has seen those of the Raft log itself and has its own $SYS topics.
func (s *Service) liveTree(ctx context.Context, q treeQuery) (page, error) {
	l, own, values := newPageBuilder(q), s.isLocalCall(ctx), s.lastValues()
	values.Each(time.Now(), func(topic string, t *broker.TopicState, logged, direct broker.Traffic) {
		if !own {
			if direct.Messages == 0 || isSysTopic(topic) {
				return
			}
			logged = broker.Traffic{}
		}
		name, below, ok := q.entryName(topic)
		if !ok {
			return
		}
		e := l.entryFor(name)
		if e == nil {
			return
		}
		e.Below, e.Messages, e.Rate = e.Below || below, e.Messages+logged.Messages+direct.Messages, e.Rate+logged.Rate+direct.Rate
		if last := &t.Last; !below && (own || last.Pos == 0) {
			e.Value, e.Direct, e.Retained = payloadPreview(last.Payload, last.Size, last.Seen, api.SourceLive), last.Pos == 0, last.Retain && last.Pos != 0
		}
	})
	p := l.page()
	p.Evicted = values.Evicted()
	return p, nil
}

func isSysTopic(topic string) bool { return strings.HasPrefix(topic, "$SYS/") }

const (
	maxPreviewBytes = 96
	// maxPageNameBytes ends a page early, because each name can have 64 KiB.
	maxPageNameBytes = 32 << 10
)

// treeQuery selects a page of one topic level, or of a search. It is also the argument of the tree RPC.
type treeQuery struct {
	Under string `json:"under,omitempty"`
	// At most one of Text and Filter is set, for a search. Text is in lower case.
	Text   string `json:"text,omitempty"`
	Filter string `json:"filter,omitempty"`
	System bool   `json:"system,omitempty"`
	From   string `json:"from,omitempty"`
	Limit  int    `json:"limit"`
}

// entryName returns the row that a topic belongs to, whether it is below that row, and whether it matches q.
func (q *treeQuery) entryName(topic string) (name string, below, ok bool) {
	switch {
	case q.Filter != "":
		return topic, false, topics.Match(q.Filter, topic)
	case q.Under == "" && !q.System && strings.HasPrefix(topic, "$"):
		return "", false, false
	case q.Text != "":
		return topic, false, strings.Contains(strings.ToLower(topic), q.Text)
	}
	rest, ok := strings.CutPrefix(topic, q.Under)
	name, _, below = strings.Cut(rest, "/")
	return name, below, ok
}

// entry is a row of the topic tree: one topic level, or one topic that a search found.
type entry struct {
	api.TopicEntry
	// Direct is set if the value bypassed the Raft log.
	Direct bool `json:"direct,omitempty"`
}

// page has all entries of one source from treeQuery.From up to, but excluding, Next.
type page struct {
	Entries []entry `json:"entries"`
	Next    string  `json:"next,omitempty"`
	Evicted bool    `json:"evicted,omitempty"`
}

// pageBuilder selects the first entries in natural order from any number of names that arrive in any order.
// It holds about twice the limit at most.
type pageBuilder struct {
	treeQuery
	entries map[string]*entry
	next    string // the first name that is known not to fit, if any; it only decreases
}

func newPageBuilder(q treeQuery) *pageBuilder {
	return &pageBuilder{treeQuery: q, entries: map[string]*entry{}}
}

// entryFor returns the entry of a name, which it creates if necessary, or nil if it is not on the page.
func (l *pageBuilder) entryFor(name string) *entry {
	if len(l.entries) > 2*l.Limit {
		l.trim()
	}
	if l.isPastEnd(name) || l.From != "" && natural.Compare(name, l.From) < 0 {
		return nil
	}
	e := l.entries[name]
	if e == nil {
		e = &entry{TopicEntry: api.TopicEntry{Name: name}}
		l.entries[name] = e
	}
	return e
}

func (l *pageBuilder) isPastEnd(name string) bool {
	return l.next != "" && natural.Compare(name, l.next) >= 0
}

// trim discards the entries that do not fit, and returns the names of the others in order. The first
// always fits, so the empty level is never l.next.
func (l *pageBuilder) trim() []string {
	names, size := slices.SortedFunc(maps.Keys(l.entries), natural.Compare), 0
	for i, name := range names {
		if i >= l.Limit || size > maxPageNameBytes || l.isPastEnd(name) {
			l.endBefore(name)
			for _, dropped := range names[i:] {
				delete(l.entries, dropped)
			}
			return names[:i]
		}
		size += len(name)
	}
	return names
}

// endBefore moves the end of the page back, so that it excludes name and all later names.
func (l *pageBuilder) endBefore(name string) {
	if name != "" && !l.isPastEnd(name) {
		l.next = name
	}
}

func (l *pageBuilder) page() page {
	var p page
	for _, name := range l.trim() {
		p.Entries = append(p.Entries, *l.entries[name])
	}
	p.Next = l.next
	return p
}

// merge adds the page of one source. The result ends no later than p, or some rows would lack p's data.
func (l *pageBuilder) merge(p page) {
	l.endBefore(p.Next)
	for i := range p.Entries {
		from := &p.Entries[i]
		to := l.entryFor(from.Name)
		if to == nil {
			continue
		}
		to.Below, to.Retained = to.Below || from.Below, to.Retained || from.Retained
		to.Messages, to.Rate = to.Messages+from.Messages, to.Rate+from.Rate
		if from.Value != nil && (to.Value == nil || from.isNewerThan(to)) {
			to.Value, to.Direct = from.Value, from.Direct
		}
	}
}

// isNewerThan reports whether e has the later value. It compares clocks only for values of the same kind. A
// message in the Raft log replaces the value on every node, so a direct value that remains came after it.
// Likewise, a stored message that is newer than a live one would have replaced it.
func (e *entry) isNewerThan(other *entry) bool {
	if e.Direct != other.Direct {
		return e.Direct
	}
	if live := e.Value.Source == api.SourceLive; live != (other.Value.Source == api.SourceLive) {
		return live
	}
	return e.Value.At.After(other.Value.At)
}

func payloadPreview(payload []byte, size int, at time.Time, source string) *api.TopicValue {
	return &api.TopicValue{
		Payload: append([]byte{}, payload[:min(len(payload), maxPreviewBytes)]...), Size: size, At: at.UTC(), Source: source,
	}
}
