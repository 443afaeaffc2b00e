package judge

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// The rules, by the promise that they judge.
const (
	RuleDurable   = "P1 acknowledged is durable"
	RuleFailover  = "P2 nothing is lost with a node"
	RuleOnce      = "P2 QoS 2 is exactly once"
	RuleRepeat    = "P2 a repetition has a cause and says DUP"
	RulePresent   = "P2 session present tells the truth"
	RuleTakeover  = "P3 one connection per client id"
	RuleHandover  = "P3 what a connection did comes before its next one"
	RuleOrder     = "P6 order"
	RuleSendOrder = "P6 one client's messages arrive in the order it sent them"
	RuleShared    = "P7 one member of a shared group"
	RuleKeyOrder  = "P7 the messages of a key arrive in order"
	RuleKeyOwner  = "P7 one member at a time works on a key"
	RuleLeaving   = "P7 leaving in an orderly way delivers nothing twice"
	RuleIdle      = "P7 no message waits while a member is idle"
	RuleSetAside  = "P7 a job is set aside only if no member can take it"
	RuleGap       = "P1 a session gets its messages without a gap"
	RuleDenied    = "P11 nobody receives what it may not read"
	RuleTrim      = "queue budget: only sessions lose messages, and those are counted"
	RuleRefusal   = "queue budget: only a full queue refuses, until it is drained"
	RuleSubscribe = "P8 SUBACK means subscribed"
	RuleRetained  = "P4 retained messages agree"
	RuleWill      = "P5 a will fires exactly once"
	RuleEarly     = "a delayed message is never early"
	RuleExpiry    = "P2 a session ends when it is to"
	RuleUsers     = "P11 a change of a user acts at once"
	RuleProgress  = "P13 a fault of one node ends for the clients"
	RuleQuota     = "flow control: no more under way than Receive Maximum"
	RuleUndecided = "what cannot be decided is not a pass"
	RuleForged    = "nothing arrives that was not sent, or not asked for"
	RuleOutage    = "an outage is not a pass"
	RuleRecorded  = "history: each offset is one published message"
	RuleLogOrder  = "history: messages are in log order"
	RuleStored    = "history: every node has every acknowledged message that is not trimmed"
	RuleReplay    = "replay: no silent gap, and no duplicate within a connection"
	RuleWrongYes  = "receipts: no wrong yes"
	RuleWrongNo   = "receipts: no wrong no"
	RuleUnknown   = "receipts: only a fault leaves the answer open"
	RuleTimeline  = "devices: timelines agree"
)

// Violation is a broken promise and the events that show it.
type Violation struct {
	Rule   string
	Text   string
	Events []transcript.Event
}

// Stats counts what a run did.
type Stats struct {
	Published, Acked, Refused, Unknown int
	// Owed are deliveries that a promise demanded, Unjudged those whose receiver
	// was away at the end by its own will.
	Owed, Unjudged int
	// Delivered are first deliveries, Repeated further ones that were allowed.
	Delivered, Repeated  int
	Connections, Present int
	// Silence is the longest time between two acknowledgements, outside the windows
	// of faults.
	Silence time.Duration
	// Wait is the longest time for which a publisher waited while progress was due.
	Wait time.Duration
	// Offered is what publishers were to send outside the windows of faults,
	// OfferedAcked what of it was acknowledged.
	Offered, OfferedAcked int
	// RetainedReads and UserReads are reads of a register that were judged.
	RetainedReads, UserReads int
	// Delayed counts the delayed messages that were received.
	Delayed int
	// WillsDue had to fire, WillsFired did, WillsUnjudged might or might not.
	WillsDue, WillsFired, WillsUnjudged int
	// OrderlyLeaves counts the members of share groups whose leaving was judged, KeyMoves how often a key went to
	// another member, and LostWithSession the QoS 2 messages that may have been on their way to a session that ended.
	OrderlyLeaves, KeyMoves, LostWithSession int
	// SetAsideDenied and SetAsideEnded count the jobs that were listed as set aside, by cause. LostToTrims counts the
	// deliveries that a trim has excused.
	SetAsideDenied, SetAsideEnded, LostToTrims int
	// Recorded counts the different offsets that were seen. RecordsUnjudged are acknowledged messages
	// that may have been trimmed before anybody read them.
	Recorded, RecordsUnjudged int
	// Stored counts the messages that were read from nodes, and Trimmed the nodes that reported older ones missing.
	Stored, Trimmed int
	// Replayed counts the deliveries below $history, and Gaps those that reported a gap.
	Replayed, Gaps int
	// Yes, No and ReceiptsUnknown count receipts by answer. ReceiptsUnjudged are of messages that nobody read.
	Yes, No, ReceiptsUnknown, ReceiptsUnjudged int
	Timelines                                  int
}

// Share is how much of what was offered outside the windows of faults was
// acknowledged; 0 if nothing was offered.
func (s Stats) Share() float64 {
	if s.Offered == 0 {
		return 0
	}
	return float64(s.OfferedAcked) / float64(s.Offered)
}

// Report is what Check found.
type Report struct {
	Stats      Stats
	Violations []Violation
}

// OK reports whether no promise was broken.
func (r *Report) OK() bool { return len(r.Violations) == 0 }

// shown is how many violations, of each rule, and how many events of each String
// writes out.
const (
	shown       = 20
	shownOfRule = 5
)

// String explains the report.
func (r *Report) String() string {
	var b strings.Builder
	s := r.Stats
	fmt.Fprintf(&b, "%d published, %d acknowledged, %d refused, %d unknown; %d deliveries owed, %d delivered, %d repeated, %d not judged; "+
		"%d connections, %d resumed; longest silence %v; %.1f%% of %d offered; %d reads of retained, %d of users; "+
		"%d wills due, %d fired, %d not judged; %d violations\n", s.Published, s.Acked, s.Refused, s.Unknown, s.Owed,
		s.Delivered, s.Repeated, s.Unjudged, s.Connections, s.Present, s.Silence.Round(time.Millisecond), 100*s.Share(), s.Offered,
		s.RetainedReads, s.UserReads, s.WillsDue, s.WillsFired, s.WillsUnjudged, len(r.Violations))
	if s.Recorded > 0 {
		fmt.Fprintf(&b, "history: %d offsets, %d messages not judged, %d read from nodes, %d nodes trimmed; %d replayed, %d gaps; "+
			"receipts: %d yes, %d no, %d unknown, %d not judged; %d timelines\n", s.Recorded, s.RecordsUnjudged, s.Stored, s.Trimmed,
			s.Replayed, s.Gaps, s.Yes, s.No, s.ReceiptsUnknown, s.ReceiptsUnjudged, s.Timelines)
	}
	of, all := map[string]int{}, 0
	for _, v := range r.Violations {
		if of[v.Rule]++; of[v.Rule] > shownOfRule || all == shown {
			continue
		}
		all++
		fmt.Fprintf(&b, "%s: %s\n", v.Rule, v.Text)
		for j, e := range v.Events {
			if j == shown {
				fmt.Fprintf(&b, "    … and %d more events\n", len(v.Events)-shown)
				break
			}
			fmt.Fprintf(&b, "    %s\n", e)
		}
	}
	if all < len(r.Violations) {
		for _, rule := range slices.Sorted(maps.Keys(of)) {
			fmt.Fprintf(&b, "%d times in all: %s\n", of[rule], rule)
		}
	}
	return b.String()
}
