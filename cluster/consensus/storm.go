package consensus

import (
	"math"
	"time"
)

// In a storm, at least minStormRate clients a second connect or disconnect, and stormFactor times as many as usual.
const (
	minStormRate = 100
	stormFactor  = 3
	// recentRateSpan and usualRateSpan are the times over which the two rates are averaged.
	recentRateSpan = 2 * time.Second
	usualRateSpan  = 10 * time.Minute
	// stormRateSpan replaces usualRateSpan during a storm, which can last for many minutes without being usual.
	stormRateSpan = time.Hour
	// stormAftermath is for how long a storm counts after its end, and through its pauses.
	stormAftermath = 15 * time.Second
)

// stormDetector recognises a reconnect storm, in which any node can be slow for a while without being at fault.
type stormDetector struct {
	count            uint64
	at, began, until time.Duration
	recent, usual    float64 // per second
}

// update takes the running count of connects, disconnects and attempts to connect, and reports whether there is a storm.
func (s *stormDetector) update(count uint64, now time.Duration) bool {
	if step := (now - s.at).Seconds(); s.at != 0 && step > 0 && count >= s.count {
		rate, span := float64(count-s.count)/step, usualRateSpan
		if now < s.until {
			span = stormRateSpan
		}
		s.recent += (rate - s.recent) * -math.Expm1(-step/recentRateSpan.Seconds())
		s.usual += (rate - s.usual) * -math.Expm1(-step/span.Seconds())
	}
	s.count, s.at = count, now
	if s.recent >= max(minStormRate, stormFactor*s.usual) {
		if now >= s.until {
			s.began = now
		}
		s.until = now + stormAftermath
	}
	return now < s.until
}

// length returns for how long the latest storm has lasted, without its aftermath.
func (s *stormDetector) length() time.Duration { return s.until - stormAftermath - s.began }
