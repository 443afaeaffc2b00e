// Package judge judges a transcript by the broker's promises: Check is a pure function over
// what clients recorded. It knows nothing of the broker but what they saw, so it can judge
// any broker; README.md in the folder above lists what it can find.
package judge

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// Check judges a run. It is pure and looks at every event; events need not be in
// order of time across transcripts.
func Check(events []transcript.Event, o Options) *Report {
	c := &check{options: o.withDefaults(), messages: map[string]*message{}, groups: map[string]*shared{},
		byKey: map[connKey]*conn{}, byClient: map[string][]*conn{}, clears: map[string][]*message{}, matching: map[[2]string]bool{},
		drains: map[string][]time.Duration{}, restarts: map[string][]time.Duration{},
		stops: map[string][]time.Duration{}, resets: map[string][]time.Duration{}, seen: map[string]time.Duration{}}
	c.events = events
	byTime := func(a, b transcript.Event) int { return cmp.Compare(a.At, b.At) }
	if !slices.IsSortedFunc(events, byTime) {
		c.events = slices.Clone(events)
		slices.SortStableFunc(c.events, byTime)
	}
	c.strategies = map[string]string{}
	c.collectWindows()
	c.collectMessages()
	c.collectSessions()
	c.collectSeen()
	c.collectDenials()
	c.collectTrims()
	for _, s := range c.sessions {
		c.judgeDeliveries(s)
		c.judgeOwed(s)
		c.judgeHandover(s)
		c.judgeSendOrder(s)
	}
	c.judgeShared()
	c.judgeRefusals()
	c.judgeTakeovers()
	c.judgeQuota()
	c.judgeWills()
	c.judgeDelayed()
	c.judgeRetained()
	c.judgeUsers()
	c.judgeMessageHistory()
	c.judgeReceipts()
	c.judgeTimelines()
	c.judgeOutage()
	c.judgeProgress()
	return &c.report
}

// check is one call of Check.
type check struct {
	options  Options
	events   []transcript.Event
	report   Report
	messages map[string]*message
	order    []*message            // by first sending
	clears   map[string][]*message // by topic, those without a payload
	conns    []*conn
	byKey    map[connKey]*conn
	byClient map[string][]*conn
	sessions []*session
	groups   map[string]*shared
	windows  []window
	seen     map[string]time.Duration   // when each message was first received by whomever
	drains   map[string][]time.Duration // by node
	restarts map[string][]time.Duration // likewise
	stops    map[string][]time.Duration // likewise, of Stopping
	resets   map[string][]time.Duration // likewise
	marks    []time.Duration            // when anything was done to the cluster that has no window
	matching map[[2]string]bool         // filter and topic: asked before

	strategies map[string]string   // by group name
	denied     map[string][]string // filters, by client ID
	trimOf     map[clientMessage]*trim

	ledger    ledger
	stretches []*stretch
}

func (c *check) violate(rule string, events []transcript.Event, format string, args ...any) {
	c.report.Violations = append(c.report.Violations, Violation{Rule: rule, Text: fmt.Sprintf(format, args...), Events: events})
}

// matches is matches with a memory: a run has few filters and topics.
func (c *check) matches(filter, topic string) bool {
	key := [2]string{filter, topic}
	is, ok := c.matching[key]
	if !ok {
		is = transcript.Matches(filter, topic)
		c.matching[key] = is
	}
	return is
}

// message is one application message.
type message struct {
	id    string
	sent  []transcript.Event // every time it was sent; of a will its CONNECT
	acked *transcript.Event  // with a reason below 0x80
	// refused is the acknowledgement that says that it was not taken.
	refused *transcript.Event
	will    bool
}

func (m *message) first() transcript.Event { return m.sent[0] }

// wasRefused reports whether nobody may get m. If it was sent again at QoS 1, an earlier attempt may have been stored.
func (m *message) wasRefused() bool { return m.refused != nil && m.acked == nil && m.once() }

func (c *check) message(e *transcript.Event, will bool) *message {
	m := c.messages[e.Message]
	if m == nil {
		m = &message{id: e.Message, will: will}
		c.messages[e.Message] = m
		c.order = append(c.order, m)
		if e.Clear {
			c.clears[e.Topic] = append(c.clears[e.Topic], m)
		}
		if !will {
			c.report.Stats.Published++
		}
	}
	m.sent = append(m.sent, *e)
	return m
}

func (c *check) collectMessages() {
	st := &c.report.Stats
	for i := range c.events {
		e := &c.events[i]
		switch e.Kind {
		case transcript.PublishSent:
			c.message(e, false)
		case transcript.ConnectSent:
			if e.Message != "" {
				c.message(e, true)
			}
		case transcript.PublishAcked:
			m := c.messages[e.Message]
			if m == nil || m.acked != nil {
				continue
			}
			if e.Reason >= 0x80 {
				m.refused = e
				st.Refused++
				continue
			}
			m.acked = e
			st.Acked++
		case transcript.StrategySet:
			c.strategies[e.Filter] = e.Note
		case transcript.PublishUnknown:
			st.Unknown++
		}
	}
}
