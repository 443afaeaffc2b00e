package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
	"pgregory.net/rapid"
)

// withStep makes s work in steps of the given size, also after it restores a snapshot.
func withStep(s *Store, size int) *Store {
	s.cfg.StepSize, s.state.stepSize = size, size
	return s
}

// newFleet connects the clients d0, d1 and so on to a node, with sessions of 100 s and wills on topics of their names.
// A step has two disconnects or timers.
func newLostFleet(t *testing.T, node string, clients int, willDelay uint32) *tape {
	r := newTape(t)
	withStep(r.store, 2)
	for i := range clients {
		client := fmt.Sprint("d", i)
		r.connect(node, &logpb.Claim{Client: client, Expiry: 100, Will: will(client, willDelay)})
	}
	r.events = nil
	return r
}

// takeTopics returns the topics of the messages that were published since the events were last cleared.
func (r *tape) takeTopics() (published []string) {
	for _, e := range r.events {
		if e.Kind == EventMessage {
			published = append(published, e.Message.Topic)
		}
	}
	r.events = nil
	return published
}

// tickWhileDue adds Ticks as a leader does, and returns how many.
func (r *tape) tickWhileDue() (ticks int) {
	for due, ok := r.store.Due(); ok && due <= r.stamp; due, ok = r.store.Due() {
		if ticks++; ticks > 1000 {
			r.t.Fatal("something stays due")
		}
		r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
	}
	return ticks
}

func (r *tape) disconnectReason(client string) DisconnectReason {
	d, found, err := r.store.Device(client)
	if err != nil || !found {
		r.t.Fatalf("no device record for %s: %v", client, err)
	}
	return DisconnectReason(d.Reason)
}

func TestNodeDownTakesSteps(t *testing.T) {
	r := newLostFleet(t, "a", 7, 0)
	r.down("a")
	if n := r.count(EventEnded); n != 7 {
		t.Fatalf("the node was told to close %d of its 7 connections", n)
	}
	equal(t, "wills of the first entry", r.takeTopics(), []string{"d0", "d1"})
	if h := r.store.Holder("d6"); h != (Holder{}) {
		t.Fatalf("a claim would call %+v", h)
	}
	if ticks := r.tickWhileDue(); ticks != 3 || r.count(EventEnded) != 0 {
		t.Fatalf("%d ticks closed %d more connections", ticks, r.count(EventEnded))
	}
	equal(t, "wills of the ticks", r.takeTopics(), []string{"d2", "d3", "d4", "d5", "d6"})
	if c, why := r.store.Counts(), r.disconnectReason("d6"); c.Connected != 0 || c.Here != 0 || why != ReasonNodeDied {
		t.Fatalf("the store has %+v, and the reason %v", c, why)
	}
}

func TestEveryEntryTakesASmallStep(t *testing.T) {
	r := newLostFleet(t, "b", smallStepDivisor+3, 0)
	withStep(r.store, smallStepDivisor)
	r.down("b")
	r.apply(r.pack("a"))
	if n := r.store.Counts().Connected; n != 2 {
		t.Fatalf("%d are still connected, want 2", n)
	}
}

func TestClaimEndsALostConnectionFirst(t *testing.T) {
	r := newLostFleet(t, "b", 5, 0)
	r.down("b")
	res, epoch := r.connect("a", &logpb.Claim{Client: "d4", Expiry: 100, Former: new(uint64), Will: will("again", 0)})
	if res.Err != nil || !res.Claim.Present || r.disconnectReason("d4") != ReasonNodeDied {
		t.Fatalf("got %+v after the reason %v", res, r.disconnectReason("d4"))
	}
	if first := r.events[0]; first.Kind != EventMessage || first.Pos >= res.Pos {
		t.Fatalf("the claim at %v follows %+v", res.Pos, first)
	}
	r.tickWhileDue()
	equal(t, "wills", r.takeTopics(), []string{"d4", "d2", "d3"})
	if h := r.store.Holder("d4"); h.Node != "a" || h.Epoch != session.Pos(epoch) {
		t.Fatalf("the new connection became %+v", h)
	}
}

func TestCommandsForALostConnection(t *testing.T) {
	r := newLostFleet(t, "a", 7, 0)
	epoch := r.store.Session("d4").Epoch
	r.up("a")
	release := &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "d4", Epoch: epoch}}}
	for _, res := range []Result{
		r.publish("a", "d4", epoch, "x", "late", 1), r.subscribe("a", "d4", epoch, 1, "x"), r.admin("a", release),
	} {
		if !errors.Is(res.Err, ErrStale) {
			t.Fatalf("the next incarnation's command got %+v", res)
		}
	}
	equal(t, "will after a late DISCONNECT", r.takeTopics(), []string{"d4"})
	if res := r.admin("a", forgetOf("d5")); res.Err != nil {
		t.Fatal(res.Err)
	}
	r.admin("a", &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "d6"}}})
	if why := r.disconnectReason("d6"); why != ReasonNodeDied {
		t.Fatalf("the reason is %v", why)
	}
}

func TestLostShareMembersGoFirstAndGetNothing(t *testing.T) {
	r := newLostFleet(t, "b", 6, 0)
	for _, client := range []string{"d3", "d4", "d5"} {
		r.subscribe("b", client, r.store.Session(client).Epoch, 1, "$share/g/job")
	}
	_, epoch := r.connect("a", &logpb.Claim{Client: "worker", Expiry: 100})
	r.subscribe("a", "worker", epoch, 1, "$share/g/job")
	r.down("b")
	equal(t, "wills of the first entry", r.takeTopics(), []string{"d3", "d4"})
	for i := range 3 {
		r.publish("a", "worker", epoch, "job", fmt.Sprint(i), 1)
	}
	equal(t, "queue of the lost member", r.queue("d5", 0), nil)
	equal(t, "queue of the worker", r.queue("worker", 0), []string{"0", "1", "2"})
}

func TestOlderMemberEndsTheSteps(t *testing.T) {
	r := newLostFleet(t, "b", 5, 0)
	r.down("b")
	r.admin("a", &logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: &logpb.MemberPut{Node: "c", Store: "c", Level: levelV040 - 1}}})
	equal(t, "wills when it joins", r.takeTopics(), []string{"d2", "d3", "d4"})
	for i := range 5 {
		r.connect("a", &logpb.Claim{Client: fmt.Sprint("d", i), Expiry: 100})
	}
	if r.down("a"); r.store.Counts().Connected != 0 {
		t.Fatal("with an older member, one entry must disconnect all")
	}
}

func TestClaimAfterItsNodeWasRemoved(t *testing.T) {
	r := newLostFleet(t, "b", 3, 0)
	r.apply(r.pack("b",
		&logpb.Item{Kind: &logpb.Item_MemberRemove{MemberRemove: &logpb.MemberRemove{Node: "b"}}},
		&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: "late", Will: will("late", 0)}}}))
	r.tickWhileDue()
	equal(t, "wills", r.takeTopics(), []string{"d0", "d1", "d2", "late"})
}

func TestFoundEndsLostConnections(t *testing.T) {
	r := newLostFleet(t, "b", 5, 0)
	r.down("b")
	require.NoError(t, r.store.Found(Founding{}))
	if n, why := r.store.Counts().Connected, r.disconnectReason("d4"); n != 0 || why != ReasonRestored {
		t.Fatalf("%d are connected, and the reason is %v", n, why)
	}
}

func TestTimersTakeSteps(t *testing.T) {
	r := newLostFleet(t, "b", 7, 10)
	r.down("b")
	r.tickWhileDue()
	r.stamp += 10_000
	if res, _ := r.connect("a", &logpb.Claim{Client: "d6", Expiry: 100}); !res.Claim.Present {
		t.Fatal("the session ended early")
	}
	equal(t, "overdue will", r.takeTopics(), []string{"d6"})
	if ticks := r.tickWhileDue(); ticks < 3 {
		t.Fatalf("6 wills took %d ticks", ticks)
	}
	equal(t, "wills", r.takeTopics(), []string{"d0", "d1", "d2", "d3", "d4", "d5"})
	r.stamp += 90_000
	if res, _ := r.connect("a", &logpb.Claim{Client: "d5", Expiry: 100}); res.Claim.Present {
		t.Fatal("an expired session was resumed")
	}
	if ticks := r.tickWhileDue(); ticks < 3 || r.store.Counts().Sessions != 2 {
		t.Fatalf("%d ticks left %+v", ticks, r.store.Counts())
	}
}

// A store that gets the log in other batches, and is restarted or restored from a snapshot between them, takes the
// same steps. Having just loaded its state, it also has other device records in memory.
func TestStepsSurviveRestarts(t *testing.T) {
	seed.Check(t, func(rt *rapid.T) {
		r := newTape(t)
		withStep(r.store, 1)
		w := &world{T: rt, tape: r, epochs: map[string]uint64{}}
		for range rapid.IntRange(1, 4).Draw(rt, "outages") {
			node := w.node()
			r.up(node)
			for _, client := range []string{"c1", "c2", "c3", "c4"} {
				claim := &logpb.Claim{Client: client, Expiry: w.small("expiry", 2) * 5, Will: will(w.topic(), w.small("delay", 2))}
				_, w.epochs[client] = r.connect(node, claim)
				r.subscribe(node, client, w.epochs[client], w.small("qos", 2), w.filter())
			}
			for i := range 12 {
				if w.step(); i == 3 {
					r.up(node)
				}
			}
		}
		fs := vfs.NewMem()
		other := withStep(r.open(fs), 1)
		for rest := r.logs; len(rest) > 0; {
			n := min(len(rest), rapid.IntRange(1, 12).Draw(rt, "batch"))
			other.ApplyBatch(rest[:n])
			rest = rest[n:]
			var err error
			switch w.small("interruption", 3) {
			case 0:
				err = other.Close()
				other = withStep(r.open(fs), 1)
			case 1:
				err = restoreOwnSnapshot(other)
			}
			if err != nil {
				rt.Fatal(err)
			}
		}
		if !slices.Equal(dump(t, r.store), dump(t, other)) {
			rt.Fatal("the stores differ")
		}
		counted(t, other)
		if err := errors.Join(r.store.Close(), other.Close()); err != nil {
			rt.Fatal(err)
		}
	})
}

// snapshotBytes takes a snapshot and returns what it writes.
func snapshotBytes(s *Store) ([]byte, error) {
	snap, err := s.Snapshot()
	if err != nil {
		return nil, err
	}
	defer snap.Release()
	sink := &memSink{}
	err = snap.Persist(sink)
	return sink.Bytes(), err
}

func restoreOwnSnapshot(s *Store) error {
	data, err := snapshotBytes(s)
	if err != nil {
		return err
	}
	return s.Restore(io.NopCloser(bytes.NewReader(data)))
}

// The same connects and node failures have the same outcome in steps as in the single entry of an older level. Every
// connection has a will without delay, which must fire exactly once.
func TestStepsEndLikeOneEntry(t *testing.T) {
	seed.Check(t, func(rt *rapid.T) {
		script := rapid.SliceOfN(rapid.IntRange(0, 39), 1, 60).Draw(rt, "script")
		outcome := func(level uint32) (lines []string) {
			r := newTape(t)
			defer r.store.Close()
			withStep(r.store, 1)
			r.level = level
			r.up("b")
			wills, clients := []string{}, map[string]bool{}
			var published []string
			for i, x := range script {
				node, client, topic := []string{"a", "b"}[x%2], fmt.Sprint("d", x/2%8), fmt.Sprint("will/", i)
				if x >= 32 {
					r.up(node)
				} else {
					r.connect(node, &logpb.Claim{Client: client, Expiry: uint32(i % 3 * 100), Will: will(topic, 0)})
					wills, clients[client] = append(wills, topic), true
				}
				published = append(published, r.takeTopics()...)
			}
			r.down("a")
			r.down("b")
			r.tickWhileDue()
			published = append(published, r.takeTopics()...)
			if slices.Sort(published); !slices.Equal(published, slices.Sorted(slices.Values(wills))) {
				rt.Fatalf("level %d published %v for the wills %v", level, published, wills)
			}
			for _, client := range slices.Sorted(maps.Keys(clients)) {
				d, _, err := r.store.Device(client)
				s := r.store.Session(client)
				lines = append(lines, fmt.Sprint(client, d.Device, err, s.GetOwner(), s.GetExpiresAt(), s.GetWill()))
			}
			return lines
		}
		if steps, single := outcome(Level), outcome(levelV040-1); !slices.Equal(steps, single) {
			rt.Fatalf("in steps:\n%q\nin one entry:\n%q", steps, single)
		}
	})
}
