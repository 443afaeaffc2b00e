package consensus

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// ErrClockBack is returned by StepClock for a time that has passed, because cluster time never goes back.
var ErrClockBack = errors.New("the cluster clock is already past that time and cannot be set back")

// ClockReading is cluster time (Log) and wall time, read at the same moment.
type ClockReading struct {
	Log time.Time `json:"log"`
	// Wall is the time on which the voters' clocks agree, as far as they are known.
	Wall time.Time `json:"wall"`
	// Known means that a majority of the voters has reported its clocks to this leader.
	Known bool `json:"known"`
}

// Clock returns the current cluster time, by which the state's timers run, and wall time. Leader only.
func (c *Consensus) Clock() (ClockReading, error) {
	lead := c.lead.Load()
	if lead == nil {
		return ClockReading{}, ErrNotLeader
	}
	c.granter.mu.Lock()
	known := c.granter.wallKnown
	c.granter.mu.Unlock()
	c.proposeMu.Lock()
	defer c.proposeMu.Unlock()
	stamp, _, wall := c.readClock(lead)
	return ClockReading{Log: time.UnixMilli(stamp), Wall: wall, Known: known}, nil
}

// StepClock sets cluster time forward, to account for time that no leader counted. Everything that is due by
// then happens at once. It blocks until a majority has the step on disk. Leader only.
func (c *Consensus) StepClock(to time.Time) error {
	lead := c.lead.Load()
	if lead == nil {
		return ErrNotLeader
	}
	c.proposeMu.Lock()
	_, now, _ := c.readClock(lead)
	gap := lead.clock.Gap(now, to)
	if lead.clock.Step(now, to); gap > 0 {
		lead.jump, lead.offsetChecked = jumpStep, true
	}
	c.proposeMu.Unlock()
	if gap <= 0 {
		return ErrClockBack
	}
	c.log.Warn("log time was stepped forward", "by", gap.Round(time.Millisecond), "to", to)
	return c.proposeEntry(lead, &logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
}

// The Raft log records the offset of wall time from cluster time, so that timestamps can be shown as wall
// time. It is checked every wallOffsetInterval, and updated when it is wrong by wallOffsetTolerance.
const (
	wallOffsetTolerance = time.Second
	wallOffsetInterval  = time.Second
)

// clockJump is a reason why the recorded offset of wall time from cluster time may be wrong by any amount.
// Records keep the wall time at which they were applied, so the correction has to precede them.
type clockJump uint8

const (
	jumpNone    clockJump = iota
	jumpNewTerm           // cluster time stood still while there was no leader
	jumpPause             // or while this leader was paused
	jumpStep
)

// firstStamp returns where a new leader's cluster time starts, in ms, given the last timestamp and its age.
// It is later than that timestamp, or the new term's wall time offset would also apply to that entry.
func firstStamp(last int64, age time.Duration) int64 {
	if last == 0 {
		return 0 // an empty Raft log starts at wall time
	}
	return last + max(age.Milliseconds(), 1)
}

// clockReport is a node's wall time less Consensus.now, and when the node reported it.
type clockReport struct{ wall, at time.Duration }

// wallTime returns the time on which the voters' clocks agree, or this node's own until a majority has reported.
func (g *leaseGranter) wallTime() time.Time {
	if agreed := g.agreedWall.Load(); agreed != 0 {
		return time.Unix(0, agreed+int64(g.c.now()))
	}
	return g.c.deps.Wall()
}

// updateWallTime follows the voters' clocks, if a majority of them has reported recently. The caller holds mu.
func (g *leaseGranter) updateWallTime() {
	now, voters := g.c.now(), 0
	g.clocks[g.c.cfg.Node] = clockReport{time.Duration(g.c.deps.Wall().UnixNano()) - now, now}
	var clocks []time.Duration
	for _, s := range g.c.Servers() {
		if !s.Voter {
			continue
		}
		voters++
		if r, ok := g.clocks[s.Node]; ok && now-r.at <= g.c.cfg.Lease {
			clocks = append(clocks, r.wall)
		}
	}
	if g.wallKnown = len(clocks) > voters/2; g.wallKnown {
		g.expectedWall = agreedTime(g.expectedWall, clocks, voters/2+1)
		g.agreedWall.Store(int64(g.expectedWall))
	}
}

// loggedWallTime returns the wall time that the Raft log gives for a cluster time, or else this node's own.
func (c *Consensus) loggedWallTime(stamp int64) time.Time {
	if c.deps.WallOffset != nil && stamp != 0 {
		return time.UnixMilli(stamp).Add(c.deps.WallOffset())
	}
	return c.deps.Wall()
}

// recordWallOffset keeps the Raft log's record of the offset of wall time from cluster time current, using
// the voters' clocks. It does not move cluster time, so nothing expires.
func (g *leaseGranter) recordWallOffset(lead *leadership, now time.Duration) {
	c := g.c
	if c.deps.WallOffset == nil || lead.offsetCheckedAt != 0 && now-lead.offsetCheckedAt < wallOffsetInterval {
		return
	}
	g.mu.Lock()
	known := g.wallKnown
	g.mu.Unlock()
	if !known {
		return
	}
	var f raft.ApplyFuture
	c.proposeMu.Lock()
	if c.lead.Load() == lead && !lead.paused.Load() {
		if lead.jump == jumpNewTerm {
			lead.jump = jumpNone
		}
		stamp, _, wall := c.readClock(lead)
		f = c.proposeWallOffset(lead, stamp, wall)
		lead.offsetChecked, lead.offsetCheckedAt = true, now
	}
	c.proposeMu.Unlock()
	if f == nil {
		return
	}
	if err := f.Error(); err != nil {
		c.log.Debug("failed to record wall time in the Raft log", "err", err)
	}
}

// proposeWallOffset proposes a Tick with the offset of wall from stamp. It returns nil if the recorded offset
// needs no update. The caller holds proposeMu.
func (c *Consensus) proposeWallOffset(lead *leadership, stamp int64, wall time.Time) raft.ApplyFuture {
	why := lead.jump
	if lead.jump = jumpNone; c.deps.WallOffset == nil {
		return nil
	}
	recorded := c.deps.WallOffset()
	gap := wall.Sub(time.UnixMilli(stamp))
	switch {
	case why == jumpStep: // recorded may lack a Tick that is not applied yet
	case why == jumpNewTerm && gap < recorded:
		// So far only this node's clock may be known. An outage cannot explain why the offset has shrunk.
		return nil
	case (gap - recorded).Abs() < wallOffsetTolerance:
		return nil
	}
	tick := &logpb.Tick{Ahead: new(gap.Milliseconds())}
	if !lead.offsetChecked { // the offset has applied since the first entry of this term
		tick.Since = lead.startStamp + 1
	} else if why == jumpPause { // Without Since, apply would take the previous offset for that of a wrong clock.
		tick.Since = stamp
	}
	data, _ := proto.Marshal(&logpb.Entry{Stamp: stamp, Command: &logpb.Entry_Tick{Tick: tick}}) // encoding numbers cannot fail
	return c.raft.ApplyLog(raft.Log{Data: data}, 0)
}

// checkClockSkew compares cluster time with the voters' clocks once per term and after each pause, as soon as
// a majority is known, so that one wrong clock decides nothing. Beyond maxSkew it warns, or may step
// cluster time forward.
func (g *leaseGranter) checkClockSkew(lead *leadership) {
	if lead.skewChecked.Swap(true) {
		return
	}
	r, err := g.c.Clock()
	if err != nil || !r.Known {
		lead.skewChecked.Store(false)
		return
	}
	gap := r.Wall.Sub(r.Log)
	switch {
	case gap.Abs() <= maxSkew:
	case gap > 0 && g.c.deps.ShouldStepClock != nil && g.c.deps.ShouldStepClock():
		if err := g.c.StepClock(r.Wall); err != nil {
			g.c.log.Debug("failed to step log time", "err", err)
		}
	case gap > 0:
		g.c.log.Warn("log time is behind wall time: time without a leader does not count towards expiry; run mqcluster clock step to count it", "by", gap.Round(time.Second))
	default:
		g.c.log.Warn("log time is ahead of wall time: the voters' clocks may be wrong, and log time does not follow them", "by", (-gap).Round(time.Second))
	}
}
