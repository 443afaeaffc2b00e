package mtls

import "time"

// WarningPeriod is how long before a client certificate expires that deserves a warning: the last
// third of its life, when it is due for renewal, and no longer than most.
func WarningPeriod(notBefore, notAfter time.Time, most time.Duration) time.Duration {
	return min(most, max(0, notAfter.Sub(notBefore)-backdate)/3)
}
