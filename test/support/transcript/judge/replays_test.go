package judge

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// In these scripts, message p/N has position N, and a negative N stands for N after a gap.

func offsetOf(n int) transcript.Offset {
	return transcript.Offset{Millis: int64(1000 + n), Pos: transcript.Position(n)}
}

func recordOf(kind transcript.Kind, n int) transcript.Event {
	gap := n < 0
	n = max(n, -n)
	return transcript.Event{Kind: kind, Message: fmt.Sprintf("p/%d", n), Topic: "t", Offset: offsetOf(n), Gap: gap}
}

// recording is a history of "t" and a publisher p.
func recording() *script {
	return (&script{}).add("", 0, transcript.Event{Kind: transcript.HistorySet, Filter: "t"}).up("p", 1, transcript.Never, false)
}

// pubs publishes messages one after the other.
func (s *script) pubs(numbers ...int) *script {
	for _, n := range numbers {
		s.pub("p", 1, n, 1)
	}
	return s
}

// inspect adds the results of one query to a node.
func (s *script) inspect(node string, results ...transcript.Event) *script {
	asked := s.add("", 0, transcript.Event{Kind: transcript.Inspected, Node: node}).at
	for _, e := range results {
		e.Node, e.Due = node, asked
		s.add("="+e.Client, 0, e)
	}
	return s
}

func (s *script) storedAs(node string, records ...transcript.Event) *script {
	return s.inspect(node, append(records, transcript.Event{Kind: transcript.StoredAll})...)
}

func (s *script) stored(node string, numbers ...int) *script {
	var records []transcript.Event
	for _, n := range numbers {
		records = append(records, recordOf(transcript.Stored, n))
	}
	return s.storedAs(node, records...)
}

// reads connects the reader r.
func (s *script) reads(conn int, expiry uint32, from string) *script {
	return s.up("r", conn, expiry, false).sub("r", conn, transcript.ReplayFilter(from, "t"), 1)
}

func (s *script) replayed(conn int, numbers ...int) *script {
	for _, n := range numbers {
		s.add("r", conn, recordOf(transcript.Replayed, n))
	}
	return s
}

// at is the Stored event of message p/n at another position.
func at(n, position int) transcript.Event {
	e := recordOf(transcript.Stored, n)
	e.Offset = offsetOf(position)
	return e
}

type ruleCase struct {
	name string
	run  *script
	rule string // the only one that is broken
}

func checkCases(t *testing.T, o Options, cases []ruleCase) {
	t.Helper()
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			report := Check(tt.run.events, o)
			other := slices.ContainsFunc(report.Violations, func(v Violation) bool { return v.Rule != tt.rule })
			if other || report.OK() != (tt.rule == "") {
				t.Errorf("want %q, got %s", tt.rule, report)
			}
		})
	}
}

func TestStoredHistory(t *testing.T) {
	altered, late := recordOf(transcript.Stored, 1), recordOf(transcript.Stored, 1)
	altered.Sum, late.Offset.Millis = 1, 5
	overlapping := func() *script {
		return recording().sent("p", 1, 1, 1, false).sent("p", 1, 2, 1, false).sent("p", 1, 3, 1, false).acked("p", 1, 1).acked("p", 1, 2).acked("p", 1, 3)
	}
	retried := func(qos byte) *script {
		return recording().sent("p", 1, 1, qos, false).lost("p", 1, 0).up("p", 2, transcript.Never, true).sent("p", 2, 1, qos, true).acked("p", 2, 1)
	}
	checkCases(t, Options{}, []ruleCase{
		{"whole", recording().pubs(1, 2, 3).stored("a", 1, 2, 3).stored("b", 1, 2, 3), ""},
		{"trimmed between two queries", recording().pubs(1, 2, 3, 4).stored("a", -2, 3, 4).stored("b", -3, 4), ""},
		{"not acknowledged", recording().sent("p", 1, 1, 1, false).stored("a"), ""},
		{"published before the history", (&script{}).up("p", 1, 0, false).pubs(1).add("", 0, transcript.Event{Kind: transcript.HistorySet, Filter: "t"}).pubs(2).stored("a", 2), ""},
		{"published after the query", recording().pubs(1).stored("a", 1).pubs(2).stored("b", 1, 2), ""},
		{"retry at QoS 1", retried(1).storedAs("a", at(1, 1), at(1, 2)), ""},

		{"empty", recording().pubs(1).stored("a"), RuleStored},
		{"trimmed silently", recording().pubs(1, 2).stored("a", 2), RuleStored},
		{"missing everywhere", recording().pubs(1, 2, 3, 4).stored("a", -2, 4), RuleStored},
		{"newest missing everywhere", recording().pubs(1, 2, 3).stored("a", -2), RuleStored},
		{"missing on one node", overlapping().stored("a", 1, 2, 3).stored("b", -1, 3), RuleStored},
		{"newest missing on one node", recording().pubs(1, 2).stored("a", 1, 2).stored("b", 1), RuleStored},
		{"lost segment", recording().pubs(1, 2, 3).stored("a", 1, -3), RuleStored},
		{"listed twice", recording().pubs(1).stored("a", 1, 1), RuleStored},
		{"missing in what only a reader saw", recording().reads(1, 0, "earliest").pubs(1, 2, 3, 4).replayed(1, 1, 3, 4).stored("a", -4), RuleStored},

		{"never sent", recording().stored("a", 1), RuleRecorded},
		{"altered", recording().pubs(1).stored("a", 1).storedAs("b", altered), RuleRecorded},
		{"not a recorded topic", (&script{}).up("p", 1, 0, false).pubs(1).stored("a", 1), RuleRecorded},
		{"refused", recording().sent("p", 1, 1, 1, false).add("p", 1, transcript.Event{Kind: transcript.PublishAcked, Message: "p/1", Reason: 0x87}).stored("a", 1), RuleRecorded},
		{"two times for a position", recording().pubs(1).stored("a", 1).storedAs("b", late), RuleRecorded},
		{"recorded twice", recording().pubs(1).storedAs("a", at(1, 1), at(1, 2)), RuleRecorded},
		{"retry at QoS 2", retried(2).storedAs("a", at(1, 1), at(1, 2)), RuleRecorded},

		{"order of one connection", overlapping().storedAs("a", at(1, 1), at(3, 2), at(2, 3)), RuleLogOrder},
		{"order in time", recording().pubs(1).lost("p", 1, 0).up("p", 2, transcript.Never, true).pub("p", 2, 2, 1).storedAs("a", at(2, 1), at(1, 2)), RuleLogOrder},
	})
}

func TestReplays(t *testing.T) {
	// Every case ends with what a node has.
	after := func(expiry uint32, from string) *script { return recording().pubs(1, 2, 3, 4).reads(1, expiry, from) }
	before := func() *script { return recording().reads(1, transcript.Never, "latest").pubs(1, 2, 3, 4) }
	resumed := func(s *script) *script { return s.lost("r", 1, 0).up("r", 2, transcript.Never, true) }
	cases := []ruleCase{
		{"whole", before().replayed(1, 1, 2, 3, 4).drained("r", 1), ""},
		{"starts at the oldest that is kept", after(0, "earliest").replayed(1, 3, 4).drained("r", 1), ""},
		{"reported gap", before().replayed(1, 1, -4).drained("r", 1), ""},
		{"interrupted", before().replayed(1, 1).lost("r", 1, 0), ""},
		{"repeats after a reconnect", resumed(before().replayed(1, 1, 2, 3)).replayed(2, 2, 3, 4).drained("r", 2), ""},
		{"gap after a reconnect", resumed(before().replayed(1, 1)).replayed(2, -4).drained("r", 2), ""},
		{"continues at an offset", after(0, offsetOf(2).String()).replayed(1, 3, 4).drained("r", 1), ""},

		{"silent gap", after(0, "earliest").replayed(1, 1, 3, 4), RuleReplay},
		{"misses the first after SUBACK", before().replayed(1, 2, 3, 4), RuleReplay},
		{"stops early", before().replayed(1, 1, 2, 3).drained("r", 1), RuleReplay},
		{"gets nothing", before().drained("r", 1), RuleReplay},
		{"duplicate", before().replayed(1, 1, 2, 2, 3, 4), RuleReplay},
		{"out of order", after(0, "earliest").replayed(1, 2, 1), RuleReplay},
		{"skips after a reconnect", resumed(before().replayed(1, 1, 2)).replayed(2, 4), RuleReplay},
		{"stalls after a reconnect", resumed(before().replayed(1, 1, 2)).drained("r", 2), RuleReplay},
		{"skips after an offset", after(0, offsetOf(2).String()).replayed(1, 4), RuleReplay},
		{"outside its filter", recording().pubs(1, 2, 3, 4).up("r", 1, 0, false).sub("r", 1, transcript.ReplayFilter("earliest", "u"), 1).replayed(1, 1), RuleReplay},
	}
	for _, c := range cases {
		c.run.stored("a", 1, 2, 3, 4)
	}
	moved := recordOf(transcript.Replayed, 1)
	moved.Offset = offsetOf(2)
	checkCases(t, Options{}, append(cases,
		ruleCase{"duplicate with another offset", resumed(recording().reads(1, transcript.Never, "latest").pubs(1).replayed(1, 1)).add("r", 2, moved), RuleRecorded}))
}

func (s *script) answered(client string, n int, answer transcript.Answer) *script {
	return s.inspect("a", transcript.Event{Kind: transcript.Answered, Client: client, Offset: offsetOf(n), Answer: answer})
}

func TestReceipts(t *testing.T) {
	// p/1 is published while s is subscribed.
	sent := func(filter string, qos byte) *script {
		return recording().up("s", 1, 0, false).sub("s", 1, filter, qos).pubs(1).stored("a", 1)
	}
	acked := func() *script {
		return sent("t", 1).got("s", 1, 1, 1, false).add("s", 1, transcript.Event{Kind: transcript.ReceiveAcked, Message: "p/1", PacketID: 1})
	}
	twoPhase := func() *script {
		return recording().up("s", 1, 0, false).sub("s", 1, "t", 2).pub("p", 1, 1, 2).stored("a", 1).got("s", 1, 1, 2, false)
	}
	retried := func() *script {
		return recording().up("s", 1, 0, false).sub("s", 1, "t", 1).sent("p", 1, 1, 1, false).lost("p", 1, 0).up("p", 2, transcript.Never, true).
			sent("p", 2, 1, 1, true).acked("p", 2, 1).storedAs("a", at(1, 1), at(1, 2)).got("s", 1, 1, 1, false)
	}
	checkCases(t, Options{Settled: time.Second}, []ruleCase{
		{"yes", acked().answered("s", 1, transcript.Yes).answered("s", 1, transcript.Yes), ""},
		{"no", sent("t", 1).left("s", 1, 0).answered("s", 1, transcript.No), ""},
		{"not reported yet", acked().answered("s", 1, "queued"), ""},
		{"unknown", sent("t", 1).left("s", 1, 0).answered("s", 1, transcript.Unknown), ""},
		{"yes for one offset and no for the other", retried().answered("s", 1, transcript.Yes).answered("s", 2, transcript.No), ""},
		{"handed on within a group", sent("$share/g/t", 1).answered("s", 1, transcript.No).got("s", 1, 1, 1, false), ""},

		{"yes after PUBREL", twoPhase().released("s", 1, 1).answered("s", 1, transcript.Yes), ""},
		{"yes after PUBREC alone", twoPhase().answered("s", 1, transcript.Yes), RuleWrongYes},
		{"yes without a delivery", sent("t", 1).left("s", 1, 0).answered("s", 1, transcript.Yes), RuleWrongYes},
		{"yes for another client", acked().answered("other", 1, transcript.Yes), RuleWrongYes},
		{"yes before the delivery", sent("t", 1).answered("s", 1, transcript.Yes).got("s", 1, 1, 1, false), RuleWrongYes},
		{"yes at QoS 0", sent("t", 0).got("s", 1, 1, 0, false).answered("s", 1, transcript.Yes), RuleWrongYes},
		{"yes twice for one delivery", retried().answered("s", 1, transcript.Yes).answered("s", 2, transcript.Yes), RuleWrongYes},
		{"no after the delivery", acked().answered("s", 1, transcript.No), RuleWrongNo},
		{"no before the delivery", sent("t", 1).answered("s", 1, transcript.No).got("s", 1, 1, 1, false), RuleWrongNo},
		{"no at QoS 0", sent("t", 0).got("s", 1, 1, 0, false).answered("s", 1, transcript.No), RuleWrongNo},
		{"no for a member of a group", sent("$share/g/t", 1).got("s", 1, 1, 1, false).answered("s", 1, transcript.No), RuleWrongNo},
		{"acknowledgement never reported", acked().pass(2*time.Second).answered("s", 1, "sent"), RuleUnknown},
	})
	checkCases(t, Options{Faultless: true}, []ruleCase{
		{"unknown without a fault", sent("t", 1).left("s", 1, 0).answered("s", 1, transcript.Unknown), RuleUnknown},
	})
}

func (s *script) timeline(node string, texts ...string) *script {
	var results []transcript.Event
	for _, text := range texts {
		results = append(results, transcript.Event{Kind: transcript.TimelineEvent, Client: "d", Note: text, Present: text == "connected"})
	}
	return s.inspect(node, append(results, transcript.Event{Kind: transcript.TimelineEnd, Client: "d"})...)
}

func TestTimelines(t *testing.T) {
	once := func() *script { return (&script{}).up("d", 1, 0, false).lost("d", 1, 0) }
	checkCases(t, Options{}, []ruleCase{
		{"the same", once().timeline("a", "connected", "lost").timeline("b", "connected", "lost"), ""},
		{"one event later", once().timeline("a", "connected", "lost").timeline("b", "connected", "lost", "expired"), ""},
		{"CONNECT without a response", once().ask("d", 2, 0).timeline("a", "connected", "lost", "connected"), ""},
		{"different reasons", once().timeline("a", "connected", "lost").timeline("b", "connected", "kicked"), RuleTimeline},
		{"connect missing", once().timeline("a"), RuleTimeline},
		{"connect invented", once().timeline("a", "connected", "lost", "connected"), RuleTimeline},
	})
}

func TestHistoryRulesDoNotPassVacuously(t *testing.T) {
	for _, o := range []Options{{MinStored: 1}, {MinReplayed: 1}, {MinYes: 1}, {MinNo: 1}, {MinTimelines: 1}} {
		checkCases(t, o, []ruleCase{{"nothing", recording(), RuleOutage}})
	}
}
