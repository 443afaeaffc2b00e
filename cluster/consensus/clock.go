package consensus

import (
	"slices"
	"time"
)

// Cluster time converges on wall time by running at most 1/slewDivisor faster or slower than real time. It
// does not converge once they are more than maxSkew apart: then either the whole site was off, so that no
// leader counted, or one of the two clocks is wrong. Neither may expire anything. An operator can step
// cluster time (StepClock), or a setting can let a new leader do so.
//
// A minute is more than an election, the drift between two NTP polls and a leap second together, and less
// than any outage worth making up for. While cluster time catches up, every interval is shortened: with a
// divisor of 10, a will delayed by three seconds fires 270 ms early after each election [MQTT-3.1.2-8].
const (
	slewDivisor = 100
	maxSkew     = time.Minute
)

// Clock computes cluster time on the leader: the last timestamp that it knew plus its own monotonic time
// since then, slewed towards wall time. It never runs backwards, and never jumps by itself. The caller
// supplies both clock readings. It is not safe for concurrent use.
type Clock struct {
	now  int64         // cluster time, in ns since the Unix epoch
	mono time.Duration // the monotonic reading at which now was computed
}

// NewClock starts a Clock at stamp, the Raft log's last timestamp in ms, or at wall if that is 0.
func NewClock(stamp int64, mono time.Duration, wall time.Time) *Clock {
	c := &Clock{now: stamp * int64(time.Millisecond), mono: mono}
	if stamp == 0 {
		c.now = wall.UnixNano()
	}
	return c
}

// Stamp advances the clock to the given readings and returns cluster time in ms. The result never decreases.
func (c *Clock) Stamp(mono time.Duration, wall time.Time) int64 {
	elapsed := mono - c.mono
	if elapsed > 0 {
		c.mono = mono
		c.now += int64(elapsed + slew(elapsed, wall.UnixNano()-c.now-int64(elapsed)))
	}
	return c.now / int64(time.Millisecond)
}

// Skip leaves out d of monotonic time that has passed since the last call of Stamp.
func (c *Clock) Skip(d time.Duration) { c.mono += d }

// Gap returns how far wall is ahead of cluster time at the monotonic reading mono.
func (c *Clock) Gap(mono time.Duration, wall time.Time) time.Duration {
	return time.Duration(wall.UnixNano() - c.now - int64(max(0, mono-c.mono)))
}

// Step sets cluster time forward to the given time. A time that has already passed changes nothing.
func (c *Clock) Step(mono time.Duration, to time.Time) {
	if c.Gap(mono, to) > 0 {
		c.now, c.mono = to.UnixNano(), max(c.mono, mono)
	}
}

// slew returns how much of the gap between wall time and cluster time to correct during elapsed.
func slew(elapsed time.Duration, gapNanos int64) time.Duration {
	if gapNanos > int64(maxSkew) || gapNanos < -int64(maxSkew) {
		return 0
	}
	limit := elapsed / slewDivisor
	return max(-limit, min(limit, time.Duration(gapNanos)))
}

// agreedTime moves the expected time only as far as a quorum of the clocks is ahead of it or behind it. With the
// clocks of all voters that is their median. With fewer, one wrong clock cannot move it. It sorts clocks, of which
// there must be a quorum.
func agreedTime(expected time.Duration, clocks []time.Duration, quorum int) time.Duration {
	slices.Sort(clocks)
	return min(max(expected, clocks[len(clocks)-quorum]), clocks[quorum-1])
}
