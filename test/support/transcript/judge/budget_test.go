package judge

import (
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// trimmed records a trim of a client's queue, which holds the messages p/N at the positions N.
func (s *script) trimmed(client, reason string, upTo, counted int, queue ...int) *script {
	at := func(n int) transcript.Offset { return transcript.Offset{Pos: transcript.Position(n)} }
	s.add("="+client, 0, transcript.Event{Kind: transcript.Trimmed, Note: reason, Offset: at(upTo), Count: counted})
	for _, n := range queue {
		s.add("="+client, 0, transcript.Event{Kind: transcript.WasQueued, Message: fmt.Sprint("p/", n), Offset: at(n)})
	}
	return s
}

func (s *script) full(node, filters string) *script {
	return s.add("", 0, transcript.Event{Kind: transcript.QueuesFull, Node: node, Note: filters})
}

func (s *script) refused(conn int) *script {
	return s.add("p", conn, transcript.Event{Kind: transcript.PublishAcked, Message: "p/1", Reason: quotaExceeded})
}

func TestCheckTrims(t *testing.T) {
	const total = "total_bytes"
	lost := []string{RuleSubscribe}
	lacksTwo := func() *script { return begun(1).jobs(3, 1).got("s", 1, 3, 1, false) }
	resent := func() *script {
		return begun(1).sent("p", 1, 1, 1, false).sent("p", 1, 2, 1, false).got("s", 1, 2, 1, false).lost("p", 1, 0).
			up("p", 2, transcript.Never, true).sent("p", 2, 1, 1, true).acked("p", 2, 1).got("s", 1, 1, 1, false)
	}
	rule(t, []ruling{
		{"and sent again by its publisher", resent().trimmed("s", total, 1, 1, 1, 2), nil, Options{}},
		{"sent again, but not trimmed", resent(), []string{RuleOrder}, Options{}},
		{"late, but not sent again", begun(1).jobs(2, 1).got("s", 1, 2, 1, false).got("s", 1, 1, 1, false).trimmed("s", total, 1, 1, 1, 2), []string{RuleOrder}, Options{}},
		{"covered and counted", lacksTwo().trimmed("s", total, 2, 2, 1, 2, 3), nil, Options{MinLostToTrims: 2}},
		{"by two trims", lacksTwo().trimmed("s", total, 1, 1, 1, 2).trimmed("s", total, 2, 1, 2, 3), nil, Options{}},
		{"beyond its position", lacksTwo().trimmed("s", total, 1, 2, 1, 2, 3), lost, Options{}},
		{"gone before the trim", lacksTwo().trimmed("s", total, 2, 2, 2, 3), lost, Options{}},
		{"of another session", lacksTwo().trimmed("u", total, 2, 2, 1, 2, 3), lost, Options{}},
		{"not counted", lacksTwo().trimmed("s", total, 2, 0, 1, 2, 3), []string{RuleTrim}, Options{}},
		{"counted in part", lacksTwo().trimmed("s", total, 2, 1, 1, 2, 3), []string{RuleTrim}, Options{}},
		{"for a limit that nobody set", lacksTwo().trimmed("s", "messages", 2, 2, 1, 2, 3), []string{RuleTrim, RuleSubscribe}, Options{}},
		{"a member's job", poolOf("spread", 1).jobs(1, 1).trimmed("s", total, 1, 1, 1), []string{RuleShared}, Options{}},
		{"a group's queue", poolOf("spread", 1).add("", 0, transcript.Event{Kind: transcript.Trimmed, Filter: poolFilter, Note: total}), []string{RuleTrim}, Options{}},
		{"nothing was trimmed", begun(1), []string{RuleOutage}, Options{MinLostToTrims: 1}},
	})
}

func TestCheckRefusals(t *testing.T) {
	o, wrong, forged := Options{OnlyQueuesRefuse: true, MinRefused: 1}, []string{RuleRefusal}, []string{RuleForged}
	pool := func() *script { return poolOf("spread", 2) }
	refusal := func(s *script) *script { return s.sent("p", 1, 1, 1, false).refused(1).full("a", "").full("b", "") }
	secondAttempt := func(qos byte) *script {
		return pool().sent("p", 1, 1, qos, false).lost("p", 1, 0).full("a", poolFilter).upAt("a", "p", 2, transcript.Never, true).
			sent("p", 2, 1, qos, true).refused(2).full("a", "").does("s", 1, 1, qos)
	}
	rule(t, []ruling{
		{"its queue is full", refusal(pool().full("a", "$share/h/x "+poolFilter)), nil, o},
		{"its queue becomes full meanwhile", pool().sent("p", 1, 1, 1, false).full("a", poolFilter).refused(1).full("a", ""), nil, o},
		{"no queue is full", refusal(pool()), wrong, o},
		{"a disk may be full", refusal(pool()), nil, Options{}},
		{"another queue is full", refusal(pool().full("a", "$share/h/x")), wrong, o},
		{"only on another node", refusal(pool().full("b", poolFilter)), wrong, o},
		{"after the queue has room again", refusal(pool().full("a", poolFilter).full("a", "")), wrong, o},
		{"for ever", refusal(pool().full("a", poolFilter)).full("a", poolFilter), wrong, o},
		{"and delivered", refusal(pool().full("a", poolFilter)).does("s", 1, 1, 1), forged, o},
		{"and set aside", refusal(pool().full("a", poolFilter)).setAside(1, "ended"), forged, o},
		{"after an attempt at QoS 1 that was stored", secondAttempt(1), nil, o},
		{"after an attempt at QoS 2 that was stored", secondAttempt(2), forged, o},
		{"nothing was refused", pool(), []string{RuleOutage}, o},
	})
}

func TestCheckGaps(t *testing.T) {
	gap := []string{RuleGap}
	clean := func(qos byte) *script {
		return (&script{}).up("p", 1, transcript.Never, false).up("s", 1, 0, false).sub("s", 1, "#", qos).jobs(2, 1)
	}
	away := func() *script { return begun(1).jobs(2, 1).got("s", 1, 2, 1, false).left("s", 1, transcript.Never) }
	rule(t, []ruling{
		{"disconnected instead", clean(1).got("s", 1, 1, 1, false).lost("s", 1, quotaExceeded), nil, Options{}},
		{"disconnected after a gap", clean(1).got("s", 1, 2, 1, false).lost("s", 1, quotaExceeded), gap, Options{}},
		{"left after a gap", clean(1).got("s", 1, 2, 1, false).left("s", 1, 0), gap, Options{}},
		{"on another topic", clean(1).got("s", 1, 2, 1, false).moved(2).left("s", 1, 0), nil, Options{}},
		{"at QoS 0", clean(0).got("s", 1, 2, 0, false).left("s", 1, 0), nil, Options{}},
		{"a persistent session that is away", away(), gap, Options{}},
		{"which was trimmed", away().trimmed("s", "total_messages", 1, 1, 1, 2), nil, Options{}},
	})
}
