package judge

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// bears connects with a will, whose topic is "w" and name w/number of the
// connection.
func (s *script) bears(node, client string, conn int, delay, expiry uint32, present bool) *script {
	name, _, _ := cutName(client)
	return s.add(client, conn, transcript.Event{Kind: transcript.ConnectSent, Version: 5, Clean: expiry == 0, Expiry: expiry, Node: node, Message: fmt.Sprintf("%s/will-%d", name, conn),
		Topic: "w", QoS: 1, Delay: delay}).add(client, conn, transcript.Event{Kind: transcript.Connected, Present: present, Node: node})
}

func cutName(client string) (transcript, id string, two bool) {
	for i := range client {
		if client[i] == '=' {
			return client[:i], client[i+1:], true
		}
	}
	return client, client, false
}

// sees has the witness receive a will.
func (s *script) sees(name string) *script {
	return s.add("witness", 1, transcript.Event{Kind: transcript.Received, Message: name, Topic: "w", QoS: 1, PacketID: uint16(len(s.events))})
}

// last has time pass until everything is drained, of the witness if nobody is named.
func (s *script) last(clients ...string) *script {
	s.pass(5 * time.Minute)
	if len(clients) == 0 {
		clients = []string{"witness"}
	}
	for _, c := range clients {
		s.drained(c, 1)
	}
	return s
}

func TestCheckWills(t *testing.T) {
	// begun is a witness, and b with a will at node a.
	begun := func(delay, expiry uint32) *script {
		return (&script{}).upAt("b", "x", 1, 0, false).upAt("c", "witness", 1, transcript.Never, false).sub("witness", 1, "w", 1).bears("a", "b", 1, delay, expiry, false)
	}
	const second = time.Second
	cut := transcript.Event{Kind: transcript.Cut}
	broken := []string{RuleWill}
	// slowlyBack has b wait a second for its CONNACK at node c, and its former will fire.
	slowlyBack := func(s *script) *script {
		return s.add("b", 2, transcript.Event{Kind: transcript.ConnectSent, Version: 5, Clean: true, Node: "c", Message: "b/will-2", Topic: "w", QoS: 1}).
			pass(second).add("b", 2, transcript.Event{Kind: transcript.Connected, Node: "c"}).sees("b/will-1").last()
	}
	// askedFor has b connect to node a again, send DISCONNECT with a will that never comes, and return at node c.
	askedFor := func(s *script) *script {
		return s.pass(second).bears("a", "b", 2, 0, 60, true).pass(second).
			add("b", 2, transcript.Event{Kind: transcript.Disconnected, Reason: transcript.WithWill, Expiry: 60}).
			pass(second).bears("c", "b", 3, 0, 60, true).left("b", 3, 60).last()
	}
	rule(t, []ruling{
		{"DISCONNECT", begun(0, 0).left("b", 1, 0).last(), nil, Options{}},
		{"DISCONNECT, and fired", begun(0, 0).left("b", 1, 0).sees("b/will-1").last(), broken, Options{}},
		{"DISCONNECT, and fired, the client is back at once", begun(0, 0).left("b", 1, 0).bears("c", "b", 2, 0, 0, false).sees("b/will-1").last(), broken, Options{}},
		{"DISCONNECT, a slow CONNACK without a fault", slowlyBack(begun(0, 0).left("b", 1, 0)), broken, Options{}},
		{"DISCONNECT, a slow CONNACK and a fault of a third node", slowlyBack(begun(0, 0).fault("b").left("b", 1, 0)), broken, Options{}},
		{"DISCONNECT, a slow CONNACK at a restarted node", slowlyBack(begun(0, 0).noted(transcript.Killed, "c").noted(transcript.Restarted, "c").left("b", 1, 0)), broken, Options{}},
		{"DISCONNECT long before its node was cut off", slowlyBack(begun(0, 0).left("b", 1, 0).pass(time.Minute).fault("a")), broken, Options{}},
		{"DISCONNECT during a fault, then its node is cut off", slowlyBack(begun(0, 0).fault("b").left("b", 1, 0).mended("b").pass(6 * second).fault("a")), nil, Options{}},
		{"DISCONNECT while the link to the next node is cut", slowlyBack(begun(0, 0).fault("c").left("b", 1, 0)), nil, Options{}},
		{"DISCONNECT that a dying node may not have heard", begun(0, 0).left("b", 1, 0).noted(transcript.Killed, "a").sees("b/will-1").last(), nil, Options{}},
		{"DISCONNECT at a node, another one dies", begun(0, 0).left("b", 1, 0).noted(transcript.Killed, "c").sees("b/will-1").last(), broken, Options{}},
		{"DISCONNECT at a node, both others die", begun(0, 0).left("b", 1, 0).noted(transcript.Killed, "c").noted(transcript.Killed, "b").sees("b/will-1").last(), nil, Options{}},
		{"DISCONNECT with will", begun(0, 0).add("b", 1, transcript.Event{Kind: transcript.Disconnected, Reason: transcript.WithWill}).sees("b/will-1").last(), nil, Options{}},
		{"DISCONNECT with will, and not fired", begun(0, 0).add("b", 1, transcript.Event{Kind: transcript.Disconnected, Reason: transcript.WithWill}).last(), broken, Options{}},
		{"cut", begun(0, 60).add("b", 1, cut).sees("b/will-1").last(), nil, Options{}},
		{"cut, and not fired", begun(0, 60).add("b", 1, cut).last(), broken, Options{}},
		{"cut, and no time left", begun(0, 60).add("b", 1, cut).pass(2*second).drained("witness", 1), nil, Options{}},
		{"cut, and no time left after a fault", begun(0, 60).fault("c").add("b", 1, cut).mended("c").pass(20*second).drained("witness", 1), nil, Options{}},
		{"cut, and fired late", begun(0, 60).add("b", 1, cut).pass(5 * second).sees("b/will-1").last(), broken, Options{}},
		{"cut, and fired late because of a fault", begun(0, 60).fault("c").add("b", 1, cut).mended("c").pass(9 * second).sees("b/will-1").last(), nil, Options{}},
		{"cut, and fired twice", begun(0, 60).add("b", 1, cut).sees("b/will-1").sees("b/will-1").last(), broken, Options{}},
		{"fired while it was connected", begun(0, 60).sees("b/will-1").pass(second).add("b", 1, cut).last(), broken, Options{}},
		{"fired while it is connected", begun(0, 60).sees("b/will-1").last(), broken, Options{}},
		{"lost", begun(0, 60).lost("b", 1, 0).last(), broken, Options{}},
		{"kept alive by nobody", begun(0, 60).lost("b", 1, 0x8d).last(), nil, Options{}},

		{"delayed", begun(10, 60).add("b", 1, cut).pass(10 * second).sees("b/will-1").last(), nil, Options{}},
		{"delayed, and too soon", begun(10, 60).add("b", 1, cut).pass(8 * second).sees("b/will-1").last(), broken, Options{}},
		{"delayed, and the session ends before", begun(100, 10).add("b", 1, cut).pass(10 * second).sees("b/will-1").last(), nil, Options{}},
		{"delayed, and the session's expiry was changed", begun(100, 60).add("b", 1, transcript.Event{Kind: transcript.Disconnected, Reason: transcript.WithWill, Expiry: 10}).
			pass(10 * second).sees("b/will-1").last(), nil, Options{}},
		{"back in time", begun(10, 60).add("b", 1, cut).pass(5*second).bears("c", "b", 2, 10, 60, true).left("b", 2, 60).last(), nil, Options{}},
		{"back in time, and fired", begun(10, 60).add("b", 1, cut).pass(5*second).bears("c", "b", 2, 10, 60, true).left("b", 2, 60).
			pass(10 * second).sees("b/will-1").last(), broken, Options{}},
		{"back too late", begun(10, 60).add("b", 1, cut).pass(40*second).bears("c", "b", 2, 10, 60, true).left("b", 2, 60).last(), broken, Options{}},
		{"back seconds after it was due", begun(10, 60).add("b", 1, cut).pass(15*second).bears("c", "b", 2, 10, 60, true).left("b", 2, 60).last(), broken, Options{}},
		{"back seconds after it was due, beside a fault", begun(10, 60).add("b", 1, cut).pass(5*second).fault("c").mended("c").pass(10*second).
			bears("c", "b", 2, 10, 60, true).left("b", 2, 60).last(), nil, Options{}},
		{"back just then", begun(10, 60).add("b", 1, cut).pass(10*second).bears("c", "b", 2, 10, 60, true).left("b", 2, 60).last(), nil, Options{}},
		{"back in time, and clean", begun(10, 60).add("b", 1, cut).pass(5*second).bears("c", "b", 2, 0, 0, false).left("b", 2, 0).last(), broken, Options{}},
		{"back in time, with no answer", begun(10, 60).add("b", 1, cut).pass(5*second).ask("b", 2, 60).last(), nil, Options{}},

		{"taken over", begun(0, 60).bears("c", "x=b", 1, 0, 60, true).lost("b", 1, transcript.TakenOver).sees("b/will-1").left("x=b", 1, 60).last(), nil, Options{}},
		{"taken over, and not fired", begun(0, 60).bears("c", "x=b", 1, 0, 60, true).lost("b", 1, transcript.TakenOver).left("x=b", 1, 60).last(), broken, Options{}},
		{"taken over without an answer, and told later", begun(0, 60).ask("x=b", 1, 60).sees("b/will-1").pass(5*second).bears("c", "x=b", 2, 0, 60, true).
			lost("b", 1, transcript.TakenOver).left("x=b", 2, 60).last(), nil, Options{}},
		{"fired before anybody asked for its id", begun(0, 60).sees("b/will-1").pass(5*second).ask("x=b", 1, 60).bears("c", "x=b", 2, 0, 60, true).
			lost("b", 1, transcript.TakenOver).left("x=b", 2, 60).last(), broken, Options{}},
		{"taken over, and cancelled", begun(10, 60).bears("c", "x=b", 1, 0, 60, true).lost("b", 1, transcript.TakenOver).left("x=b", 1, 60).last(), nil, Options{}},
		{"taken over, and not cancelled", begun(10, 60).bears("c", "x=b", 1, 0, 60, true).lost("b", 1, transcript.TakenOver).left("x=b", 1, 60).pass(10 * second).sees("b/will-1").last(), broken, Options{}},
		{"taken over by a clean start", begun(10, 60).bears("c", "x=b", 1, 0, 0, false).lost("b", 1, transcript.TakenOver).left("x=b", 1, 0).last(), broken, Options{}},

		{"reset, and its client looks later", begun(0, 60).noted(transcript.Reset, "a").sees("b/will-1").pass(5*second).lost("b", 1, 0).last(), nil, Options{}},
		{"another node's connections are reset", begun(0, 60).noted(transcript.Reset, "c").sees("b/will-1").pass(5*second).lost("b", 1, 0).last(), broken, Options{}},
		{"node killed", begun(0, 60).noted(transcript.Killed, "a").lost("b", 1, 0).pass(20 * second).sees("b/will-1").last(), nil, Options{}},
		{"node killed, and not fired", begun(0, 60).noted(transcript.Killed, "a").pass(second).lost("b", 1, 0).noted(transcript.Restarted, "a").last(), broken, Options{}},
		{"node killed, and back in time", begun(20, 60).noted(transcript.Killed, "a").lost("b", 1, 0).bears("c", "b", 2, 20, 60, true).left("b", 2, 60).last(), nil, Options{}},
		{"node killed, back in time, and fired", begun(20, 60).noted(transcript.Killed, "a").lost("b", 1, 0).bears("c", "b", 2, 20, 60, true).left("b", 2, 60).
			pass(second).sees("b/will-1").last(), broken, Options{}},
		{"node cut off, fired before its client knew", begun(0, 60).fault("a").pass(10*second).sees("b/will-1").pass(10*second).lost("b", 1, shuttingDown).last(), nil, Options{}},
		{"node cut off, and too soon", begun(10, 60).fault("a").pass(5*second).sees("b/will-1").pass(10*second).lost("b", 1, shuttingDown).last(), broken, Options{}},
		{"node cut off, sends its client away and is killed", begun(0, 60).fault("a").pass(10*second).lost("b", 1, shuttingDown).noted(transcript.Killed, "a").
			bears("c", "b", 2, 0, 60, true).left("b", 2, 60).last(), nil, Options{}},
		{"node cut off, sends its client away without a word and is killed", begun(0, 60).fault("c").lost("b", 1, 0).pass(time.Millisecond).noted(transcript.Killed, "a").
			bears("c", "b", 2, 0, 60, true).left("b", 2, 60).last(), nil, Options{}},
		{"cut unheard, and back when the node was told to stop", begun(0, 60).fault("a").add("b", 1, cut).pass(time.Millisecond).noted(transcript.Stopping, "a").
			bears("c", "b", 2, 0, 60, true).left("b", 2, 60).last(), nil, Options{}},
		{"cut while the node stops, and back", begun(0, 60).fault("c").noted(transcript.Stopping, "a").pass(time.Millisecond).add("b", 1, cut).
			bears("c", "b", 2, 0, 60, true).left("b", 2, 60).last(), nil, Options{}},
		{"cut while another node stops, and back", begun(0, 60).noted(transcript.Stopping, "d").pass(time.Millisecond).add("b", 1, cut).
			bears("c", "b", 2, 0, 60, true).left("b", 2, 60).last(), broken, Options{}},
		{"node cut off, and not fired", begun(0, 60).fault("a").pass(10*second).lost("b", 1, shuttingDown).last(), nil, Options{}},

		{"asked for while a drain ends it, and back in time", askedFor(begun(0, 60).left("b", 1, 60).noted(transcript.Draining, "a")), nil, Options{}},
		{"asked for after a drain and a restart", askedFor(begun(0, 60).left("b", 1, 60).noted(transcript.Draining, "a").noted(transcript.Restarted, "a")), broken, Options{}},
		{"drained, and back in time", begun(0, 60).noted(transcript.Draining, "a").lost("b", 1, shuttingDown).pass(second).bears("c", "b", 2, 0, 60, true).left("b", 2, 60).last(), nil, Options{}},
		{"drained, back in time, and fired", begun(0, 60).noted(transcript.Draining, "a").lost("b", 1, shuttingDown).pass(second).bears("c", "b", 2, 0, 60, true).left("b", 2, 60).
			sees("b/will-1").last(), broken, Options{}},
		{"drained long after a fault, back in time, and fired", begun(0, 60).fault("a").mended("a").pass(100*second).noted(transcript.Draining, "a").lost("b", 1, shuttingDown).
			bears("c", "b", 2, 0, 60, true).left("b", 2, 60).sees("b/will-1").last(), broken, Options{}},
		{"drained with a clean session, back in time, and fired", begun(0, 0).noted(transcript.Draining, "a").lost("b", 1, useAnother).pass(second).bears("c", "b", 2, 0, 0, false).left("b", 2, 0).
			sees("b/will-1").last(), broken, Options{}},
		{"drained, and back too late", begun(0, 60).noted(transcript.Draining, "a").lost("b", 1, shuttingDown).pass(70*second).bears("c", "b", 2, 0, 60, false).left("b", 2, 60).
			sees("b/will-1").last(), nil, Options{}},

		{"refused, and fired", (&script{}).up("witness", 1, transcript.Never, false).sub("witness", 1, "w", 1).add("b", 1, transcript.Event{Kind: transcript.ConnectSent, Message: "b/will-1", Topic: "w", QoS: 1}).
			add("b", 1, transcript.Event{Kind: transcript.Refused, Reason: 0x88}).sees("b/will-1").last(), broken, Options{}},
		{"no answer, and fired", (&script{}).up("witness", 1, transcript.Never, false).sub("witness", 1, "w", 1).add("b", 1, transcript.Event{Kind: transcript.ConnectSent, Message: "b/will-1", Topic: "w", QoS: 1}).
			sees("b/will-1").last(), nil, Options{}},
		{"another payload", begun(0, 60).add("b", 1, cut).add("witness", 1, transcript.Event{Kind: transcript.Received, Message: "b/will-1", Topic: "w", QoS: 1, Sum: 9}).last(), []string{RuleForged, RuleWill}, Options{}},
	})
}
