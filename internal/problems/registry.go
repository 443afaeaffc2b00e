// Package problems records the clients that a node recently refused and the messages that it dropped: who was
// affected, why, how often and since when. It also writes each problem to the server log, at most once a
// minute, so that refused clients cannot fill the disk. Callers update their own metrics.
package problems

import (
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/mqcluster/mqcluster/internal/redact"
)

// LogInterval is the minimum time between two server log lines with the same reason, cause and address.
const LogInterval = time.Minute

// QuietTimeout is how long a problem must be absent to count as over. A later report starts a new episode.
const QuietTimeout = 3 * time.Minute

// The limits of the registry. The oldest entries are evicted first, starting with an address over its own
// limit.
const (
	maxEntries      = 8192
	maxPerSource    = 1024
	maxBytes        = 4 << 20
	maxLogLines     = 1000 // per LogInterval
	maxLogThrottles = 32   // pairs of reason and cause per address
	maxName         = 256  // bytes of a client ID, a user name or a cause
	maxDetail       = 512
	entryOverhead   = 400 // bytes of an entry, apart from its strings
	detailInterval  = time.Second
)

// A Report describes one refusal of a client, or one loss of messages.
type Report struct {
	// Reason is a code that Explain knows. Cause is optional, and narrows it down: it is either another such
	// code or a text of the form "cause: remedy".
	Reason, Cause string
	// Client and User are the client ID and user name as the client sent them, or "".
	Client, User string
	// Source is the client's address, normalised by the function Source.
	Source string
	// Count is the number of lost messages; 0 counts as 1.
	Count int
	// Detail and More are slog key-value pairs. Both are logged, but only Detail is stored.
	Detail, More []any
	// Line is the message in the server log; the default is "refused". IsLogged means that the caller writes its own.
	Line     string
	IsLogged bool
	// Topic is the topic or filter to which access was denied, if any.
	Topic string
	// Code identifies a Cause that is a text, if there is a code for it.
	Code string
	// Certificate is the one that the client presented in a failed TLS handshake, if any.
	Certificate Certificate
}

// Certificate identifies a certificate that a client presented in a failed TLS handshake. Nothing in it is verified, so it
// is only for display, and does not distinguish entries.
type Certificate struct {
	Name     string `json:"name,omitempty"` // its common name
	Serial   string `json:"serial"`         // its serial number in hexadecimal
	NotAfter int64  `json:"not_after_s"`    // when it expires, in Unix time
}

func (c Certificate) size() int { return len(c.Name) + len(c.Serial) }

// An Entry summarises the reports with the same reason, cause, client, user and address.
type Entry struct {
	// One of: login, tls, websocket, twins, packet, queue, right, room, ban, protocol or node.
	Kind   string    `json:"kind"`
	Reason string    `json:"reason"` // a code for the cause
	What   string    `json:"what"`   // the cause in words
	Remedy string    `json:"remedy"` // what to do about it
	Client string    `json:"client,omitempty"`
	User   string    `json:"user,omitempty"`
	Source string    `json:"address,omitempty"` // the client's IP address
	Detail string    `json:"detail,omitempty"`  // details of the last occurrence
	Count  int64     `json:"count"`             // the number of occurrences, or of lost messages
	Lately int64     `json:"lately"`            // how many of them belong to the current series
	First  time.Time `json:"first"`             // the time of the first occurrence
	Since  time.Time `json:"since"`             // when the current series began; a pause of three minutes ends a series
	Last   time.Time `json:"last"`              // the time of the last occurrence

	Topic string `json:"topic,omitempty"` // the topic or filter to which access was last denied, unless it is long
	Code  string `json:"code,omitempty"`  // for a failed TLS handshake: a code for the cause, such as expired
	// For a failed TLS handshake: the unverified certificate that the client presented at the last occurrence.
	Certificate Certificate `json:"certificate,omitzero"`

	// LongestPause is the longest time between two reports.
	LongestPause time.Duration `json:"-"`
}

// Registry is a node's bounded, in-memory registry of recent problems. It is safe for concurrent use, and a nil
// one records nothing.
type Registry struct {
	log *slog.Logger
	now func() time.Time

	mu      sync.Mutex
	sources map[string]*sourceState
	recent  simplelru.LRUCache[*entry, struct{}]
	bytes   int
	lines   int       // server log lines written since counted
	counted time.Time // the start of the current LogInterval

	groups    []Trouble // the last result of groupRecent
	groupedAt time.Time
}

// sourceState holds the entries and the server log throttles of one client address.
type sourceState struct {
	name      string
	entries   simplelru.LRUCache[entryKey, *entry]
	throttles []logThrottle
}

type entryKey struct{ reason, cause, client, user string }

type entry struct {
	entryKey
	source             *sourceState
	detail, topic      string
	code               string // a constant
	certificate        Certificate
	longestPause       time.Duration
	detailUpdated      time.Time
	count, lately      int64
	first, since, last time.Time
	bytes              int
}

// logThrottle limits the server log lines for one reason and cause from one address.
type logThrottle struct {
	reason, cause string
	lastLogged    time.Time
	suppressed    int // reports that were not logged since then
}

// New returns an empty registry of problems, which also writes them to log.
func New(log *slog.Logger) *Registry {
	return &Registry{log: log, now: time.Now, sources: map[string]*sourceState{}, recent: newUnboundedLRU[*entry, struct{}]()}
}

// newUnboundedLRU returns an LRU that never evicts by itself, because evictOverLimit also counts bytes.
func newUnboundedLRU[K comparable, V any]() *simplelru.LRU[K, V] {
	l, _ := simplelru.NewLRU[K, V](math.MaxInt, nil) // fails only for a size below 1
	return l
}

// Source returns the address under which limits and logs identify a host. For IPv6 that is the start of the
// /64 prefix, because one host can use all of it.
func Source(a netip.Addr) netip.Addr {
	a = a.Unmap().WithZone("")
	if !a.Is6() {
		return a
	}
	p, err := a.Prefix(64)
	if err != nil {
		return a
	}
	return p.Addr()
}

// Record stores a report and writes it to the server log, unless the same problem was logged within
// LogInterval. The next line that is logged includes the number of suppressed reports.
func (b *Registry) Record(r Report) {
	if b == nil {
		return
	}
	suppressed, shouldLog := b.record(&r)
	if !shouldLog || r.IsLogged {
		return
	}
	args := append([]any{"reason", r.Reason, "source", r.Source}, r.More...)
	args = append(args, r.Detail...)
	if suppressed > 0 {
		args = append(args, "more_before", suppressed)
	}
	line := r.Line
	line = cmp.Or(line, "refused")
	b.log.Info(line, args...)
}

// record adds r to its entry, under b.mu. It returns whether to log r now, and how many reports of the same
// problem were suppressed since the last one that was logged.
func (b *Registry) record(r *Report) (suppressed int, shouldLog bool) {
	now := b.now()
	k := entryKey{truncateName(r.Reason), truncateName(r.preciseCause()), truncateName(redact.Text(r.Client)), truncateName(redact.Text(r.User))}
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.sources[truncateName(r.Source)]
	if s == nil {
		s = &sourceState{name: strings.Clone(truncateName(r.Source)), entries: newUnboundedLRU[entryKey, *entry]()}
		b.sources[s.name] = s
	}
	e, ok := s.entries.Get(k)
	if !ok {
		e = b.addEntry(s, k, now)
		e.code = r.Code
	}
	b.recent.Add(e, struct{}{})
	n := int64(max(r.Count, 1))
	if ok {
		e.longestPause = max(e.longestPause, now.Sub(e.last))
	}
	if now.Sub(e.last) > QuietTimeout {
		e.since, e.lately = now, 0
	}
	e.last, e.count, e.lately = now, e.count+n, e.lately+n
	if now.Sub(e.detailUpdated) >= detailInterval {
		e.detailUpdated = now
		b.bytes -= len(e.detail) + len(e.topic)
		if e.detail, e.topic = formatDetail(r.Detail), ""; len(r.Topic) <= maxDetail {
			e.topic = strings.Clone(r.Topic)
		}
		b.bytes += len(e.detail) + len(e.topic)
	}
	if c := r.Certificate; c != e.certificate {
		c.Name, c.Serial = strings.Clone(truncateName(redact.Text(c.Name))), strings.Clone(truncateName(c.Serial))
		b.bytes += c.size() - e.certificate.size()
		e.certificate = c
	}
	if e.count == n || b.bytes > maxBytes {
		b.evictOverLimit(s)
	}
	if e.lately < minReportCount(k.reason) {
		return 0, false
	}
	return b.throttleLog(s, k, now)
}

func (b *Registry) addEntry(s *sourceState, k entryKey, now time.Time) *entry {
	// The strings may be slices of a large buffer, which the entry must not keep alive.
	k = entryKey{strings.Clone(k.reason), strings.Clone(k.cause), strings.Clone(k.client), strings.Clone(k.user)}
	e := &entry{entryKey: k, source: s, first: now}
	e.bytes = entryOverhead + len(k.cause) + len(k.client) + len(k.user)
	s.entries.Add(k, e)
	b.bytes += e.bytes
	return e
}

// evictOverLimit removes the oldest entries while s, or the whole registry, exceeds its limits.
func (b *Registry) evictOverLimit(s *sourceState) {
	if s.entries.Len() > maxPerSource {
		_, oldest, _ := s.entries.GetOldest()
		b.removeEntry(oldest)
	}
	for b.recent.Len() > maxEntries || b.bytes > maxBytes && b.recent.Len() > 1 {
		oldest, _, _ := b.recent.GetOldest()
		b.removeEntry(oldest)
	}
}

func (b *Registry) removeEntry(e *entry) {
	b.recent.Remove(e)
	e.source.entries.Remove(e.entryKey)
	b.bytes -= e.bytes + len(e.detail) + len(e.topic) + e.certificate.size()
	if e.source.entries.Len() == 0 {
		delete(b.sources, e.source.name)
	}
}

// throttleLog applies the rate limits of the server log, and returns the results of record. b.mu is held.
func (b *Registry) throttleLog(s *sourceState, k entryKey, now time.Time) (suppressed int, shouldLog bool) {
	var at *logThrottle
	for i := range s.throttles {
		t := &s.throttles[i]
		if t.reason == k.reason && t.cause == k.cause {
			if now.Sub(t.lastLogged) < logIntervalOf(k.reason) {
				t.suppressed++
				return 0, false
			}
			at = t
			break
		}
	}
	if now.Sub(b.counted) >= LogInterval {
		b.counted, b.lines = now, 0
	}
	if b.lines >= maxLogLines {
		return 0, false // the limit for all addresses together is reached
	}
	b.lines++
	if at == nil {
		if len(s.throttles) >= maxLogThrottles {
			s.throttles = append(s.throttles[:0], s.throttles[1:]...)
		}
		s.throttles = append(s.throttles, logThrottle{reason: k.reason, cause: k.cause})
		at = &s.throttles[len(s.throttles)-1]
	}
	suppressed, at.suppressed, at.lastLogged = at.suppressed, 0, now
	return suppressed, true
}

// Entries calls yield for each recorded problem, newest first, until it returns false. No lock is held then.
func (b *Registry) Entries(yield func(Entry) bool) {
	if b == nil {
		return
	}
	b.mu.Lock()
	all := make([]Entry, 0, b.recent.Len())
	for _, e := range slices.Backward(b.recent.Keys()) {
		if e.lately >= minReportCount(e.reason) {
			all = append(all, Entry{
				Reason: e.reason, What: e.cause, Client: e.client, User: e.user, Source: e.source.name, Detail: e.detail,
				Count: e.count, Lately: e.lately, First: e.first, Since: e.since, Last: e.last, Topic: e.topic, Code: e.code, LongestPause: e.longestPause,
				Certificate: e.certificate,
			})
		}
	}
	b.mu.Unlock()
	for _, e := range all {
		e.Kind, e.Reason, e.What, e.Remedy = Explain(e.Reason, e.What)
		if !yield(e) {
			return
		}
	}
}

// Restore adds entries from an earlier run of the node, oldest first. Call it before the first report.
func (b *Registry) Restore(entries []Entry) {
	for _, saved := range entries {
		b.record(&Report{Reason: saved.Reason, Client: saved.Client, User: saved.User, Source: saved.Source, Topic: saved.Topic, Detail: []any{"err", saved.Detail}})
		b.mu.Lock()
		if s := b.sources[saved.Source]; s != nil {
			if e, ok := s.entries.Peek(entryKey{saved.Reason, "", saved.Client, saved.User}); ok {
				e.count, e.lately, e.longestPause = saved.Count, saved.Lately, saved.LongestPause
				e.first, e.since, e.last = saved.First, saved.Since, saved.Last
			}
		}
		b.mu.Unlock()
	}
}

func truncateName(name string) string { return name[:min(len(name), maxName)] }

// formatDetail formats slog key-value pairs as redacted text of at most maxDetail bytes. It omits the key
// err.
func formatDetail(pairs []any) string {
	var b strings.Builder
	for i := 0; i+1 < len(pairs) && b.Len() < maxDetail; i += 2 {
		if i > 0 {
			b.WriteString(", ")
		}
		if pairs[i] != "err" {
			fmt.Fprintf(&b, "%v ", pairs[i])
		}
		fmt.Fprint(&b, pairs[i+1])
	}
	text := redact.Text(b.String())
	return strings.ToValidUTF8(text[:min(len(text), maxDetail)], "")
}
