// Package listing has helpers for the admin API's list operations: search, query checks and page limits.
package listing

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/units"
)

// NodeTimeout is how long a list operation waits for one node's response.
const NodeTimeout = time.Second

// MaxPayloadBytes limits the total size of the message payloads in one page.
const MaxPayloadBytes = 4 << 20

// ContainsFold reports whether text contains lowerSubstr, ignoring case. lowerSubstr must be in lower case.
func ContainsFold(text, lowerSubstr string) bool {
	return lowerSubstr == "" || strings.Contains(strings.ToLower(text), lowerSubstr)
}

// cancelCheckInterval is the number of items between two checks of the context in UntilCancelled.
const cancelCheckInterval = 256

// UntilCancelled wraps the yield function of a long iteration, so that it stops soon after ctx ends.
func UntilCancelled[T any](ctx context.Context, yield func(T) bool) func(T) bool {
	n := 0
	return func(v T) bool {
		if n++; n%cancelCheckInterval == 0 && ctx.Err() != nil {
			return false
		}
		return yield(v)
	}
}

// InvalidCursor returns the error for a pagination cursor that cannot be parsed.
func InvalidCursor() error {
	return fault.Errorf(fault.Invalid, "the cursor is invalid: use the next value from the previous page")
}

// CheckChoice returns an error if the named parameter's value is neither empty nor one of the choices.
func CheckChoice(name, value string, choices ...string) error {
	if value == "" || slices.Contains(choices, value) {
		return nil
	}
	return fault.Errorf(fault.Invalid, "%s is %.80q: use one of %s", name, value, strings.Join(choices, ", "))
}

// ParseAge returns the duration in the named parameter in ms, or 0 if it is empty.
func ParseAge(name, value string) (int64, error) {
	age, err := units.ParseDuration(value)
	if err != nil && value != "" {
		return 0, fault.Errorf(fault.Invalid, "%s is %.80q: use a duration such as 90m or 30d", name, value)
	}
	return age.Milliseconds(), nil
}
