package routes

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/seed"
)

// These are the figures of ADR 26.
const (
	askAfter          = 100 * time.Millisecond
	syncTimeout       = 300 * time.Millisecond
	unresponsiveAfter = time.Second
	maxRecordBytes    = 8 << 10
)

// quickly bounds a SUBACK that takes the pause after an urgent record, and a few trips of 2 ms at most.
const quickly = 50 * time.Millisecond

func TestGossipAloneSpreadsRoutes(t *testing.T) {
	for _, n := range []int{3, 7} {
		t.Run(fmt.Sprint(n, " nodes"), func(t *testing.T) {
			onSite(t, n, func(s *site) { s.noStreams.Store(true) }, func(t *testing.T, s *site) {
				for _, m := range s.nodes {
					m.subscribe("everywhere/#", m.id+"/+/state")
					if wrong := s.wrongCopies(); len(wrong) > 0 {
						t.Errorf("after a SUBACK on %s, these copies are wrong: %v", m.id, wrong)
					}
				}
				s.nodes[0].RemoveFilter("everywhere/#")
				s.nodes[1].subscribe(numbered("more-than-a-record", 900)...)
				s.wantConverged(3 * time.Second)

				s.nodes[2].kill(false)
				s.start(2).subscribe("after/restart")
				s.wantConverged(3 * time.Second)
				for _, m := range s.nodes {
					if stream, gossip := m.filtersBy("stream"), m.filtersBy("gossip"); stream != 0 || gossip == 0 {
						t.Errorf("%s counts %v filters by stream and %v by gossip", m.id, stream, gossip)
					}
				}
			})
		})
	}
}

// Gossip carries the changes on healthy links too, although nothing waits for it there.
func TestGossipRunsBesideHealthyStreams(t *testing.T) {
	onSite(t, 3, nil, func(t *testing.T, s *site) {
		a, b := s.nodes[0], s.nodes[1]
		idle := b.recordBytes.Load()
		s.wantSubscribed(b, "x", 4*time.Millisecond)
		if n := a.filtersBy("stream"); n != 1 {
			t.Errorf("%v filters arrived first by stream, want 1", n)
		}
		s.stream(b, a).Outgoing().Hold()
		b.AddFilter("y")
		time.Sleep(900 * time.Millisecond) // a few rounds of gossip
		if n := a.filtersBy("gossip"); n != 1 || a.MatchPeers("y") == 0 || a.detours("y") {
			t.Errorf("%v filters arrived first by gossip, want 1; detour: %v", n, a.detours("y"))
		}
		s.stream(b, a).Outgoing().Release()
		time.Sleep(3 * time.Second) // until all have confirmed
		if n := a.filtersBy("stream"); n != 1 {
			t.Errorf("the stream's late copy is counted: %v", n)
		}
		if size := b.recordBytes.Load(); size != idle {
			t.Errorf("the record has %d bytes instead of %d, so it keeps confirmed changes", size, idle)
		}
	})
}

func TestSubackHoldsAcrossABrokenLink(t *testing.T) {
	for _, tt := range []struct{ after, limit time.Duration }{
		{0, askAfter + quickly}, {time.Second, askAfter + quickly}, {3 * time.Second, quickly}, {time.Minute, quickly},
	} {
		for _, way := range []string{"both ways", "to the subscriber", "from the subscriber"} {
			t.Run(fmt.Sprint(way, " after ", tt.after), func(t *testing.T) {
				onSite(t, 3, nil, func(t *testing.T, s *site) {
					a, b := s.nodes[0], s.nodes[1]
					s.network.Link(a.id, b.id).SetCut(way != "from the subscriber")
					s.network.Link(b.id, a.id).SetCut(way != "to the subscriber")
					time.Sleep(tt.after) // the age of the break
					s.wantSubscribed(b, "new", tt.limit)
					if a.detours("unrelated") || s.nodes[2].detours("new") {
						t.Error("a message without a subscriber behind the break takes the detour")
					}
				})
			})
		}
	}
}

// The peers have the filter of a second subscriber already, but it too must miss nothing after its SUBACK.
func TestSubackForAKnownFilterHoldsAcrossABrokenLink(t *testing.T) {
	onSite(t, 3, nil, func(t *testing.T, s *site) {
		b := s.nodes[1]
		b.subscribe("commands")
		s.cut(s.nodes[0], b, true)
		s.wantSubscribed(b, "commands", askAfter+quickly)
	})
}

func TestSubackHoldsAlongAChainOfNodes(t *testing.T) {
	onSite(t, 7, nil, func(t *testing.T, s *site) {
		for i, a := range s.nodes {
			for _, b := range s.nodes[min(i+2, len(s.nodes)):] {
				s.cut(a, b, true)
			}
		}
		time.Sleep(20 * time.Second) // until the streams have ended
		s.wantSubscribed(s.nodes[0], "new", quickly)
		if s.nodes[6].detours("unrelated") {
			t.Error("the last node does not know the filters of the first")
		}
	})
}

// A node that restarts during a break gets the other's filters, and replaces its own there.
func TestRestartDuringABreak(t *testing.T) {
	onSite(t, 3, nil, func(t *testing.T, s *site) {
		a, b := s.nodes[0], s.nodes[1]
		for _, filter := range numbered("gone", 1500) { // The log no longer has its first changes.
			a.AddFilter(filter)
			a.RemoveFilter(filter)
		}
		a.subscribe("of/a")
		b.subscribe("old")
		s.cut(a, b, true)
		b.kill(true)
		b = s.start(1)
		if missed := s.missedBy(a, "of/a"); len(missed) > 0 {
			t.Errorf("the first message from %v is missed", missed)
		}
		s.wantSubscribed(b, "new", askAfter+quickly)
		s.wantConverged(time.Second)
		time.Sleep(2 * time.Second) // until the new digest has arrived
		if a.detours("old") || b.detours("unrelated") {
			t.Error("a message without a subscriber takes the detour")
		}
	})
}

func TestOversizedRecordFallsBackToTheDetour(t *testing.T) {
	onSite(t, 3, nil, func(t *testing.T, s *site) {
		a, b := s.nodes[0], s.nodes[1]
		s.cut(a, b, true)
		time.Sleep(10 * time.Second) // until the streams have ended
		s.wantSubscribed(b, strings.Repeat("x", maxRecordBytes), quickly)
		time.Sleep(time.Minute) // The fallback lasts as long as the break.
		s.wantSubscribed(b, "behind/it", quickly)
		if truncated := b.counter("truncated_records_total", ""); !a.detours("unrelated") || truncated == 0 {
			t.Errorf("all messages take the detour: %v; %v records are counted", a.detours("unrelated"), truncated)
		}
		s.cut(a, b, false)
		s.wantConverged(10 * time.Second)
		time.Sleep(5 * time.Second) // until both streams are back
		if peers, _ := a.Detour(); peers != 0 {
			t.Error("the detour outlasts the break")
		}
	})
}

func TestSilentPeerDelaysSubackOnlyBriefly(t *testing.T) {
	for name, silence := range map[string]func(s *site){
		"dead": func(s *site) { s.nodes[0].kill(false) },
		"older": func(s *site) {
			s.nodes[0].isOlder.Store(true)
			s.cut(s.nodes[0], s.nodes[1], true)
			time.Sleep(6 * time.Second) // until the stream has ended
		},
		"behind an older relay": func(s *site) {
			s.nodes[2].isOlder.Store(true)
			s.cut(s.nodes[0], s.nodes[1], true)
			time.Sleep(6 * time.Second) // until the stream has ended
		},
	} {
		t.Run(name, func(t *testing.T) {
			onSite(t, 3, nil, func(t *testing.T, s *site) {
				silence(s)
				var total time.Duration
				for _, filter := range numbered("new", 20) {
					total += s.nodes[1].subscribe(filter)
				}
				if limit := unresponsiveAfter + syncTimeout; total > limit {
					t.Errorf("20 SUBACKs in a row take %v, want at most %v", total, limit)
				}
				if name != "dead" {
					time.Sleep(3 * time.Second) // until the digest has arrived
					if !s.nodes[0].detours("new/device-19/command") {
						t.Error("the digest does not start the detour")
					}
				}
			})
		})
	}
}

// A stream that is only slow looks like a broken link to a subscriber that waits, but messages still arrive on it.
func TestBusyLinkTakesNoDetour(t *testing.T) {
	onSite(t, 3, nil, func(t *testing.T, s *site) {
		a, b := s.nodes[0], s.nodes[1]
		b.subscribe("readings")
		s.stream(b, a).Outgoing().Hold()
		subacked := make(chan time.Duration, 1)
		go func() { subacked <- b.subscribe("new") }()
		for range 20 {
			a.publish("readings")
			time.Sleep(10 * time.Millisecond) // the publisher's rate
		}
		if took := <-subacked; took > askAfter+quickly || a.MatchPeers("new") == 0 || a.detours("readings") {
			t.Errorf("SUBACK takes %v; the filter is known: %v; detour: %v", took, a.MatchPeers("new") != 0, a.detours("readings"))
		}
	})
}

// A subscription during a short pause of a link, or on a link with a long round trip, has the link probed. It passes.
func TestProbedLinkTakesNoDetour(t *testing.T) {
	for name, disturb := range map[string]func(s *site, a, b *member){
		"pause": func(s *site, a, b *member) {
			s.cut(a, b, true)
			time.AfterFunc(600*time.Millisecond, s.network.Heal)
		},
		"long round trip": func(s *site, _, _ *member) {
			for _, link := range s.network.Links() {
				link.SetLatency(80*time.Millisecond, 0)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			onSite(t, 3, nil, func(t *testing.T, s *site) {
				a, b := s.nodes[0], s.nodes[1]
				b.subscribe("readings")
				disturb(s, a, b)
				b.subscribe("new")
				start := time.Now()
				for range 20 {
					if a.detours("readings") {
						t.Fatal("a message takes the detour")
					}
					time.Sleep(10 * time.Millisecond) // the publisher's rate
				}
				if took := time.Since(start); took > 800*time.Millisecond {
					t.Errorf("the publisher takes %v", took)
				}
			})
		})
	}
}

func TestAwaitAppliedAcrossABrokenLink(t *testing.T) {
	onSite(t, 3, nil, func(t *testing.T, s *site) {
		a, b := s.nodes[0], s.nodes[1]
		s.cut(a, b, true)
		time.Sleep(10 * time.Second) // until the streams have ended
		s.nodes[2].applied.Store(7)
		const lag = 120 * time.Millisecond
		time.AfterFunc(lag, func() { a.applied.Store(7) })
		start := time.Now()
		b.AwaitApplied(7)
		if took := time.Since(start); took < lag || took > lag+2*quickly {
			t.Errorf("waited %v for a peer that applies after %v", took, lag)
		}
		s.wantConverged(0)
	})
}

// TestRoutesSurviveFaults loses, repeats and delays gossip packets, delays and resets streams, cuts links and restarts nodes.
// The first node stands for the leader, so its links stay whole.
func TestRoutesSurviveFaults(t *testing.T) {
	for run := range seed.Cases(uint64(10)) {
		t.Run(fmt.Sprint(run), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed.Get(t), run))
			onSite(t, 3+int(run%3), func(s *site) { s.rand = random }, func(t *testing.T, s *site) {
				const steps = 40
				s.faulty.Store(true)
				timeouts := 0
				for step := range steps {
					i, filter := s.intN(len(s.nodes)), fmt.Sprint("probe/", step)
					if s.intN(3) == 0 {
						s.nodes[i].subscribe(filter) // Another client has it already.
					}
					s.injectFault(step)
					time.Sleep(time.Duration(10+s.intN(2)*s.intN(3000)) * time.Millisecond) // the age of the fault
					m := s.nodes[i]
					if m.subscribe(filter) >= syncTimeout {
						timeouts++
					} else if missed := s.missedBy(m, filter); len(missed) > 0 {
						t.Fatalf("step %d: after SUBACK, %s misses the message from %v", step, m.id, missed)
					}
				}
				if timeouts > steps/5 {
					t.Errorf("%d of %d SUBACKs were not confirmed in time", timeouts, steps)
				}
				s.network.Heal()
				s.wantConverged(20 * time.Second)
			})
		})
	}
}

func (s *site) injectFault(step int) {
	n := len(s.nodes)
	i := 1 + s.intN(n-1)
	a, b := s.nodes[i], s.nodes[1+(i+s.intN(n-2))%(n-1)]
	switch fault := s.intN(9); fault {
	case 0, 1:
		s.t.Logf("step %d: the link between %s and %s is cut", step, a.id, b.id)
		s.cut(a, b, true)
	case 2:
		s.t.Logf("step %d: the link from %s to %s is cut", step, a.id, b.id)
		s.network.Link(a.id, b.id).SetCut(true)
	case 3:
		s.t.Logf("step %d: the link between %s and %s is repaired", step, a.id, b.id)
		s.cut(a, b, false)
	case 4:
		s.t.Logf("step %d: the stream from %s to %s is delayed", step, a.id, b.id)
		held := s.stream(a, b).Outgoing()
		held.Hold()
		time.AfterFunc(time.Duration(s.intN(2000))*time.Millisecond, held.Release)
	case 5:
		s.t.Logf("step %d: the stream from %s to %s is reset with changes in flight", step, a.id, b.id)
		a.AddFilter(fmt.Sprint("in/flight/", step))
		time.Sleep(time.Millisecond / 2) // half of the link's latency
		s.stream(a, b).Reset()
	case 6:
		s.t.Logf("step %d: %s restarts", step, a.id)
		a.kill(s.intN(2) == 0)
		s.start(i)
	case 7:
		s.t.Logf("step %d: %s adds many filters", step, a.id)
		for _, filter := range numbered(fmt.Sprint(step), s.intN(700)) {
			a.AddFilter(filter)
		}
	case 8:
		s.t.Logf("step %d: %s removes half of its filters", step, a.id)
		all := a.filtersOf(a.id)
		for _, filter := range all[:len(all)/2] {
			a.RemoveFilter(filter)
		}
	}
}
