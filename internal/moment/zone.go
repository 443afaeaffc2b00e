package moment

import (
	"time"
	_ "time/tzdata" // A container has no time zone files.

	"github.com/mqcluster/mqcluster/internal/fault"
)

// LoadZone returns the zone with a name such as Europe/Berlin or UTC, or with an offset such as +01:00.
func LoadZone(name string) (*time.Location, error) {
	if name == "UTC" {
		return time.UTC, nil
	}
	if offset, ok := parseOffset(name); ok {
		return time.FixedZone(name, int(offset/time.Second)), nil
	}
	zone, err := time.LoadLocation(name)
	if err != nil || name == "Local" || name == "localtime" { // These differ from machine to machine.
		return nil, fault.ZoneUnknown.New(name)
	}
	return zone, nil
}

func parseOffset(text string) (offset time.Duration, ok bool) {
	if text == "UTC" {
		return 0, true
	}
	t, err := time.Parse("Z07:00", text)
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second, err == nil
}

// Instants interprets the reading of a wall clock, given as a time in UTC, with the offsets that zone has a day
// before and a day after it. valid says whether the clock really showed that reading at each instant. When the clocks
// go back, both are valid and differ. When they go forward, neither may be valid.
func Instants(wall time.Time, zone *time.Location) (instants [2]time.Time, valid [2]bool) {
	for i, near := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		_, offset := wall.Add(near).In(zone).Zone()
		instants[i] = wall.Add(-time.Duration(offset) * time.Second).In(zone)
		_, actual := instants[i].Zone()
		valid[i] = actual == offset
	}
	return instants, valid
}
