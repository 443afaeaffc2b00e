package fsm

import (
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// connectDevice connects a clean session whose will is a retained payload on the topic "state".
func (r *tape) connectDevice(node, client, user, payload string) uint64 {
	_, epoch := r.connect(node, &logpb.Claim{Client: client, User: user, Will: &logpb.Will{Topic: "state", Payload: []byte(payload), Qos: 1, Retain: true}})
	return epoch
}

// willsAfterGrace ends the incarnation of node b, lets the grace period pass, and returns the wills that are published.
func (r *tape) willsAfterGrace(aliveUntil uint64) (wills []*session.Message) {
	r.events = nil
	r.apply(&logpb.Entry{Command: &logpb.Entry_NodeDown{NodeDown: &logpb.NodeDown{Node: "b", Incarnation: r.inc["b"], AliveUntil: aliveUntil}}})
	r.stamp += 61_000
	r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
	for _, e := range r.events {
		if e.Kind == EventMessage && e.Message.Topic == "state" {
			wills = append(wills, e.Message)
		}
	}
	return wills
}

func TestDelayedWillsOfDevicesWithNewIDs(t *testing.T) {
	for _, drained := range []bool{true, false} {
		for name, c := range map[string]struct {
			returns func(r *tape)
			want    int // of the three devices' wills
			retain  bool
		}{
			"none returns": {func(*tape) {}, 3, true},
			"two return": {func(r *tape) {
				r.connectDevice("a", "new1", "", "offline")
				r.connectDevice("a", "new2", "", "offline")
			}, 1, true},
			// Its own will is the newer state then.
			"a sibling reconnects": {func(r *tape) { r.connectDevice("a", "sibling", "", "offline") }, 3, false},
			"another user":         {func(r *tape) { r.connectDevice("a", "new1", "other", "offline") }, 3, true},
			"another payload, and a newer state": {func(r *tape) {
				r.retain("a", "new1", r.connectDevice("a", "new1", "", "offline at 12:00"), "state", "online")
			}, 3, false},
		} {
			r := newTape(t)
			epochs := map[string]uint64{}
			for _, client := range []string{"d1", "d2", "d3"} {
				epochs[client] = r.connectDevice("b", client, "", "offline")
			}
			r.connectDevice("a", "sibling", "", "offline") // It is newer than they are, but not than their end.
			aliveUntil := r.index
			for client, epoch := range epochs {
				if drained {
					r.admin("b", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: client, Epoch: epoch, Will: true, Grace: 60}}})
				}
			}
			c.returns(r)
			r.reopen()
			wills := r.willsAfterGrace(aliveUntil)
			if len(wills) != c.want || wills[0].Retain != c.retain {
				t.Errorf("%s, drained %v: the wills are %v", name, drained, wills)
			}
			r.same()
		}
	}
}

// The device's own last message can be newer than what its node is known to have stored.
func TestDelayedWillReplacesTheDevicesOwnState(t *testing.T) {
	r := newTape(t)
	epoch := r.connectDevice("b", "d1", "", "offline")
	aliveUntil := r.index
	r.retain("b", "d1", epoch, "state", "online")
	wills := r.willsAfterGrace(aliveUntil)
	wantValue(t, len(wills) == 1 && wills[0].Retain, true)
}

func (r *tape) setWillGrace(node string, seconds uint32) {
	r.admin("a", &logpb.Item{Kind: &logpb.Item_MemberEndpoint{MemberEndpoint: &logpb.MemberEndpoint{Node: node, Address: "10.0.0.10:8883", Grace: seconds}}})
}

// The grace period also covers connections that are older than the endpoint, as after an upgrade.
func TestWillGraceOfFailedNode(t *testing.T) {
	for grace, want := range map[uint32]struct{ atOnce, later int }{0: {3, 0}, 60: {0, 1}} {
		r := newTape(t)
		for _, client := range []string{"early", "late", "gone"} {
			r.connectDevice("b", client, "", client)
		}
		r.setWillGrace("b", grace)
		r.reopen()
		atOnce := 0
		countWills := func() {
			for _, e := range r.events {
				if e.Kind == EventMessage && e.Message.Topic == "state" {
					atOnce++
				}
			}
			r.events = nil
		}
		r.connectDevice("a", "early", "", "early")
		countWills()
		r.apply(&logpb.Entry{Command: &logpb.Entry_NodeDown{NodeDown: &logpb.NodeDown{Node: "b", Incarnation: r.inc["b"]}}})
		countWills()
		r.stamp += 59_000
		r.connectDevice("a", "late", "", "late")
		countWills()
		if later := r.willsAfterGrace(0); atOnce != want.atOnce || len(later) != want.later {
			t.Errorf("grace %d: %d wills at once, and later %v", grace, atOnce, later)
		}
		r.same()
	}
}

func TestWillGraceCoversACleanStart(t *testing.T) {
	for name, c := range map[string]struct {
		grace     uint32
		awayMs    int64
		published bool
	}{"in time": {60, 59_000, false}, "too late": {60, 61_000, true}, "the device's own fault": {0, 1000, true}} {
		r := newTape(t)
		r.setWillGrace("a", 60)
		_, epoch := r.connect("b", &logpb.Claim{Client: "d", Expiry: 600, Will: &logpb.Will{Topic: "state", Payload: []byte("offline"), Qos: 1, Retain: true, Delay: 300}})
		r.admin("b", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "d", Epoch: epoch, Will: true, Grace: c.grace}}})
		r.stamp += c.awayMs
		r.connect("a", &logpb.Claim{Client: "d", CleanStart: true})
		if got := slices.ContainsFunc(r.events, func(e Event) bool { return e.Kind == EventMessage && e.Message.Topic == "state" }); got != c.published {
			t.Errorf("%s: published is %v", name, got)
		}
	}
}

func (r *tape) release(node string, rel *logpb.Release) {
	r.admin(node, &logpb.Item{Kind: &logpb.Item_Release{Release: rel}})
}

// A device takes a new client ID for each connection. Its first is at node b, which fails or is drained.
func TestArrivalCancelsADelayedWill(t *testing.T) {
	moves := func(r *tape, client string) {
		r.release("a", &logpb.Release{Client: client, Epoch: r.connectDevice("a", client, "", "offline"), Will: true, Grace: 60})
	}
	for _, drained := range []bool{true, false} {
		for name, c := range map[string]struct {
			then func(r *tape)
			want int
		}{
			"it moves twice more, and stays":   {func(r *tape) { moves(r, "d2"); moves(r, "d3"); r.connectDevice("a", "d4", "", "offline") }, 0},
			"it moves twice more, and is lost": {func(r *tape) { moves(r, "d2"); r.reopen(); moves(r, "d3") }, 1},
		} {
			r := newTape(t)
			r.setWillGrace("b", 60)
			epoch := r.connectDevice("b", "d1", "", "offline")
			aliveUntil := r.index
			if drained {
				r.release("b", &logpb.Release{Client: "d1", Epoch: epoch, Will: true, Grace: 60})
			}
			c.then(r)
			r.reopen()
			if wills := r.willsAfterGrace(aliveUntil); len(wills) != c.want {
				t.Errorf("%s, drained %v: the wills are %v", name, drained, wills)
			}
			r.same()
		}
	}
}

func TestDeviceThatReturnsAndLeavesGetsNoWill(t *testing.T) {
	r := newTape(t)
	r.release("b", &logpb.Release{Client: "d1", Epoch: r.connectDevice("b", "d1", "", "offline"), Will: true, Grace: 60})
	r.reopen()
	r.release("a", &logpb.Release{Client: "d2", Epoch: r.connectDevice("a", "d2", "", "offline")})
	wantValue(t, len(r.willsAfterGrace(0)), 0)
	r.same()
}

// The last device connects after its node was last known to work, so it looks like the return of its neighbour.
func TestNeighboursOnAFailedNodeAllGetTheirWills(t *testing.T) {
	for _, last := range []string{"a", "z"} { // The wills are recorded in the order of the IDs.
		r := newTape(t)
		r.setWillGrace("b", 60)
		r.connectDevice("b", "m", "", "offline")
		aliveUntil := r.index
		r.connectDevice("b", last, "", "offline")
		wantValue(t, len(r.willsAfterGrace(aliveUntil)), 2)
	}
}

func TestOnlyItsOwnConnectionWithdrawsAWill(t *testing.T) {
	for offset, want := range []int{0, 1} {
		r := newTape(t)
		epoch := r.connectDevice("b", "d", "", "offline")
		r.release("b", &logpb.Release{Client: "d", Epoch: epoch, Will: true, Grace: 60})
		r.release("b", &logpb.Release{Client: "d", Epoch: epoch - uint64(offset), WithdrawWill: true})
		wantValue(t, len(r.willsAfterGrace(0)), want)
		r.same()
	}
}
