package topics_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/seed"
	"pgregory.net/rapid"
)

func TestValidTopic(t *testing.T) {
	for topic, want := range map[string]error{
		"a":                          nil,
		"/":                          nil,
		"a//b":                       nil,
		"$SYS/x":                     nil,
		"a b/ü":                      nil,
		"":                           topics.ErrEmpty,
		"a/+":                        topics.ErrWildcard,
		"a#":                         topics.ErrWildcard,
		"a\x00":                      topics.ErrNUL,
		strings.Repeat("x", 65535):   nil,
		strings.Repeat("x", 65536):   topics.ErrTooLong,
		strings.Repeat("/", 127):     nil,
		strings.Repeat("/", 128):     topics.ErrTooDeep,
		"x" + strings.Repeat("/", 3): nil,
	} {
		if err := topics.ValidTopic(topic); !errors.Is(err, want) || want == nil && err != nil {
			t.Errorf("ValidTopic(%.20q) = %v, want %v", topic, err, want)
		}
	}
}

func TestValidFilter(t *testing.T) {
	for filter, want := range map[string]error{
		"a": nil, "+": nil, "#": nil, "/": nil, "+/+": nil, "+/#": nil, "a/+/b/#": nil, "/#": nil, "//+": nil,
		"$SYS/#": nil, "$share": nil, "$share/g/#": nil, "$share/g//": nil, "$share/g/a/+": nil, "$shared/+": nil,
		"":                                       topics.ErrEmpty,
		"a#":                                     topics.ErrMultiEnd,
		"a/#/b":                                  topics.ErrMultiEnd,
		"#/":                                     topics.ErrMultiEnd,
		"##":                                     topics.ErrMultiEnd,
		"+#":                                     topics.ErrMultiEnd,
		"a+":                                     topics.ErrPlusLevel,
		"a/+b":                                   topics.ErrPlusLevel,
		"++":                                     topics.ErrPlusLevel,
		"a\x00b":                                 topics.ErrNUL,
		"$share/":                                topics.ErrShareName,
		"$share//a":                              topics.ErrShareName,
		"$share/g":                               topics.ErrShareName,
		"$share/+/a":                             topics.ErrShareName,
		"$share/g#/a":                            topics.ErrShareName,
		"$share/g\x00/a":                         topics.ErrNUL,
		"$share/g/":                              topics.ErrEmpty,
		"$share/g/a#":                            topics.ErrMultiEnd,
		"$share/g/$share/h/a":                    topics.ErrNested,
		strings.Repeat("/", 128):                 topics.ErrTooDeep,
		strings.Repeat("x", 65536):               topics.ErrTooLong,
		"$share/g/" + strings.Repeat("/", 127):   nil,
		"$share/g/" + strings.Repeat("x", 65530): topics.ErrTooLong,
	} {
		if err := topics.ValidFilter(filter); !errors.Is(err, want) || want == nil && err != nil {
			t.Errorf("ValidFilter(%.20q) = %v, want %v", filter, err, want)
		}
	}
}

func TestSplitShared(t *testing.T) {
	for _, c := range []struct {
		filter, group, inner string
		shared               bool
	}{
		{"$share/g/a/#", "g", "a/#", true},
		{"$share/g//a", "g", "/a", true},
		{"$share/g", "g", "", true},
		{"$share", "", "$share", false},
		{"a/b", "", "a/b", false},
	} {
		g, i, s := topics.SplitShared(c.filter)
		if g != c.group || i != c.inner || s != c.shared {
			t.Errorf("SplitShared(%q) = %q, %q, %v", c.filter, g, i, s)
		}
	}
}

func TestMatch(t *testing.T) {
	for _, c := range []struct {
		filter, topic string
		want          bool
	}{
		{"a/b", "a/b", true},
		{"a/b", "a/B", false},
		{"a", "a/", false},
		{"a/", "a", false},
		{"a/#", "a", true},
		{"a/#", "a/", true},
		{"a/#", "a/b/c", true},
		{"a/#", "ab", false},
		{"a/b/#", "a", false},
		{"#", "a/b", true},
		{"#", "/", true},
		{"#", "$SYS/x", false},
		{"+/x", "$SYS/x", false},
		{"$SYS/#", "$SYS/x", true},
		{"$SYS/#", "$SYS", true},
		{"$SYS/+", "$SYS/$x", true},
		{"a/+", "a/$x", true},
		{"+", "a", true},
		{"+", "/a", false},
		{"+/+", "/a", true},
		{"/+", "/a", true},
		{"+/+", "a", false},
		{"+/", "a/", true},
		{"+", "a/", false},
		{"+/#", "a", true},
		{"a/+/#", "a", false},
		{"a/+/#", "a/b", true},
		{"a/+/c", "a/b/c", true},
		{"a/+/c", "a//c", true},
		{"a/+/c", "a/b/b/c", false},
		{"sport/tennis/player1/#", "sport/tennis/player1/score/wimbledon", true},
	} {
		if got := topics.Match(c.filter, c.topic); got != c.want {
			t.Errorf("Match(%q, %q) = %v", c.filter, c.topic, got)
		}
		if got := oracle(c.filter, c.topic); got != c.want {
			t.Errorf("oracle(%q, %q) = %v", c.filter, c.topic, got)
		}
	}
}

func TestCovers(t *testing.T) {
	for _, c := range []struct {
		filter, sub string
		want        bool
	}{
		{"#", "#", true},
		{"#", "a/+/#", true},
		{"#", "$SYS/#", false},
		{"#", "+/a", true},
		{"+/a", "$SYS/a", false},
		{"+/#", "#", true},
		{"+/+/#", "#", false},
		{"#", "+/#", true},
		{"+", "#", false},
		{"a/#", "a", true},
		{"a/#", "a/#", true},
		{"a/#", "a/+", true},
		{"a/#", "a/+/#", true},
		{"a/+/#", "a/#", false},
		{"a/#", "#", false},
		{"a/+", "a/#", false},
		{"a/+", "a/+", true},
		{"a/b", "a/+", false},
		{"a/+/c", "a/b/c", true},
		{"a/+/c", "a/+/c", true},
		{"a/+/c", "a/+/+", false},
		{"+/+", "a/+", true},
		{"a", "a/b", false},
		{"a/b", "a", false},
		{"a/b/#", "a", false},
		{"$SYS/#", "$SYS/+/x", true},
	} {
		if got := topics.Covers(c.filter, c.sub); got != c.want {
			t.Errorf("Covers(%q, %q) = %v", c.filter, c.sub, got)
		}
	}
}

func TestMatchAgreesWithOracle(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		filter, topic := genFilter.Draw(t, "filter"), genTopic.Draw(t, "topic")
		if got, want := topics.Match(filter, topic), oracle(filter, topic); got != want {
			t.Fatalf("Match(%q, %q) = %v", filter, topic, got)
		}
		if got, want := topics.Covers(filter, topic), oracle(filter, topic); got != want {
			t.Fatalf("Covers(%q, topic %q) = %v", filter, topic, got)
		}
	})
}

// Over all topics of up to four levels of a small alphabet, Covers and
// Overlaps say exactly what inclusion and intersection of the matches are.
func TestCoversAndOverlaps(t *testing.T) {
	var names []string
	for n, last := 1, []string{"", "a", "b", "$s", "z"}; n <= 4; n++ {
		names = append(names, last...)
		var next []string
		for _, t := range last {
			for _, l := range []string{"", "a", "b", "$s", "z"} {
				next = append(next, t+"/"+l)
			}
		}
		last = next
	}
	names = names[1:] // the empty topic
	seed.Check(t, func(t *rapid.T) {
		f, g := genShortFilter.Draw(t, "f"), genShortFilter.Draw(t, "g")
		all, some := true, false
		for _, topic := range names {
			some = some || oracle(g, topic) && oracle(f, topic)
		}
		if got := topics.Overlaps(f, g); got != some || got != topics.Overlaps(g, f) {
			t.Fatalf("Overlaps(%q, %q) = %v, want %v", f, g, got, some)
		}
		for _, topic := range names {
			if oracle(g, topic) && !oracle(f, topic) {
				all = false
				break
			}
		}
		if got := topics.Covers(f, g); got != all {
			t.Fatalf("Covers(%q, %q) = %v, want %v", f, g, got, all)
		}
	})
}

func FuzzMatch(f *testing.F) {
	f.Add("a/+/#", "a/#", "a/b")
	f.Add("#", "$SYS/#", "$SYS/x")
	f.Add("+/#", "#", "/")
	f.Add("$share/g/a", "//", "/a")
	f.Fuzz(func(t *testing.T, a, b, topic string) {
		_, a, _ = topics.SplitShared(a)
		_, b, _ = topics.SplitShared(b)
		if topics.ValidTopic(topic) != nil || topics.ValidFilter(a) != nil || topics.ValidFilter(b) != nil {
			return
		}
		ma, mb := topics.Match(a, topic), topics.Match(b, topic)
		if ma != oracle(a, topic) {
			t.Fatalf("Match(%q, %q) = %v", a, topic, ma)
		}
		if mb && !ma && topics.Covers(a, b) {
			t.Fatalf("Covers(%q, %q), but only the second matches %q", a, b, topic)
		}
		if !topics.Covers(a, a) {
			t.Fatalf("%q does not cover itself", a)
		}
		tr := topics.NewTrie[string]()
		tr.Set(a, a)
		tr.Set(b, b)
		want := 0
		if ma {
			want++
		}
		if mb && a != b {
			want++
		}
		if got := tr.Load().Match(nil, topic); len(got) != want {
			t.Fatalf("Trie(%q, %q) on %q = %q", a, b, topic, got)
		}
		if tr.Delete(a); a != b && (len(tr.Load().Match(nil, topic)) == 1) != mb {
			t.Fatalf("Trie(%q) on %q after delete", b, topic)
		}
	})
}

func FuzzValid(f *testing.F) {
	f.Add("$share/g/a/+/#")
	f.Add("a//+\x00")
	f.Fuzz(func(t *testing.T, s string) {
		if topics.ValidTopic(s) == nil {
			_, inner, shared := topics.SplitShared(s)
			if err := topics.ValidFilter(s); err != nil && !shared {
				t.Fatalf("%q is a topic and no filter: %v", s, err)
			} else if !topics.Match(s, s) || err == nil && !topics.Match(inner, inner) {
				t.Fatalf("%q does not match itself", s)
			}
		}
		if topics.ValidFilter(s) != nil {
			return
		}
		_, inner, _ := topics.SplitShared(s)
		for i, level := range strings.Split(inner, "/") {
			if i >= topics.MaxLevels || strings.ContainsRune(level, 0) || len(level) > 1 && strings.ContainsAny(level, "+#") {
				t.Fatalf("%q is valid", s)
			}
		}
	})
}

// oracle is Match, written as the standard's sentences.
func oracle(filter, topic string) bool {
	if topic[0] == '$' && (filter[0] == '+' || filter[0] == '#') {
		return false
	}
	var match func(f, t []string) bool
	match = func(f, t []string) bool {
		switch {
		case len(f) == 1 && f[0] == "#":
			return true
		case len(f) == 0 || len(t) == 0:
			return len(f) == len(t)
		}
		return (f[0] == "+" || f[0] == t[0]) && match(f[1:], t[1:])
	}
	return match(strings.Split(filter, "/"), strings.Split(topic, "/"))
}

var (
	genLevel       = rapid.SampledFrom([]string{"", "a", "b", "ab", "a\x01", "\x01", "\x02", "\x02\x01", "\x03", "$", "$s", "%", "ü", "zz"})
	genTopic       = genJoined(genLevel, 5, false)
	genFilterLevel = rapid.OneOf(genLevel, rapid.SampledFrom([]string{"+", "+", "a", "b"}))
	genFilter      = genJoined(genFilterLevel, 5, true)
	genShortFilter = genJoined(rapid.SampledFrom([]string{"", "a", "b", "$s", "+", "+"}), 3, true)
)

func genJoined(level *rapid.Generator[string], levels int, multi bool) *rapid.Generator[string] {
	return rapid.Custom(func(t *rapid.T) string {
		parts := rapid.SliceOfN(level, 1, levels).Draw(t, "levels")
		if multi && rapid.IntRange(0, 3).Draw(t, "multi") == 0 {
			parts[len(parts)-1] = "#"
		}
		return strings.Join(parts, "/")
	}).Filter(func(s string) bool { return s != "" })
}
