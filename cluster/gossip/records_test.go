package gossip

import (
	"encoding/binary"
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
		a.Announce([]byte("lost"), false)
		a.records.queue.Reset()
		within(t, 3*pushPullInterval, "the record arrives", func() bool { return len(p.recordsOf("b"))+len(p.recordsOf("c")) == 2 })

		p.mu.Lock()
		delete(p.members, "a")
		p.mu.Unlock()
		if state := slices.Concat(delegate{b}.LocalState(false), delegate{c}.LocalState(false)); len(state) > 0 {
			t.Errorf("the record of a removed member is kept: %q", state)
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
