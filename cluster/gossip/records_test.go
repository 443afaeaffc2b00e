package gossip

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func (p *park) recordsOf(id string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.records[id])
}

func (p *park) wantRecords(id string, want ...string) {
	p.t.Helper()
	if got := p.recordsOf(id); !slices.Equal(got, want) {
		p.t.Errorf("%s has received %.40q, want %.40q", id, got, want)
	}
}

func TestRecordsArriveOnce(t *testing.T) {
	bubble(t, func(t *testing.T, p *park) {
		a, _, _ := met(t, p)
		large := strings.Repeat("x", 8<<10)
		a.Announce([]byte(large), false)
		time.Sleep(2 * gossipInterval) // until a round of gossip has carried it
		a.Announce([]byte("urgent"), true)
		synctest.Wait()
		p.wantRecords("c", "a "+large, "a urgent")
		time.Sleep(3 * pushPullInterval) // Push/pull repeats the record, which must not be delivered again.
		p.wantRecords("b", "a "+large, "a urgent")
		p.wantRecords("a")
	})
}

func TestRecordsAreOrderedByIncarnationAndCounter(t *testing.T) {
	bubble(t, func(t *testing.T, p *park) {
		a, _, _ := met(t, p)
		for _, r := range []record{
			newRecord("b", 5, 9, false, []byte("first")), newRecord("b", 5, 8, false, []byte("overtaken")),
			newRecord("b", 6, 1, false, []byte("restarted")), newRecord("b", 5, 10, false, []byte("of the old run")),
			newRecord("b", 6, 1, false, []byte("repeated")), newRecord("b", 6, 2, false, []byte("last")),
			newRecord("a", 9, 9, false, []byte("its own")), newRecord("stranger", 9, 9, false, []byte("no member")),
		} {
			delegate{a}.NotifyMsg(r)
		}
		p.wantRecords("a", "b first", "b restarted", "b last")
		time.Sleep(time.Second) // until a has passed on what it accepted
		p.wantRecords("c", "b last")
	})
}

func TestNodeWithoutIncarnationAnnouncesNothing(t *testing.T) {
	bubble(t, func(t *testing.T, p *park) {
		a, _, _ := met(t, p)
		var incarnation uint64
		a.deps.Incarnation = func() uint64 { return incarnation }
		for _, incarnation = range []uint64{0, 7, 0} { // It keeps the last one while it has lost its lease.
			a.Announce([]byte{'0' + byte(incarnation)}, true)
			synctest.Wait()
		}
		p.wantRecords("b", "a 7", "a 0")
	})
}

func TestPushPullRepairsALostRecord(t *testing.T) {
	bubble(t, func(t *testing.T, p *park) {
		a, b, c := met(t, p)
		synctest.Wait()
		a.Announce([]byte("lost"), false)
		broadcastsOf(t, a, maxBroadcastBytes) // These packets are lost.
		within(t, 3*pushPullInterval, "the record arrives", func() bool { return len(p.recordsOf("b"))+len(p.recordsOf("c")) == 2 })

		delegate{b}.NotifyMsg(newRecord("a", 9, 9, false, []byte("not yet passed on")))
		p.mu.Lock()
		delete(p.members, "a")
		p.mu.Unlock()
		if state := slices.Concat(delegate{b}.LocalState(false), delegate{c}.LocalState(false)); len(state) > 0 {
			t.Errorf("the record of a removed member is kept: %q", state)
		}
		if sent := broadcastsOf(t, b, maxBroadcastBytes); len(sent) > 0 {
			t.Errorf("the record of a removed member is still sent: %v", sent)
		}
	})
}

// broadcastsOf takes packets of the given size from g until it has nothing to send, and counts each node's records in them.
func broadcastsOf(t *testing.T, g *Gossip, limit int) map[string]int {
	t.Helper()
	const overhead = 3
	counts := map[string]int{}
	for range 100 {
		size := 0
		for _, b := range (delegate{g}).GetBroadcasts(overhead, limit) {
			size += overhead + len(b)
			counts[record(b).node()]++
		}
		if size > limit {
			t.Errorf("a packet has %d bytes, want at most %d", size, limit)
		}
	}
	return counts
}

// Records that hold only confirmations have the same length, and memberlist's own queue would overwrite one with another.
func TestEveryRecordIsBroadcast(t *testing.T) {
	for _, tt := range []struct {
		name         string
		bytes, limit int
	}{{"in one packet", 50, maxBroadcastBytes}, {"in turns", 8 << 10, maxBroadcastBytes}, {"without room for the overhead", 50, 143}} {
		t.Run(tt.name, func(t *testing.T) {
			bubble(t, func(t *testing.T, p *park) {
				a, _, _ := met(t, p)
				synctest.Wait() // No round of gossip runs from here on.
				for _, node := range []string{"b", "c"} {
					for counter := range uint64(2) {
						delegate{a}.NotifyMsg(newRecord(node, 5, counter, false, make([]byte, tt.bytes)))
					}
				}
				if got, want := broadcastsOf(t, a, tt.limit), (map[string]int{"b": 4, "c": 4}); !maps.Equal(got, want) {
					t.Errorf("the records are sent %v times, want %v", got, want)
				}
			})
		})
	}
}

func TestNewRecordIsBroadcastBeforeARepeat(t *testing.T) {
	bubble(t, func(t *testing.T, p *park) {
		a, _, _ := met(t, p)
		synctest.Wait() // No round of gossip runs from here on.
		for counter := range uint64(20) {
			r := newRecord([]string{"b", "c"}[counter%2], 5, counter, false, make([]byte, 8<<10))
			delegate{a}.NotifyMsg(r)
			if got := (delegate{a}).GetBroadcasts(0, maxBroadcastBytes); len(got) != 1 || !slices.Equal(got[0], r) {
				t.Fatalf("the packet after record %d does not consist of that record", counter)
			}
		}
	})
}

func TestMalformedRecordsAreCounted(t *testing.T) {
	bubble(t, func(t *testing.T, p *park) {
		a, _, _ := met(t, p)
		good := newRecord("b", 5, 1, true, []byte("good"))
		bad := []record{
			nil, good[:recordHeaderSize], slices.Concat([]byte{2}, good[1:]),
			newRecord("b", 9, 9, true, make([]byte, maxBroadcastBytes)), newRecord("b", 9, 9, true, []byte("malformed")),
		}
		for _, r := range bad {
			delegate{a}.NotifyMsg(r)
		}
		delegate{a}.MergeRemoteState(slices.Concat([]byte{0, byte(len(good))}, good, []byte{0, 9, 1}), false)
		time.Sleep(time.Second) // until a has passed on what it accepted
		if n := value(t, a.metrics.malformedRecords); n != float64(len(bad)+1) {
			t.Errorf("%v malformed records are counted, want %d", n, len(bad)+1)
		}
		p.wantRecords("c", "b good")
	})
}

// FuzzRecords reads what a member may send in push/pull.
func FuzzRecords(f *testing.F) {
	seed := newRecord("b", 1, 2, false, []byte("body"))
	f.Add(append(binary.BigEndian.AppendUint16(nil, uint16(len(seed))), seed...))
	f.Fuzz(func(t *testing.T, state []byte) {
		bubble(t, func(t *testing.T, p *park) {
			a := delegate{p.open("a")}
			a.MergeRemoteState(state, false)
			received := p.recordsOf("a")
			a.MergeRemoteState(a.LocalState(false), false)
			p.wantRecords("a", received...)
			if len(a.LocalState(false)) > len(state) {
				t.Error("more is kept than was received")
			}
		})
	})
}
