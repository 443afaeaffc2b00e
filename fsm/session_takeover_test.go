package fsm

import (
	"errors"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// TestWillOfTheOvertaken: the will of a connection that was taken over fires
// unless its node says that its client had left before; once, whatever comes.
func TestWillOfTheOvertaken(t *testing.T) {
	late := func(r *tape, e uint64, fire bool, grace uint32) {
		r.apply(r.pack("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "c", Epoch: e, Will: fire, Grace: grace}}}))
	}
	tick := func(r *tape, ms int64) {
		r.stamp += ms
		r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
	}
	for _, c := range []struct {
		name  string
		level uint32
		delay uint32 // with one the new connection begins anew
		do    func(r *tape, e uint64)
		want  int
	}{
		{"nobody tells yet", levelHandover - 1, 0, func(r *tape, _ uint64) { tick(r, parkedWillTimeout-1) }, 0},
		{"nobody tells in time", levelHandover - 1, 0, func(r *tape, _ uint64) { tick(r, parkedWillTimeout) }, 1},
		{"it was left before", levelHandover - 1, 0, func(r *tape, e uint64) { late(r, e, false, 0) }, 0},
		{"it was lost", levelHandover - 1, 0, func(r *tape, e uint64) { late(r, e, true, 0) }, 1},
		{"it was sent away and is back", levelHandover - 1, 0, func(r *tape, e uint64) { late(r, e, true, 30) }, 0},
		{"it was sent away and has begun anew", levelHandover - 1, 10, func(r *tape, e uint64) { late(r, e, true, 30) }, 1},
		{"told too late", levelHandover - 1, 0, func(r *tape, e uint64) { tick(r, parkedWillTimeout); late(r, e, true, 0); late(r, e, false, 0) }, 1},
		{"told twice", levelHandover - 1, 0, func(r *tape, e uint64) { late(r, e, true, 0); late(r, e, true, 0) }, 1},
		{"told of another connection", levelHandover - 1, 0, func(r *tape, e uint64) { late(r, e+1, true, 0); late(r, e-1, true, 0) }, 0},
		{"its node is down", levelHandover - 1, 0, func(r *tape, _ uint64) { r.down("a") }, 1},
		{"its node starts anew", levelHandover - 1, 0, func(r *tape, _ uint64) { r.up("a") }, 1},
		{"another node is down", levelHandover - 1, 0, func(r *tape, _ uint64) { r.down("b") }, 0},
		{"a member does not tell", levelParkedWills - 1, 0, func(*tape, uint64) {}, 1},
		{"the claim came behind its end", levelHandover, 0, func(*tape, uint64) {}, 1},
	} {
		for _, restarted := range []bool{false, true} {
			name := c.name
			if restarted {
				name += ", after a restart"
			}
			t.Run(name, func(t *testing.T) {
				r := newTape(t)
				r.level = c.level
				r.up("b")
				_, e := r.connect("a", &logpb.Claim{Client: "c", Will: will("w", c.delay), Expiry: 100})
				r.connect("b", &logpb.Claim{Client: "c", CleanStart: c.delay > 0})
				if restarted {
					r.reopen()
				}
				c.do(r, e)
				tick(r, 0)
				if got := r.published("w"); got != c.want {
					t.Fatalf("the will fired %d times, want %d", got, c.want)
				}
				if s := r.store.Session("c"); c.name != "another node is down" && (s == nil || s.Epoch == e) {
					t.Fatalf("the new connection has lost its session: %v", s)
				}
			})
		}
	}
}

// TestClaimFollowsTheFormer: what a claim says of the connection that it follows is
// carried out before it, and it ends no other one.
func TestClaimFollowsTheFormer(t *testing.T) {
	at := func(e uint64) *uint64 { return &e }
	for _, c := range []struct {
		name  string
		claim func(e uint64) *logpb.Claim
		err   error
		wills int
	}{
		{"it ended in order", func(e uint64) *logpb.Claim {
			return &logpb.Claim{Former: at(e), Ended: &logpb.Release{Client: "c", Epoch: e}}
		}, nil, 0},
		{"it was lost", func(e uint64) *logpb.Claim {
			return &logpb.Claim{Former: at(e), Ended: &logpb.Release{Client: "c", Epoch: e, Will: true}}
		}, nil, 1},
		{"its node did not answer", func(e uint64) *logpb.Claim { return &logpb.Claim{Former: at(e)} }, nil, 1},
		{"what is told is of an older one", func(e uint64) *logpb.Claim {
			return &logpb.Claim{Former: at(e), Ended: &logpb.Release{Client: "c", Epoch: e - 1}}
		}, nil, 1},
		{"nobody was to have the session", func(uint64) *logpb.Claim { return &logpb.Claim{Former: at(0)} }, ErrHeld, 0},
		{"an older one was to have it", func(e uint64) *logpb.Claim { return &logpb.Claim{Former: at(e - 1)} }, ErrHeld, 0},
		{"whoever has it", func(uint64) *logpb.Claim { return &logpb.Claim{} }, nil, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newTape(t)
			_, e := r.connect("b", &logpb.Claim{Client: "c", Will: will("w", 0), Expiry: 100})
			claim := c.claim(e)
			claim.Client, claim.Expiry = "c", 100
			got, _ := r.connect("a", claim)
			if !errors.Is(got.Err, c.err) {
				t.Fatalf("the claim ended with %v, want %v", got.Err, c.err)
			}
			if n := r.published("w"); n != c.wills {
				t.Fatalf("the will fired %d times, want %d", n, c.wills)
			}
			want := "a"
			if c.err != nil {
				want = "b"
			}
			if s := r.store.Session("c"); s == nil || s.Owner != want {
				t.Fatalf("the session is %v, want that of a connection to %s", s, want)
			}
		})
	}
}

// TestSessionWithoutUser: whoever has got a user takes along the session from before;
// nobody gets that of another user, or of a user without being one.
func TestSessionWithoutUser(t *testing.T) {
	for _, c := range []struct {
		level         uint32
		before, after string
		err           error
	}{
		{Level, "", "anna", nil},
		{Level, "anna", "", ErrForeignSession},
		{Level, "anna", "ben", ErrForeignSession},
		{levelHandover - 1, "", "anna", ErrForeignSession},
	} {
		r := newTape(t)
		r.level = c.level
		r.up("a")
		r.connect("a", &logpb.Claim{Client: "c", User: c.before, Expiry: 100})
		if got, _ := r.connect("a", &logpb.Claim{Client: "c", User: c.after, Expiry: 100}); !errors.Is(got.Err, c.err) {
			t.Errorf("level %d, %q after %q: %v, want %v", c.level, c.after, c.before, got.Err, c.err)
		}
	}
}

// A storm shows in the claims even where as many clients are connected after it as before.
func TestClaimsAreCounted(t *testing.T) {
	r := newTape(t)
	r.up("a")
	r.up("b")
	for i, node := range []string{"a", "b", "a"} {
		r.connect(node, &logpb.Claim{Client: "c", CleanStart: true})
		if got := r.store.Claims(); got != int64(i+1) {
			t.Fatalf("%d claims after %d", got, i+1)
		}
	}
}
