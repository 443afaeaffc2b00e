package sim

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// target selects the changes to the Raft log during which the power may fail.
type target struct {
	text    string
	matches func(change) bool
}

func drawTarget(r *rand.Rand) target {
	afterTurn := target{"a write of several pages at the start of a journal file", func(c change) bool {
		return c.writes(journalPrefix) && c.offset == 0 && c.length > pageSize
	}}
	targets := []target{
		afterTurn, afterTurn, afterTurn, afterTurn,
		{"a write at the start of a journal file", func(c change) bool { return c.writes(journalPrefix) && c.offset == 0 }},
		{"a write to the journal", func(c change) bool { return c.writes(journalPrefix) }},
		{"a write of several pages to the journal", func(c change) bool { return c.writes(journalPrefix) && c.length > pageSize }},
		{"a write to a segment", func(c change) bool { return c.writes(segmentPrefix) }},
		{"a transaction of raft.db", func(c change) bool { return c.kind == boltTransaction }},
		{"a change of the directory", func(c change) bool { return c.kind == directoryChange }},
	}
	return targets[r.IntN(len(targets))]
}

// targetWait is how long a power cut waits for its target. Then the power fails anyway.
const targetWait = 1500 * time.Millisecond

// powerInWrite cuts the power of one node or of a majority, each in the middle of a write. Sometimes the power fails
// while the node recovers its log. The first crash may also be a kill, which leaves unsynced changes for the second.
func powerInWrite(r *rand.Rand) step {
	name, pick := victim(r)
	more := r.Perm(4)[:[]int{0, 0, 2, 4}[r.IntN(4)]]
	target, away := drawTarget(r), between(r, 5*time.Millisecond, 800*time.Millisecond)
	startCut, startText := drawStartCut(r)
	hard, verb := true, "cut the power of"
	if startCut > 0 {
		hard, verb = power(r)
	}
	text := fmt.Sprintf("%s %s and %d others for %v, in %s%s", verb, name, len(more), away, target.text, startText)
	return step{text: text, do: func(c *cluster) {
		first := pick(c)
		victims := []string{first}
		for _, k := range more {
			victims = append(victims, others(first)[k])
		}
		for _, n := range victims {
			c.later(0, func() {
				if c.killIn(n, hard, target) {
					c.diskOf(n).cutInStart = startCut
					time.Sleep(away) // The outage lasts this long in simulated time.
					c.bring(n)
				}
			})
		}
	}}
}

// powerInStop stops a node in good order, and cuts its power while it closes its log.
func powerInStop(r *rand.Rand) step {
	name, pick := victim(r)
	cut, away := 1+r.IntN(5), between(r, 5*time.Millisecond, 800*time.Millisecond)
	text := fmt.Sprintf("stop %s for %v, and cut its power in change %d of closing its log", name, away, cut)
	return step{text: text, do: func(c *cluster) {
		n := pick(c)
		c.later(0, func() {
			if c.stopWithCut(n, cut) {
				time.Sleep(away) // The outage lasts this long in simulated time.
				c.bring(n)
			}
		})
	}}
}

// drawStartCut draws a value for disk.cutInStart, and a clause that describes it.
func drawStartCut(r *rand.Rand) (cut int, text string) {
	if r.IntN(3) > 0 {
		return 0, ""
	}
	cut = 1 + r.IntN(16)
	return cut, fmt.Sprintf(", and cut the power in change %d of the next start", cut)
}

// killIn kills a node during the next change that matches. It reports whether the node was running.
func (c *cluster) killIn(name string, power bool, t target) bool {
	p := c.node(name)
	if p == nil {
		return false
	}
	killed := false
	fired := make(chan struct{})
	disarm := p.disk.log.arm(t.matches, func() {
		defer close(fired)
		if killed = c.kill(name, power); killed {
			c.note("%s was in %s", name, t.text)
			c.diskFaults.interrupted.Add(1)
		}
	})
	select {
	case <-fired:
	case <-time.After(targetWait):
	}
	disarm()
	return killed || c.kill(name, power)
}

// cutPowerDuring runs f, which opens or closes the log, and cuts the power in the nth change that f makes. If it has
// done so, p.afterCut holds the disk. An n of 0 cuts nothing.
func (p *process) cutPowerDuring(n int, f func()) {
	if n > 0 {
		disarm := p.disk.log.arm(func(change) bool { n--; return n == 0 }, func() {
			p.dead.Store(true)
			p.host.Kill()
			var err error
			if p.afterCut, err = p.c.crashDisk(p.disk, true, p.c.newRand()); err != nil {
				p.c.fail("the disk of %s after a crash: %v", p.name, err)
			}
			p.c.note("%s loses its power while it opens or closes its log", p.name)
			p.c.diskFaults.interrupted.Add(1)
		})
		defer disarm()
	}
	f()
}

// interruptedStart is the error of a start during which the power failed.
type interruptedStart struct{ next *disk }

func (*interruptedStart) Error() string { return "the power failed during the start" }
