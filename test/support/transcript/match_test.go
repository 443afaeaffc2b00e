package transcript

import "testing"

func TestMatches(t *testing.T) {
	for _, tt := range []struct {
		filter, topic string
		want          bool
	}{
		{"a/b", "a/b", true}, {"a/b", "a/c", false}, {"a/+", "a/b", true}, {"a/+", "a/b/c", false}, {"a/+", "a", false},
		{"a/#", "a", true}, {"a/#", "a/b/c", true}, {"#", "a/b", true}, {"#", "$SYS/x", false}, {"+/x", "$SYS/x", false},
		{"$SYS/#", "$SYS/x", true}, {"+", "", true}, {"+/+", "/", true}, {"/+", "/a", true}, {"a", "a/", false},
	} {
		if got := Matches(tt.filter, tt.topic); got != tt.want {
			t.Errorf("matches(%q, %q) = %t", tt.filter, tt.topic, got)
		}
	}
}
