package judge

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// device has d connect to a node, with a retained will for topic r.
func (s *script) device(node string, conn int) *script {
	return s.add("d", conn, transcript.Event{Kind: transcript.ConnectSent, Version: 5, Clean: true, Node: node, Message: fmt.Sprintf("will-%d", conn), Topic: "r", QoS: 1, Retain: true}).
		add("d", conn, transcript.Event{Kind: transcript.Connected, Node: node})
}

// says has d set the value of topic r over one of its connections.
func (s *script) says(conn int, name string, qos byte) *script {
	s.add("d", conn, transcript.Event{Kind: transcript.PublishSent, Message: name, Seq: len(s.events), Topic: "r", QoS: qos, Retain: true})
	if qos > 0 {
		s.add("d", conn, transcript.Event{Kind: transcript.PublishAcked, Message: name})
	}
	return s
}

// hears has a subscriber receive a value at a QoS.
func (s *script) hears(client string, qos byte, names ...string) *script {
	for _, name := range names {
		s.add(client, 1, transcript.Event{Kind: transcript.Received, Message: name, Topic: "r", QoS: qos, PacketID: uint16(len(s.events)) * uint16(min(qos, 1))})
	}
	return s
}

func TestCheckHandover(t *testing.T) {
	const second = time.Second
	cut := transcript.Event{Kind: transcript.Cut}
	// begun has others at nodes b and c, subscribers of QoS 1 and 0, and d at node a.
	begun := func() *script {
		return (&script{}).upAt("b", "x", 1, 0, false).upAt("c", "s", 1, transcript.Never, false).sub("s", 1, "r", 1).upAt("c", "z", 1, transcript.Never, false).sub("z", 1, "r", 0).
			device("a", 1).says(1, "online-1", 1).hears("s", 1, "online-1").hears("z", 0, "online-1")
	}
	// back has it cut and back at node b.
	back := func() *script { return begun().add("d", 1, cut).device("b", 2) }
	// taken has it take its own connection over.
	taken := func() *script { return begun().device("b", 2).lost("d", 1, transcript.TakenOver) }
	late := []string{RuleHandover}
	rule(t, []ruling{
		{"the will comes first", back().says(2, "online-2", 1).hears("s", 1, "will-1", "online-2").hears("z", 0, "will-1", "online-2").last("s", "z"), nil, Options{}},
		{"the will comes late", back().says(2, "online-2", 1).hears("s", 1, "online-2", "will-1").last("s"), []string{RuleHandover, RuleRetained}, Options{}},
		{"the will comes late, and online again", back().says(2, "online-2", 1).hears("s", 1, "online-2", "will-1").says(2, "again", 1).hears("s", 1, "again").last("s"), late, Options{}},
		{"the will comes late to a subscriber of QoS 0", back().says(2, "online-2", 0).hears("s", 1, "will-1").hears("z", 0, "online-2", "will-1").last("z"), late, Options{}},
		{"the will comes at another QoS, whose order is not known", back().says(2, "online-2", 0).hears("s", 0, "online-2").hears("s", 1, "will-1").last("s"), nil, Options{}},
		{"the will of a connection that was taken over comes late", taken().says(2, "online-2", 1).hears("s", 1, "online-2", "will-1").last("s"),
			[]string{RuleHandover, RuleRetained}, Options{}},
		{"the will of a dead node comes late", begun().noted(transcript.Killed, "a").lost("d", 1, 0).device("b", 2).says(2, "online-2", 1).pass(10*second).
			hears("s", 1, "online-2", "will-1").last("s"), []string{RuleHandover, RuleRetained}, Options{}},
		{"the will comes after a message of somebody else, sent when it was back", back().add("x", 1, transcript.Event{Kind: transcript.PublishSent, Message: "x", Topic: "r", QoS: 1}).
			add("x", 1, transcript.Event{Kind: transcript.PublishAcked, Message: "x"}).hears("s", 1, "x", "will-1").last("s"), late, Options{}},
		{"the will of a CONNECT without an answer, which may be carried out later", begun().add("d", 1, cut).
			add("d", 2, transcript.Event{Kind: transcript.ConnectSent, Version: 5, Clean: true, Node: "b", Message: "will-2", Topic: "r", QoS: 1, Retain: true}).
			device("c", 3).says(3, "online-3", 1).hears("s", 1, "will-1", "online-3", "will-2").last("s"), nil, Options{}},
		{"a value of QoS 0 comes late", begun().says(1, "value", 0).device("b", 2).lost("d", 1, transcript.TakenOver).says(2, "online-2", 1).
			hears("s", 1, "will-1", "online-2").hears("z", 0, "will-1", "online-2", "value").last("z"), []string{RuleHandover, RuleSendOrder}, Options{}},
		{"a value of QoS 0 is lost with its connection", begun().says(1, "value", 0).add("d", 1, cut).device("b", 2).hears("s", 1, "will-1").last("s"), nil, Options{}},
	})
}

// What a connection left behind is not what is retained in the end, whether somebody saw
// it come or not.
func TestCheckLastState(t *testing.T) {
	begun := func() *script {
		return (&script{}).upAt("b", "x", 1, 0, false).upAt("c", "y", 1, 0, false).device("a", 1).says(1, "online-1", 1)
	}
	old := []string{RuleRetained}
	rule(t, []ruling{
		{"the will of a connection that was replaced", begun().device("b", 2).lost("d", 1, transcript.TakenOver).says(2, "online-2", 1).read("e", "will-1", false), old, Options{}},
		{"online", begun().device("b", 2).lost("d", 1, transcript.TakenOver).says(2, "online-2", 1).read("e", "online-2", false), nil, Options{}},
		{"the will of a connection that outlived a fault", begun().fault("a").mended("a").pass(hour).read("e", "will-1", false).pass(time.Second).up("x", 2, 0, false), old, Options{}},
		{"the will of a connection that a fault may have ended", begun().fault("a").pass(hour).read("e", "will-1", false).mended("a").lost("d", 1, 0), nil, Options{}},
	})
}

// A device says one thing more with QoS 0, leaves, and is back: that is retained.
func TestCheckLastValue(t *testing.T) {
	begun := func() *script {
		return (&script{}).upAt("b", "x", 1, 0, false).upAt("c", "y", 1, 0, false).pass(hour).device("a", 1).says(1, "old", 1)
	}
	left := func(s *script) *script { return s.says(1, "new", 0).left("d", 1, 0).device("b", 2).pass(time.Minute) }
	old := []string{RuleRetained}
	there := left(begun()).up("e", 1, 5, false).sub("e", 1, "r", 0).
		add("e", 1, transcript.Event{Kind: transcript.Received, Message: "new", Topic: "r", Retain: true}).add("e", 1, transcript.Event{Kind: transcript.ReadDone, Topic: "r"})
	rule(t, []ruling{
		{"it is there", there, nil, Options{}},
		{"the one before is", left(begun()).read("e", "old", false), old, Options{}},
		{"the one before is, and it never came back", begun().says(1, "new", 0).left("d", 1, 0).pass(time.Minute).read("e", "old", false), old, Options{}},
		{"the one before is, and it stayed", begun().says(1, "new", 0).pass(time.Minute).read("e", "old", false), old, Options{}},
		{"its node died", begun().says(1, "new", 0).left("d", 1, 0).noted(transcript.Killed, "a").device("b", 2).pass(time.Minute).read("e", "old", false), nil, Options{}},
		{"another node was broken", left(begun().fault("c").mended("c")).read("e", "old", false), nil, Options{}},
		{"another node was broken long before", left(begun().fault("c").mended("c").pass(hour)).read("e", "old", false), old, Options{}},
		{"another node was just told to stop", left(begun().noted(transcript.Draining, "c")).read("e", "old", false), nil, Options{}},
		{"its connection was cut", begun().says(1, "new", 0).add("d", 1, transcript.Event{Kind: transcript.Cut}).device("b", 2).pass(time.Minute).read("e", "old", false), nil, Options{}},
		{"it was taken over", begun().says(1, "new", 0).device("b", 2).lost("d", 1, transcript.TakenOver).pass(time.Minute).read("e", "old", false), nil, Options{}},
	})
}
