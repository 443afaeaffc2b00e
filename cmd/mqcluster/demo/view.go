package demo

import (
	"fmt"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/units"
)

type nodeView struct {
	name    string
	pid     int  // 0: no process
	ready   bool // as the node's readiness endpoint reports
	scraped bool // its metrics were read, so the following fields are valid
	leader  bool
	role    string
	lease   time.Duration
	applied uint64
	clients int
	in, out float64 // messages per second from and to clients
}

type event struct {
	at       time.Duration
	text     string
	severity severity
}

// severity selects the colour of an event.
type severity int

const (
	infoEvent severity = iota
	goodEvent
	badEvent
)

type subscriberView struct {
	name     string
	location string // "at NODE" or "offline"
	counts   counts
	showGap  bool // it is always connected, so its longest gap is meaningful
}

// view is a point-in-time copy of everything that the screen shows.
type view struct {
	endpoint        string
	elapsed         time.Duration
	phase           string
	nodes           []nodeView
	subscribers     []subscriberView
	devices, online int // publishers, and how many of them are connected
	events          []event
	examples        []string
}

// timeline records the demo's events and its current phase, for the display and the final summary.
type timeline struct {
	start   time.Time
	onEvent func(event) // called for each event, in order

	mu     sync.Mutex
	events []event
	phase  string
}

func (b *timeline) addEvent(m severity, format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	e := event{time.Since(b.start), fmt.Sprintf(format, args...), m}
	b.events = append(b.events, e)
	b.onEvent(e)
}

func (b *timeline) setPhase(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.phase = fmt.Sprintf(format, args...)
}

func (b *timeline) fillView(v *view) {
	v.events = b.allEvents()
	b.mu.Lock()
	defer b.mu.Unlock()
	v.elapsed, v.phase = time.Since(b.start), b.phase
}

func (b *timeline) allEvents() []event {
	b.mu.Lock()
	defer b.mu.Unlock()
	return append([]event(nil), b.events...)
}

func formatMillis(d time.Duration) string { return units.Thousands(int(d.Milliseconds())) + " ms" }
