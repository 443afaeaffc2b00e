package judge

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

const poolFilter = "$share/g/#"

// poolOf is a publisher p on node a, and the workers s (persistent, on b) and u (clean, on c, with a window of two).
func poolOf(strategy string, qos byte) *script {
	s := (&script{}).add("", 0, transcript.Event{Kind: transcript.StrategySet, Filter: "g", Note: strategy})
	s.upAt("a", "p", 1, transcript.Never, false).upAt("b", "s", 1, transcript.Never, false).sub("s", 1, poolFilter, qos)
	return s.add("u", 1, transcript.Event{Kind: transcript.ConnectSent, Version: 5, Clean: true, Node: "c", Quota: 2}).
		add("u", 1, transcript.Event{Kind: transcript.Connected}).sub("u", 1, poolFilter, qos)
}

// jobs publishes the messages from p/1 to p/count.
func (s *script) jobs(count int, qos byte) *script {
	for seq := 1; seq <= count; seq++ {
		s.pub("p", 1, seq, qos)
	}
	return s
}

// does receives message p/seq and takes it to its last acknowledgement.
func (s *script) does(client string, conn, seq int, qos byte) *script {
	if s.got(client, conn, seq, qos, false).acks(client, conn, seq); qos == 2 {
		s.released(client, conn, seq).add(client, conn, transcript.Event{Kind: transcript.ReceiveAcked, PacketID: uint16(seq)})
	}
	return s
}

func (s *script) unsubscribes(client string) *script {
	return s.add(client, 1, transcript.Event{Kind: transcript.UnsubscribeSent, Filter: poolFilter}).
		add(client, 1, transcript.Event{Kind: transcript.Unsubscribed, Filter: poolFilter})
}

func (s *script) cut(client string) *script {
	return s.add(client, 1, transcript.Event{Kind: transcript.Cut})
}

// moved puts message p/seq on another topic, in all events so far.
func (s *script) moved(seq int) *script {
	for i, e := range s.events {
		if e.Message == fmt.Sprint("p/", seq) && e.Topic != "" {
			s.events[i].Topic = "other"
		}
	}
	return s
}

func TestCheckKeyOrder(t *testing.T) {
	broken := []string{RuleKeyOrder}
	swapped := func(strategy string) *script {
		return poolOf(strategy, 1).jobs(2, 1).does("s", 1, 2, 1).does("u", 1, 1, 1)
	}
	// s gets the first message only on its next connection.
	away := func(qos byte, d time.Duration) *script {
		return poolOf("topic", qos).jobs(2, qos).cut("s").pass(d).does("u", 1, 2, qos).pass(hour).upAt("b", "s", 2, transcript.Never, true).got("s", 2, 1, qos, true)
	}
	rule(t, []ruling{
		{"in order", poolOf("topic", 1).jobs(2, 1).does("s", 1, 1, 1).does("u", 1, 2, 1), nil, Options{}},
		{"spread has no order", swapped("spread"), nil, Options{}},
		{"one topic", swapped("topic"), broken, Options{}},
		{"two topics", swapped("topic").moved(2), nil, Options{}},
		{"two topics of one publisher", swapped("client").moved(2), broken, Options{}},
		{"two topics with first", swapped("first").moved(2), broken, Options{}},
		{"not acknowledged yet", poolOf("topic", 1).sent("p", 1, 1, 1, false).sent("p", 1, 2, 1, false).does("s", 1, 2, 1).does("s", 1, 1, 1), broken, Options{}},
		{"taken over in order", poolOf("topic", 1).jobs(2, 1).got("u", 1, 1, 1, false).got("u", 1, 2, 1, false).cut("u").
			does("s", 1, 1, 1).does("s", 1, 2, 1), nil, Options{}},
		{"taken over after a later one", poolOf("topic", 1).jobs(2, 1).got("u", 1, 1, 1, false).cut("u").does("s", 1, 2, 1).does("s", 1, 1, 1), broken, Options{}},
		{"QoS 2 waits 15 seconds", away(2, 15*time.Second), nil, Options{}},
		{"QoS 2 waits less", away(2, 10*time.Second), broken, Options{}},
		{"QoS 1 does not stay behind", away(1, 15*time.Second), broken, Options{}},
		{"QoS 2 on its way to a session that was given up", poolOf("topic", 2).jobs(2, 2).fault("c").does("s", 1, 2, 2).got("u", 1, 1, 2, false).
			lost("u", 1, 0), nil, Options{}},
		{"QoS 2 on its way to a session that lives", poolOf("topic", 2).jobs(2, 2).does("s", 1, 2, 2).got("u", 1, 1, 2, false).cut("u"), broken, Options{}},
	})
}

func TestCheckKeyOwners(t *testing.T) {
	broken := []string{RuleKeyOwner}
	holding := func(strategy string) *script { return poolOf(strategy, 1).jobs(2, 1).got("u", 1, 1, 1, false) }
	rule(t, []ruling{
		{"two at once", holding("topic").does("s", 1, 2, 1), broken, Options{}},
		{"two keys", holding("topic").does("s", 1, 2, 1).moved(2), nil, Options{}},
		{"spread", holding("spread").does("s", 1, 2, 1), nil, Options{}},
		{"a standby works", holding("first").does("s", 1, 2, 1).moved(2), broken, Options{}},
		{"after the acknowledgement", holding("topic").acks("u", 1, 1).does("s", 1, 2, 1), nil, Options{}},
		{"while the first is leaving", holding("topic").unsubscribes("u").does("s", 1, 2, 1), broken, Options{}},
		{"after the first lost its node", holding("topic").fault("c").does("s", 1, 1, 1).does("s", 1, 2, 1).lost("u", 1, 0), nil, Options{}},
		{"during a fault that the first connection survived", holding("topic").fault("c").does("s", 1, 2, 1).mended("c").pass(hour).acks("u", 1, 1).cut("u"), broken, Options{}},
	})
}

func TestCheckLeaving(t *testing.T) {
	broken := []string{RuleLeaving}
	leaving := func() *script { return poolOf("spread", 1).jobs(1, 1).got("u", 1, 1, 1, false).unsubscribes("u") }
	full := func(strategy string) *script {
		return poolOf(strategy, 1).jobs(3, 1).got("u", 1, 1, 1, false).got("u", 1, 2, 1, false).unsubscribes("u").acks("u", 1, 1).got("u", 1, 3, 1, false)
	}
	rule(t, []ruling{
		{"finished", leaving().acks("u", 1, 1).left("u", 1, 0), nil, Options{}},
		{"finished, and done again", leaving().acks("u", 1, 1).left("u", 1, 0).does("s", 1, 1, 1).drained("s", 1), broken, Options{}},
		{"not finished", leaving().left("u", 1, 0).does("s", 1, 1, 1), nil, Options{}},
		{"finished, and crashed", leaving().acks("u", 1, 1).cut("u").does("s", 1, 1, 1), nil, Options{}},
		{"finished on a node that failed", leaving().fault("c").acks("u", 1, 1).left("u", 1, 0).does("s", 1, 1, 1), nil, Options{}},
		{"finished while another node failed", leaving().fault("a").acks("u", 1, 1).left("u", 1, 0).does("s", 1, 1, 1), broken, Options{}},
		{"a message after UNSUBACK", poolOf("topic", 1).jobs(1, 1).unsubscribes("u").got("u", 1, 1, 1, false), broken, Options{}},
		{"more than the window with spread", full("spread"), broken, Options{}},
		{"more than the window with topic", full("topic"), broken, Options{}},
		{"QoS 2 again after joining again", poolOf("spread", 2).jobs(1, 2).does("s", 1, 1, 2).unsubscribes("s").sub("s", 1, poolFilter, 2).does("s", 1, 1, 2),
			[]string{RuleOnce}, Options{}},
	})
}

func TestCheckLostWithSession(t *testing.T) {
	lost := []string{RuleShared}
	rule(t, []ruling{
		{"its window", poolOf("spread", 2).jobs(2, 2).cut("u"), nil, Options{}},
		{"more than its window", poolOf("spread", 2).jobs(3, 2).cut("u"), lost, Options{}},
		{"more than it had room for", poolOf("spread", 2).jobs(3, 2).got("u", 1, 1, 2, false).cut("u"), lost, Options{}},
		{"more than the broker's limit", poolOf("spread", 2).jobs(2, 2).cut("u"), lost, Options{MaxInflight: 1}},
		{"after it left in an orderly way", poolOf("spread", 2).jobs(1, 2).unsubscribes("u").left("u", 1, 0), lost, Options{}},
		{"published long after its end", poolOf("spread", 2).cut("u").pass(2*time.Second).jobs(1, 2), lost, Options{}},
		{"published before its node could know", poolOf("spread", 2).fault("c").cut("u").pass(2*time.Second).jobs(1, 2), nil, Options{}},
		{"published at QoS 1", poolOf("spread", 2).jobs(1, 1).cut("u"), lost, Options{}},
	})
}

func TestCheckIdleWorkers(t *testing.T) {
	o := Options{MaxIdle: time.Second}
	// u hangs in the first job, and the second waits for it.
	hung := func(s *script, d time.Duration) *script {
		return s.jobs(2, 1).got("u", 1, 1, 1, false).pass(d).acks("u", 1, 1).does("u", 1, 2, 1)
	}
	rule(t, []ruling{
		{"a job waits for a worker that hangs", hung(poolOf("spread", 1), 2*time.Second), []string{RuleIdle}, o},
		{"not for long", hung(poolOf("spread", 1), time.Second/2), nil, o},
		{"for its key", hung(poolOf("topic", 1), 2*time.Second), nil, o},
		{"during a fault", hung(poolOf("spread", 1).fault("a"), 2*time.Second), nil, o},
		{"after a change of leader", hung(poolOf("spread", 1).noted(transcript.Mark, ""), 2*time.Second), nil, o},
		{"all are busy", hung(poolOf("spread", 1).pub("p", 1, 3, 1).got("s", 1, 3, 1, false), 2*time.Second), nil, o},
		{"the other has left", hung(poolOf("spread", 1).unsubscribes("s"), 2*time.Second), nil, o},
		{"more than the broker's window", poolOf("spread", 1).jobs(2, 1).got("s", 1, 1, 1, false).got("s", 1, 2, 1, false), []string{RuleQuota}, Options{MaxInflight: 1}},
	})
}
