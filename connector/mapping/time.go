package mapping

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
)

var (
	errNotTime       = fault.ValueNotTime.New()
	errNoZone        = fault.ValueWithoutOffset.New()
	errNoUnit        = fault.ValueUnitUnclear.New()
	errNotMillis     = errors.New("in milliseconds this time is not between 2000 and 2100: check the clock of the edge node, or set unit")
	errTimeRange     = errors.New("the time is outside the years 1 to 9999")
	errAmbiguousTime = errors.New("this local time occurs twice, because the clocks go back")
	errSkippedTime   = errors.New("this local time does not exist, because the clocks go forward")

	errImplausibleTime = fault.ValueTimeImplausible.New()
)

func (how converter) toTime(v Value) (time.Time, error) {
	text := trimPadding(v.Text())
	if how.format != "" {
		t, err := time.ParseInLocation(how.format, text, time.UTC)
		switch {
		case err != nil:
			return t, fault.ValueNotInFormat.New(how.format)
		case hasOffset(how.format):
			return t, nil
		}
		return how.resolveLocalTime(t)
	}
	if len(text) >= len(time.DateOnly) && text[4] == '-' && text[7] == '-' || len(text) > 8 && text[8] == 'T' {
		return how.parseISO(text)
	}
	if _, word := parseBoolWord(text); !word {
		if numeral, err := how.decimalText(v); err == nil {
			return how.parseEpoch(numeral)
		}
	}
	return time.Time{}, errNotTime
}

func (how converter) parseISO(text string) (time.Time, error) {
	if t, err := time.ParseInLocation(time.RFC3339, text, time.UTC); err == nil {
		return t, nil
	}
	if text = strings.ToUpper(text); len(text) > 10 && text[10] == ' ' {
		text = text[:10] + "T" + text[11:]
	}
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly, "20060102T150405", "20060102T1504"} {
		if t, err := time.Parse(layout, text); err == nil {
			return how.resolveLocalTime(t)
		}
		for _, offset := range []string{"Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", " Z07", " UTC", " GMT"} {
			if t, err := time.ParseInLocation(layout+offset, text, time.UTC); err == nil {
				return t, nil
			}
		}
	}
	return time.Time{}, errNotTime
}

// maxClockLead is how far a device's clock may be ahead when the time of arrival decides a local time.
const maxClockLead = 10 * time.Minute

// resolveLocalTime returns the instant at which clocks in how.zone show the date and time that wall has in UTC.
// If a clock change repeats or skips that local time, the offsets before and after it give two instants. It
// then returns the one that shortly precedes how.arrival, or an error if neither does.
func (how converter) resolveLocalTime(wall time.Time) (time.Time, error) {
	if how.zone == nil {
		return time.Time{}, errNoZone
	}
	instants, valid := moment.Instants(wall, how.zone)
	shift := instants[0].Sub(instants[1]).Abs()
	for i, t := range instants {
		delay := how.arrival.Add(maxClockLead).Sub(t)
		if valid[i] && (shift == 0 || !valid[1-i]) || valid[0] == valid[1] && delay >= 0 && delay < shift {
			return t, nil
		}
	}
	if valid[0] {
		return time.Time{}, errAmbiguousTime
	}
	return time.Time{}, errSkippedTime
}

// isPlausible reports whether t can be the time of a row. Clocks that were never set start in 1970, 1980 or
// 2000, and forecasts lie in the near future. If the time of arrival is unknown or wrong itself, any t can.
func (how converter) isPlausible(t time.Time) bool {
	const firstYear = 2001
	return how.arrival.Year() < firstYear || t.Year() >= firstYear && t.Before(how.arrival.AddDate(1, 0, 0))
}

// The years 2000 and 2100 in Unix seconds. Units differ 1,000-fold, so at most one puts a number in range.
const (
	minPlausible = 946_684_800
	maxPlausible = 4_102_444_800
)

// parseEpoch converts a Unix time. Without a configured unit, it uses the one that gives a plausible year.
func (how converter) parseEpoch(numeral string) (time.Time, error) {
	n, fraction, err := splitDecimal(numeral)
	if err != nil {
		return time.Time{}, err
	}
	unit := how.unit
	for try := time.Second; unit == 0 && try > 0; try /= 1000 {
		if seconds := n / int64(time.Second/try); seconds >= minPlausible && seconds < maxPlausible {
			unit = try
		}
	}
	if unit == 0 {
		return time.Time{}, errNoUnit
	}
	perSecond, part := int64(time.Second/unit), int64(0)
	if seconds := n / perSecond; seconds > 1e12 || seconds < -1e12 {
		return time.Time{}, errTimeRange
	} else if how.assumedUnit && (seconds < minPlausible || seconds >= maxPlausible) {
		return time.Time{}, errNotMillis
	}
	if fraction != "" {
		part, _ = strconv.ParseInt((fraction + "00000000")[:9], 10, 64) // They are all digits.
		if part /= perSecond; numeral[0] == '-' {
			part = -part
		}
	}
	t := time.Unix(n/perSecond, n%perSecond*int64(unit)+part).UTC()
	if how.zone != nil {
		t = t.In(how.zone)
	}
	return t, nil
}

func hasOffset(format string) bool {
	return strings.Contains(format, "Z07") || strings.Contains(format, "-07")
}

// checkFormat rejects a Go time layout that does not identify an instant unambiguously.
func checkFormat(format string) error {
	sample := time.Date(2031, time.November, 23, 17, 0, 0, 0, time.UTC)
	back, err := time.Parse(format, sample.Format(format))
	switch {
	case err != nil || back.YearDay() != sample.YearDay() || back.Year() != sample.Year():
		return fault.MapFormatWithoutDate.New(format)
	case back.Hour() == sample.Hour()-12:
		return fault.MapFormatWithoutPM.New(format)
	case strings.Contains(format, "MST") && !hasOffset(format):
		return fault.MapFormatHasZoneName.New(format)
	}
	return nil
}
