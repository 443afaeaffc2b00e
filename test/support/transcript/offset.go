package transcript

import (
	"fmt"
	"strings"
)

// Position is a place in the broker's log, such as 4711.3. Positions compare as numbers.
type Position uint64

const itemBits = 20

// PositionAt returns the position of an item in a log entry.
func PositionAt(index uint64, item int) Position { return Position(index<<itemBits | uint64(item)) }

// String returns a text such as 4711.3.
func (p Position) String() string { return fmt.Sprintf("%d.%d", p>>itemBits, p&(1<<itemBits-1)) }

// Offset identifies a message in the broker's message history.
type Offset struct {
	Millis int64    `json:"millis"`
	Pos    Position `json:"pos"`
}

// String returns a text such as 1798361454061-4711.3.
func (o Offset) String() string { return fmt.Sprintf("%d-%v", o.Millis, o.Pos) }

// ParseOffset is the inverse of Offset.String. The broker's own parser is not used, because the
// syntax is part of what is tested.
func ParseOffset(text string) (o Offset, ok bool) {
	var index uint64
	var item int
	if _, err := fmt.Sscanf(text, "%d-%d.%d", &o.Millis, &index, &item); err != nil {
		return Offset{}, false
	}
	o.Pos = PositionAt(index, item)
	return o, o.String() == text
}

// ReplayFilter returns the filter with which a client reads the message history.
func ReplayFilter(from, filter string) string { return "$history/" + from + "/+/" + filter }

// SplitReplay splits a filter or topic of the form $history/FROM/OFFSET/REST.
func SplitReplay(text string) (from, offset, rest string, ok bool) {
	parts := strings.SplitN(text, "/", 4)
	if len(parts) < 4 || parts[0] != "$history" {
		return "", "", "", false
	}
	return parts[1], parts[2], parts[3], true
}

// asReplayed turns the Received event of a $history topic into a Replayed event. One with a
// malformed offset stays as it is, and is judged as a forged message.
func asReplayed(e Event) Event {
	_, text, topic, ok := SplitReplay(e.Topic)
	if !ok {
		return e
	}
	text, gap := strings.CutSuffix(text, "-gap")
	if at, ok := ParseOffset(text); ok {
		e.Kind, e.Topic, e.Offset, e.Gap = Replayed, topic, at, gap
	}
	return e
}
