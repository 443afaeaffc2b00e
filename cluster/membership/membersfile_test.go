package membership

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// says reports whether err contains want, or is nil for an empty want.
func says(err error, want string) bool {
	if err == nil {
		return want == ""
	}
	return want != "" && strings.Contains(err.Error(), want)
}

func TestReadList(t *testing.T) {
	path := filepath.Join(t.TempDir(), "members")
	if _, err := ReadMembersFile(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without a file: %v", err)
	}
	for _, tt := range []struct{ text, want, problem string }{
		{text: "mq-0\nmq-1\nmq-2", want: "mq-0 mq-1 mq-2"},
		{text: "\ufeff# intended\r\n a # first\r\n\r\nb\r\n", want: "a b"},
		{text: "", problem: "is empty"},
		{text: "# nobody\n\n", problem: "is empty"},
		{text: "mq-0\nmq-1\nmq-", problem: "line 3"},
		{text: "mq-0 mq-1 mq-2\n", problem: "line 1"},
		{text: "mq-0\nmq-1\n\x00\x00", problem: "cannot be read"},
		{text: strings.Repeat("a\n", maxListBytes), problem: "too large"},
	} {
		if err := os.WriteFile(path, []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadMembersFile(path); strings.Join(got, " ") != tt.want || !says(err, tt.problem) {
			t.Errorf("%.30q: %v, %v", tt.text, got, err)
		}
	}
}

func TestWhenAMemberIsSurplus(t *testing.T) {
	const stopped = 10 * time.Second
	// A phase has the list and the state of member d: "up", "down", or "new", which is down with another disk.
	type phase struct {
		list, d string
		lasts   time.Duration
	}
	for _, tt := range []struct {
		name   string
		phases []phase
		after  time.Duration // 0: never
	}{
		{"scaled down", []phase{{"a d", "up", time.Minute}, {"a", "down", time.Hour}}, time.Minute + stopped},
		{"the list follows late", []phase{{"a d", "down", time.Minute}, {"a", "down", time.Hour}}, time.Minute + stopped},
		{"listed and down", []phase{{"a d", "down", time.Hour}}, 0},
		{"unlisted and running", []phase{{"a d", "up", time.Minute}, {"a", "up", time.Hour}}, 0},
		{"no usable list", []phase{{"a d", "up", time.Minute}, {"", "down", time.Hour}}, 0},
		{"briefly wrong list", []phase{{"a d", "down", time.Minute}, {"a", "down", stopped / 2}, {"a d", "down", time.Minute}, {"a", "down", stopped / 2}}, 0},
		{"joined before the list caught up", []phase{{"a", "down", 2 * time.Minute}, {"a d", "down", time.Hour}}, 0},
		{"joined, restarts before the list caught up", []phase{{"a", "up", time.Minute}, {"a", "down", time.Minute}, {"a d", "up", time.Hour}}, 0},
		{"joined again under its old name", []phase{{"a d", "up", time.Hour}, {"a", "new", 2 * time.Minute}}, 0},
		{"never listed", []phase{{"a", "down", time.Hour}}, time.Second + listUpdateDelay},
	} {
		synctest.Test(t, func(t *testing.T) {
			var in membersFileState
			var after time.Duration
			start := time.Now()
			for _, p := range tt.phases {
				d := map[string]*logpb.Member{"up": {Node: "d", Incarnation: 1}, "down": {Node: "d"}, "new": {Node: "d", Store: "new"}}[p.d]
				list := slices.Collect(strings.FieldsSeq(p.list))
				for range p.lasts / time.Second {
					time.Sleep(time.Second)
					if len(in.observe(list, []*logpb.Member{{Node: "a"}, d}, stopped)) > 0 && after == 0 {
						after = time.Since(start)
					}
				}
			}
			if after != tt.after {
				t.Errorf("%s: surplus after %v, want %v", tt.name, after, tt.after)
			}
		})
	}
}

func TestInterruptedRemovalIsFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var in membersFileState
		servers := []consensus.Server{{Node: "a", Store: "1"}, {Node: "d", Store: "2"}}
		after := func(d time.Duration, servers []consensus.Server) []memberKey {
			time.Sleep(d)
			in.observe([]string{"a", "d"}, []*logpb.Member{{Node: "a", Store: "1"}, {Node: "d", Store: "2"}}, time.Second)
			return in.halfRemoved(servers)
		}
		if got := slices.Concat(after(0, servers[:1]), after(time.Hour, servers), after(halfRemovedTimeout/2, servers[:1])); len(got) > 0 {
			t.Errorf("too early: %v", got)
		}
		if got := after(halfRemovedTimeout/2, servers[:1]); !slices.Equal(got, []memberKey{{"d", "2"}}) {
			t.Errorf("strays: %v, want d", got)
		}
	})
}

func TestMayShrink(t *testing.T) {
	for _, tt := range []struct{ seats, list, problem string }{
		{"a* b c d- e-", "a b c", ""},
		{"a* b c? e-", "a b c", ""},
		{"a* b c d e-", "b c d", ""},
		{"a* b c d- e", "a b c", "still responds"},
		{"a* b c- d e-", "a b c", "c is down"},
		{"a* b c! d e-", "a b c", "c is down or has not caught up"},
		{"a* b c d e-", "a b", "fewer than 3"},
		{"a* b c d e-", "a a a", "fewer than 3"},
		{"a* b c. e-", "a b c", "fewer than 3"},
		{"a* b c d e-", "a b c x", "x is not a member"},
	} {
		if err := checkScaleDown(table(tt.seats), strings.Fields(tt.list), "e"); !says(err, tt.problem) {
			t.Errorf("%q with the list %q: %v, want %q", tt.seats, tt.list, err, tt.problem)
		}
	}
}

// Whatever the list says, a removal leaves a quorum, and three running nodes that can vote.
func TestNoListCostsTheQuorum(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		words, list := []string{"a*", "z-"}, []string{"a"}
		for node := range strings.FieldsSeq("b c d e f") {
			words = append(words, node+rapid.SampledFrom([]string{"", "", "-", "?", "!", "_", "."}).Draw(t, node))
			if rapid.Bool().Draw(t, "listed") {
				list = append(list, node)
			}
		}
		seats := table(strings.Join(words, " "))
		if checkScaleDown(seats, list, "z") != nil || checkQuorumWithout(seats, "z") != nil {
			return
		}
		if rest := without(seats, "z"); !hasQuorum(rest) || count(rest, func(s memberStatus) bool { return s.up && (s.voter || s.canPromote()) }) < 3 {
			t.Fatalf("the list %v leaves %+v", list, rest)
		}
	})
}

func TestAllCopiesMustAgree(t *testing.T) {
	fresh := cluster.Response[[]string]{Node: "a", Out: []string{"a", "b"}}
	for want, other := range map[string]cluster.Response[[]string]{
		"":                      fresh,
		"node b still lists it": {Node: "b", Out: []string{"a", "b", "d"}},
		"node b is unavailable": {Node: "b", Err: errors.New("404")},
	} {
		if err := checkListsOmit([]cluster.Response[[]string]{fresh, other}, "d"); !says(err, want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestOnlyLastingProblemsRaiseAnAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var in membersFileState
		if !in.setProblem(errors.New("empty")) || in.setProblem(errors.New("empty")) || in.lastingProblem() != "" {
			t.Error("a new problem must be logged once, without an alarm")
		}
		time.Sleep(listProblemDelay)
		if in.setProblem(errors.New("stale")); in.lastingProblem() != "stale" {
			t.Errorf("the alarm is %q", in.lastingProblem())
		}
		if in.setProblem(nil) || in.lastingProblem() != "" {
			t.Error("the alarm outlasts its problem")
		}
	})
}
