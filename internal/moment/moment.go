// Package moment parses the times that people type, including every form in which mqcluster prints one.
package moment

import (
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/mqcluster/mqcluster/internal/units"
)

// ErrSyntax is wrapped by the error for a text that has none of the accepted forms.
var ErrSyntax = errors.New("is not a valid time")

// pattern splits a time into its day, its time of day and its zone. Each of them may be missing.
var pattern = regexp.MustCompile(`^(?:(\d{4}-\d\d-\d\d|today|yesterday)[ T]?)?(\d\d?:\d\d(?::\d\d(?:\.\d+)?)?)? ?(Z|[+-]\d\d:\d\d|[A-Z][\w/+-]+)?$`)

// Parse accepts the forms that mean the same on every machine: a duration before now, such as 2h or 3d, a date,
// which means midnight UTC, and those of ParseExact. The error quotes the text and lists these forms.
func Parse(text string, now time.Time) (time.Time, error) {
	if d, err := units.ParseDuration(text); err == nil {
		return now.Add(-d), nil
	}
	if t, err := time.Parse(time.DateOnly, text); err == nil {
		return t, nil
	}
	if t, ok := ParseExact(text); ok {
		return t, nil
	}
	return time.Time{}, fmt.Errorf("%.60q %w: use a duration before now, such as 2h or 3d, or an RFC 3339 time, such as 2026-12-24T09:00:00Z", text, ErrSyntax)
}

// ParseExact accepts an RFC 3339 time. It also allows spaces between the parts, no seconds, and UTC for Z.
func ParseExact(text string) (t time.Time, ok bool) {
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return t, true
	}
	m := pattern.FindStringSubmatch(text)
	if m == nil || m[2] == "" {
		return t, false
	}
	wall, err := parseWallTime(m[1], m[2])
	offset, ok := parseOffset(m[3])
	if err != nil || !ok {
		return t, false
	}
	return wall.Add(-offset), true
}

// ParseIn accepts what Parse does, and also today, yesterday, a time of day, and the name of a zone at the end.
// A text that has no zone of its own is read in zone. A local time that does not exist, or occurs twice, is an error.
func ParseIn(text string, now time.Time, zone *time.Location) (time.Time, error) {
	if d, err := units.ParseDuration(text); err == nil {
		return now.Add(-d), nil
	}
	if t, ok := ParseExact(text); ok {
		return t, nil
	}
	invalid := fmt.Errorf("%.60q %w: use a duration before now, such as 2h or 3d, a time such as 08:00, yesterday or "+
		"'2026-12-24 09:00', or an RFC 3339 time", text, ErrSyntax)
	m := pattern.FindStringSubmatch(text)
	if m == nil || m[1]+m[2] == "" {
		return time.Time{}, invalid
	}
	day, clock := m[1], m[2]
	if m[3] != "" {
		var err error
		if zone, err = LoadZone(m[3]); err != nil {
			return time.Time{}, err
		}
	}
	wall, err := parseWallTime(resolveDay(day, now.In(zone)), clock)
	if err != nil {
		return time.Time{}, invalid
	}
	instants, valid := Instants(wall, zone)
	switch {
	case valid[0] && valid[1] && !instants[0].Equal(instants[1]) && clock != "":
		return time.Time{}, fmt.Errorf("%q occurs twice in %s, because the clocks go back: use %s or %s",
			text, zone, instants[0].Format(time.RFC3339), instants[1].Format(time.RFC3339))
	case !valid[0] && !valid[1] && clock != "":
		return time.Time{}, fmt.Errorf("%q does not exist in %s, because the clocks go forward: use another time", text, zone)
	case !valid[0] && valid[1]:
		return instants[1], nil
	}
	return instants[0], nil // If the clocks change at midnight, this is still the start of the day.
}

// ToMillis is the inverse of FromMillis: it returns 0 for the zero time.
func ToMillis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// FromMillis converts a stored wall time in milliseconds to UTC. It returns the zero time for 0, which means unknown.
func FromMillis(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}

// resolveDay returns a day as a date. No day means today.
func resolveDay(day string, now time.Time) string {
	y, m, d := now.Date()
	switch day {
	case "", "today":
	case "yesterday":
		d--
	default:
		return day
	}
	return time.Date(y, m, d, 0, 0, 0, 0, time.UTC).Format(time.DateOnly)
}

// parseWallTime returns the reading of a wall clock as a time in UTC. No time of day means midnight.
func parseWallTime(date, clock string) (time.Time, error) {
	switch {
	case clock == "":
		return time.Parse(time.DateOnly, date)
	case len(clock) <= len("15:04"):
		clock += ":00"
	}
	return time.Parse(time.DateTime, date+" "+clock)
}
