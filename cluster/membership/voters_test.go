package membership

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// table parses member statuses: "a* b c- d? e!" is a leader that votes, two voters of which one is down, a
// non-voter that has caught up and one that is behind; "f_" is a non-voter that is down, "g." one that serves
// only.
func table(text string) (out []memberStatus) {
	for i, word := range strings.Fields(text) {
		s := memberStatus{node: word[:1], joined: int64(i), voter: true, up: true}
		switch word[1:] {
		case "*":
			s.leader = true
		case "-":
			s.up = false
		case "?":
			s.voter = false
		case "!":
			s.voter, s.lag = false, maxPromotionLag+1
		case "_":
			s.voter, s.up = false, false
		case ".":
			s.voter, s.servingOnly = false, true
		}
		out = append(out, s)
	}
	return out
}

// An unlisted member is about to stop, so it is the last to get a vote and the first to lose it.
func TestListedNodesVote(t *testing.T) {
	seats := table("a* b c? d?")
	seats[2].unlisted = true
	if got := pickPromotions(seats, 5); !slices.Equal(got, []string{"d"}) {
		t.Errorf("promoted %v, want d", got)
	}
	seats = table("a* b c d")
	seats[1].unlisted = true
	if got := pickDemotion(seats, 5); got != "b" {
		t.Errorf("demoted %q, want b", got)
	}
}

func TestWhoVotesNext(t *testing.T) {
	for _, tt := range []struct {
		seats   string
		most    int // 0: 5
		promote string
		demote  string
	}{
		{seats: "a*"},
		{seats: "a* b?", promote: "b"}, // both of two vote
		{seats: "a* b!"},
		{seats: "a* b_"},
		{seats: "a* b? c?", promote: "b c"}, // 1 -> 3, in one go
		{seats: "a* b? c!", promote: "b"},   // a lone voter does not wait for the third
		{seats: "a* b! c?", promote: "c"},
		{seats: "a* b c? ", promote: "c"}, // the second half of a change, or a replaced voter
		{seats: "a* b c!"},
		{seats: "a* b c d?"}, // four members: three vote
		{seats: "a* b c d? e?", promote: "d e"},
		{seats: "a* b c d? e_"},
		{seats: "a* b c d e?", promote: "e"},
		{seats: "a* b c d e f? g?"},                   // five at most
		{seats: "a* b? c? d? e?", promote: "b c d e"}, // 1 -> 5
		{seats: "a* b? c? d? e!", promote: "b c"},
		{seats: "a* b? c? d! e_", promote: "b c"},
		{seats: "a* b c d", demote: "d"},  // one of five has left: the newest goes
		{seats: "a* b- c d", demote: "b"}, // the one that is down
		{seats: "a b c d*", demote: "c"},  // never the leader
		{seats: "a* b"},                   // one of three has left
		{seats: "a b*"},
		{seats: "a* b-"},                 // down or not
		{seats: "a* b c d? e?", most: 3}, // they serve
		{seats: "a* b? c? d? e?", most: 3, promote: "b c"},
		{seats: "a* b d? e?", most: 3, promote: "d"}, // a voter was removed
		{seats: "a* b c- d? e?", most: 3},            // not because one is down
		{seats: "a* b c d e", most: 3, demote: "e"},  // there were five
		{seats: "a* b- c d e", most: 3, demote: "b"},
		{seats: "a* b c d", most: 3, demote: "d"},
		{seats: "a* b. c."}, // one may vote
		{seats: "a* b. c?", promote: "c"},
		{seats: "a* b. c? d?", promote: "c d"},
		{seats: "a* b c d. e."}, // three may
		{seats: "a* b d. e."},   // and then two
		{seats: "a* b c d. e? f?", promote: "e f"},
	} {
		seats, most := table(tt.seats), tt.most
		if most == 0 {
			most = defaultMaxVoters
		}
		if d := cmp.Diff(strings.Fields(tt.promote), pickPromotions(seats, most), cmp.Transformer("words", func(s []string) string { return strings.Join(s, " ") })); d != "" {
			t.Errorf("%s: promote %s", tt.seats, d)
		}
		if got := pickDemotion(seats, most); got != tt.demote {
			t.Errorf("%s: demote %q, want %q", tt.seats, got, tt.demote)
		}
	}
}

func TestDemotesTheOneFurthestBehind(t *testing.T) {
	seats := table("a* b c d")
	seats[1].lag = 5000
	if got := pickDemotion(seats, 5); got != "b" {
		t.Errorf("demotes %q", got)
	}
}

func TestMayRemove(t *testing.T) {
	for _, tt := range []struct{ seats, node, refusal string }{
		{"a* b c", "c", ""},
		{"a* b c-", "c", ""},
		{"a* b c-", "b", "c is down"}, // two would vote, one of them down
		{"a* b- c d e", "e", ""},
		{"a* b- c- d e", "e", "b, c is down"},
		{"a* b", "b", ""},
		{"a* b-", "b", ""},
		{"a*", "a", "the only voter"},
		{"a* b?", "b", ""},
	} {
		err := checkQuorumWithout(table(tt.seats), tt.node)
		if tt.refusal == "" && err != nil || tt.refusal != "" && (err == nil || !strings.Contains(err.Error(), tt.refusal)) {
			t.Errorf("%s without %s: %v, want %q", tt.seats, tt.node, err, tt.refusal)
		}
		if f, ok := errors.AsType[*fault.Error](err); err != nil && (!ok || f.Kind != fault.Conflict) {
			t.Errorf("%s without %s: %v is no conflict", tt.seats, tt.node, err)
		}
	}
}

func TestMostVoters(t *testing.T) {
	for setting, want := range map[string]int{"": 5, "3": 3, "5": 5, "4": 5, "x": 5, "-1": 5} {
		if got := parseMaxVoters(setting); got != want {
			t.Errorf("%q: %d, want %d", setting, got, want)
		}
	}
}

func TestRoles(t *testing.T) {
	m := func(voter, servingOnly bool) *logpb.Member {
		return &logpb.Member{Node: "a", Voter: voter, ServingOnly: servingOnly}
	}
	for _, tt := range []struct {
		m      *logpb.Member
		leader string
		open   int
		want   string
	}{
		{m(true, false), "a", 0, api.RoleLeader},
		{m(true, false), "b", 0, api.RoleVoter},
		{m(false, false), "b", 2, api.RoleNonVoter},
		{m(false, false), "b", 0, api.RoleServing},
		{m(false, false), "b", -1, api.RoleServing},
		{m(false, true), "b", 2, api.RoleServing},
	} {
		if got := roleOf(tt.m, tt.leader, tt.open); got != tt.want {
			t.Errorf("%v, led by %s, %d votes open: %s, want %s", tt.m, tt.leader, tt.open, got, tt.want)
		}
	}
}

// Whatever joins, leaves, dies and returns: the voters keep a majority that is up
// through every change, a laggard never becomes one, and when nobody is down or
// behind their number is right.
func TestVotersSettle(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		seats, most := table("a*"), rapid.SampledFrom([]int{3, 5}).Draw(t, "most")
		next := 1
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			switch rapid.SampledFrom([]string{"join", "leave", "down", "up", "behind", "most"}).Draw(t, "what") {
			case "most":
				most = rapid.SampledFrom([]int{3, 5}).Draw(t, "most")
			case "join":
				if len(seats) < 8 {
					seats = append(seats, memberStatus{
						node: fmt.Sprint(next), joined: int64(next), servingOnly: rapid.Bool().Draw(t, "never"),
						lag: rapid.SampledFrom([]uint64{0, maxPromotionLag + 1}).Draw(t, "behind"), up: true,
					})
					next++
				}
			case "leave":
				i := rapid.IntRange(0, len(seats)-1).Draw(t, "who")
				s := seats[i]
				if !s.leader && (!s.voter || checkQuorumWithout(seats, s.node) == nil) {
					seats = without(seats, s.node)
				}
			case "down", "up", "behind":
				i := rapid.IntRange(0, len(seats)-1).Draw(t, "who")
				up := rapid.Bool().Draw(t, "up")
				was := seats[i]
				if !was.leader {
					seats[i].up, seats[i].lag = up, map[bool]uint64{true: 0, false: maxPromotionLag + 1}[up]
				}
				if !hasQuorum(seats) {
					seats[i] = was // an outage; nothing is decided then
				}
			}
			settle(t, seats, most)
		}
		for i := range seats {
			seats[i].up, seats[i].lag = true, 0
		}
		settle(t, seats, most)
		if got, want := count(seats, isVoter), targetVoters(count(seats, isEligibleVoter), most); got != want {
			t.Fatalf("%d vote and not %d: %+v", got, want, seats)
		}
	})
}

// settle carries decisions out until there are none.
func settle(t *rapid.T, seats []memberStatus, most int) {
	at := func(node string) *memberStatus {
		return &seats[slices.IndexFunc(seats, func(s memberStatus) bool { return s.node == node })]
	}
	for range 20 {
		promote, demote := pickPromotions(seats, most), pickDemotion(seats, most)
		if len(promote) == 0 && demote == "" {
			return
		}
		for _, node := range promote {
			s := at(node)
			if !s.up || s.lag > maxPromotionLag || s.voter || s.servingOnly {
				t.Fatalf("%s is promoted: %+v", node, *s)
			}
			s.voter = true
			if !hasQuorum(seats) {
				t.Fatalf("no majority while %s is promoted: %+v", node, seats)
			}
		}
		if n := count(seats, isVoter); len(promote) > 0 && n > 2 && n%2 == 0 && !isForSpread(seats, promote, most) {
			t.Fatalf("%d vote after a promotion: %+v", n, seats)
		}
		if demote != "" {
			if at(demote).leader {
				t.Fatal("the leader is demoted")
			}
			at(demote).voter = false
			if !hasQuorum(seats) {
				t.Fatalf("no majority after %s was demoted: %+v", demote, seats)
			}
		}
	}
	t.Fatalf("it never settles: %+v", seats)
}
