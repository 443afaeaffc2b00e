package fsm

import (
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// statusMessages lets all delays pass, and returns the messages on the topic "state" from the last command on. A retained
// one ends with "!".
func (r *tape) statusMessages() (all []string) {
	r.stamp += 120_000
	r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
	for _, e := range r.events {
		if e.Kind == EventMessage && e.Message.Topic == "state" {
			all = append(all, string(e.Message.Payload)+map[bool]string{true: "!"}[e.Message.Retain])
		}
	}
	return all
}

func (r *tape) goOnline(client, user, will string) uint64 {
	epoch := r.connectDevice("a", client, user, will)
	r.retain("a", client, epoch, "state", "online")
	return epoch
}

// Node b reads a CONNECT between before and meanwhile, and its claim is applied after both.
func TestWillOfAnUnconfirmedLogin(t *testing.T) {
	nothing := func(*tape) {}
	drain := func(r *tape, client string) {
		r.release("a", &logpb.Release{Client: client, Epoch: r.goOnline(client, "", "offline"), Will: true, Grace: 60})
	}
	for name, c := range map[string]struct {
		before, meanwhile func(*tape)
		want              []string
	}{
		"the device is gone": {nothing, nothing, []string{"offline!"}},
		"the device is back": {nothing, func(r *tape) { r.goOnline("new", "", "offline") }, nil},
		"its return has cancelled the will of an earlier connection": {
			func(r *tape) { drain(r, "old") }, func(r *tape) { r.goOnline("new", "", "offline") }, nil,
		},
		"it is back with another payload":                           {nothing, func(r *tape) { r.goOnline("new", "", "offline at 12:00") }, []string{"offline"}},
		"the login has cancelled the will of an earlier connection": {nothing, func(r *tape) { drain(r, "old") }, []string{"offline!"}},
		"an older sibling has the same will":                        {func(r *tape) { r.connectDevice("a", "sibling", "", "offline") }, nothing, []string{"offline!"}},
		"an older and a newer sibling have it": {
			func(r *tape) { r.connectDevice("a", "older", "", "offline") }, func(r *tape) { r.goOnline("newer", "", "offline") }, []string{"offline!"},
		},
		"another user has the same will": {nothing, func(r *tape) { r.connectDevice("a", "new", "other", "offline") }, []string{"offline!"}},
		"a client without a will has set the topic": {nothing, func(r *tape) {
			_, epoch := r.connect("a", &logpb.Claim{Client: "backend"})
			r.retain("a", "backend", epoch, "state", "online")
		}, []string{"offline!"}},
	} {
		for _, nodeDies := range []bool{false, true} {
			r := newTape(t)
			c.before(r)
			since := r.index
			c.meanwhile(r)
			epoch := r.connectDevice("b", "abandoned", "", "offline")
			r.reopen()
			if nodeDies {
				r.apply(&logpb.Entry{Command: &logpb.Entry_NodeDown{NodeDown: &logpb.NodeDown{Node: "b", Incarnation: r.inc["b"], AliveUntil: since}}})
			} else {
				r.release("b", &logpb.Release{Client: "abandoned", Epoch: epoch, Will: true, UnconfirmedSince: &since})
			}
			if got := r.statusMessages(); !slices.Equal(got, c.want) {
				t.Errorf("%s, node dies %v: got %q, want %q", name, nodeDies, got, c.want)
			}
			r.same()
		}
	}
}

func TestOneReturnCancelsSeveralUnconfirmedLogins(t *testing.T) {
	for level, want := range map[uint32]int{levelV060: 1, LevelV070: 0} {
		r := newTapeAt(t, level)
		since := r.index
		r.goOnline("new", "", "offline")
		for _, client := range []string{"first", "second", "third"} {
			r.release("b", &logpb.Release{Client: client, Epoch: r.connectDevice("b", client, "", "offline"), Will: true, UnconfirmedSince: &since})
			wantValue(t, len(r.statusMessages()), want)
		}
	}
}

// A slow login can be marked as unconfirmed although it was real, and then keeps what its disconnect record says.
func TestDelayedWillOfAnUnconfirmedLoginKeepsANewerStatus(t *testing.T) {
	r := newTape(t)
	epoch := r.connectDevice("b", "slow", "", "offline")
	applied := r.index
	_, next := r.connect("a", &logpb.Claim{Client: "without a will"})
	r.retain("a", "without a will", next, "state", "online")
	r.release("b", &logpb.Release{Client: "slow", Epoch: epoch, Will: true, Grace: 60, Applied: applied, UnconfirmedSince: &applied})
	if got := r.statusMessages(); !slices.Equal(got, []string{"offline"}) {
		t.Errorf("got %q", got)
	}
}

func TestArrivalCancelsTheWillDelayOfAnUnconfirmedLogin(t *testing.T) {
	r := newTape(t)
	_, epoch := r.connect("b", &logpb.Claim{Client: "abandoned", Expiry: 600, Will: &logpb.Will{Topic: "state", Payload: []byte("offline"), Delay: 30}})
	r.release("b", &logpb.Release{Client: "abandoned", Epoch: epoch, Will: true, UnconfirmedSince: new(uint64(0))})
	r.goOnline("new", "", "offline")
	if got := r.statusMessages(); !slices.Equal(got, []string{"online!"}) {
		t.Errorf("got %q", got)
	}
}

// The will of the drained connection is still due if the login that has cancelled it comes to nothing.
func TestAbandonedLoginBesideASiblingPassesOnADelayedWill(t *testing.T) {
	for name, c := range map[string]struct {
		login, next string
		want        int
	}{
		"the same ID":       {login: "old", want: 1},
		"a new ID":          {login: "abandoned", want: 1},
		"it is back by now": {login: "abandoned", next: "new"},
	} {
		r := newTape(t)
		r.connectDevice("a", "sibling", "", "offline")
		r.release("a", &logpb.Release{Client: "old", Epoch: r.connectDevice("a", "old", "", "offline"), Will: true, Grace: 60})
		epoch := r.connectDevice("b", c.login, "", "offline")
		if c.next != "" {
			r.connectDevice("a", c.next, "", "offline")
		}
		r.release("b", &logpb.Release{Client: c.login, Epoch: epoch, Will: true, UnconfirmedSince: new(uint64(0))})
		if got := r.statusMessages(); len(got) != c.want {
			t.Errorf("%s: got %q, want %d wills", name, got, c.want)
		}
	}
}

func TestSiblingDoesNotCancelTheWillDelayOfASlowLogin(t *testing.T) {
	r := newTape(t)
	r.connectDevice("a", "older", "", "offline")
	since := r.index
	_, epoch := r.connect("b", &logpb.Claim{Client: "slow", Expiry: 600, Will: &logpb.Will{Topic: "state", Payload: []byte("offline"), Delay: 30}})
	r.release("b", &logpb.Release{Client: "slow", Epoch: epoch, Will: true, UnconfirmedSince: &since})
	r.connectDevice("a", "newer", "", "offline")
	if got := r.statusMessages(); !slices.Equal(got, []string{"offline"}) {
		t.Errorf("got %q", got)
	}
}
