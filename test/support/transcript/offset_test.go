package transcript

import "testing"

func TestReplayedTopics(t *testing.T) {
	at := Offset{Millis: 1798361454061, Pos: PositionAt(4711, 3)}
	for topic, want := range map[string]Event{
		"$history/2h/1798361454061-4711.3/a/b":     {Kind: Replayed, Topic: "a/b", Offset: at},
		"$history/2h/1798361454061-4711.3-gap/a/b": {Kind: Replayed, Topic: "a/b", Offset: at, Gap: true},
		"$history/2h/1798361454061-4711.3x/a":      {Kind: Received, Topic: "$history/2h/1798361454061-4711.3x/a"},
		"$history/2h/4711.3/a":                     {Kind: Received, Topic: "$history/2h/4711.3/a"},
		"history/2h/1798361454061-4711.3/a":        {Kind: Received, Topic: "history/2h/1798361454061-4711.3/a"},
	} {
		if got := asReplayed(Event{Kind: Received, Topic: topic}); got != want {
			t.Errorf("%s: got %v, want %v", topic, got, want)
		}
	}
	if PositionAt(9, 1000) >= PositionAt(10, 0) {
		t.Error("positions are not in log order")
	}
}
