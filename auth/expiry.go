package auth

import (
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
)

// Expired reports whether the user has an expiry time and now has reached it.
func (u User) Expired(now time.Time) bool { return !u.Expires.IsZero() && !now.Before(u.Expires) }

// ParseExpiry parses a user's expiry: "never", which gives the zero time, a time with an offset, or a date,
// which means the end of that day in zone. The error does not repeat the text, which may be a password in
// the wrong column of a table.
func ParseExpiry(text string, zone *time.Location) (time.Time, error) {
	if text == "never" {
		return time.Time{}, nil
	}
	at, ok := moment.ParseExact(text)
	if day, err := time.ParseInLocation(time.DateOnly, text, zone); err == nil {
		at, ok = day.AddDate(0, 0, 1), true
	}
	if !ok || at.Unix() <= 0 {
		return time.Time{}, fault.ExpiryInvalid.New()
	}
	if at.Year() >= 9999 { // spreadsheets and directories write "never" this way, and JSON has no later year
		return time.Time{}, nil
	}
	return at, nil
}
