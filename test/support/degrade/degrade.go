// Package degrade has the faults that leave a node running but slow, for tests on virtual time.
package degrade

import (
	"time"

	"github.com/mqcluster/mqcluster/test/support/memnet"
)

// Severity says how bad a fault is.
type Severity string

// An intermittent fault is a severe one that comes for 7 units of time and goes for 5.
const (
	Mild         Severity = "mild"
	Severe       Severity = "severe"
	Intermittent Severity = "intermittent"
)

// Severities lists all of them.
func Severities() []Severity { return []Severity{Mild, Severe, Intermittent} }

// Target is a node that a fault is applied to.
type Target struct {
	// Out and In are its links to and from the other nodes. A mild fault of one link takes the first.
	Out, In []*memnet.Link
	// SetDisk and SetApply add time to each write to its Raft log, and to each call that applies entries.
	SetDisk, SetApply func(time.Duration)
}

// NewTarget returns a Target with the links between node and peers.
func NewTarget(n *memnet.Network, node string, peers []string, setDisk, setApply func(time.Duration)) Target {
	t := Target{SetDisk: setDisk, SetApply: setApply}
	for _, peer := range peers {
		t.Out, t.In = append(t.Out, n.Link(node, peer)), append(t.In, n.Link(peer, node))
	}
	return t
}

func (t Target) eachLink(f func(*memnet.Link)) {
	for i := range t.Out {
		f(t.Out[i])
		f(t.In[i])
	}
}

// Fault is a kind of fault.
type Fault struct {
	Name string
	// Cuts is true if nothing, or nothing large, crosses the links while the fault is severe.
	Cuts bool
	// Random is true if the fault can be harmless for any time, and then stall a connection. Each stall is a new fault.
	Random bool
	set    func(t Target, s setting)
	// flap is for how many units the fault comes and then goes, by whether it is severe. It is 0 for one that stays.
	flap map[bool][2]float64
}

// setting is the strength of a fault, and the scale of the cluster that it is applied to.
type setting struct {
	severe bool
	unit   time.Duration
	load   int
}

func (s setting) pick(mild, severe float64) float64 {
	if s.severe {
		return severe
	}
	return mild
}

func (s setting) units(mild, severe float64) time.Duration {
	return time.Duration(s.pick(mild, severe) * float64(s.unit))
}

// mtu is the largest packet that crosses a link with an MTU black hole.
const mtu = 1400

// Faults lists all kinds. Their times are in units of a second, for a cluster with the default lease.
func Faults() []Fault {
	return []Fault{
		{Name: "slow disk", set: func(t Target, s setting) { t.SetDisk(s.units(0.25, 1.5)) }},
		{Name: "starved CPU", set: func(t Target, s setting) {
			t.SetApply(s.units(0.02, 2))
			t.eachLink(func(l *memnet.Link) { l.SetLatency(s.units(0.005, 0.03), s.units(0.01, 0.06)) })
		}},
		{Name: "thin link", set: func(t Target, s setting) {
			t.eachLink(func(l *memnet.Link) { l.SetBandwidth(int(s.pick(3, 0.3) * float64(s.load))) })
		}},
		{Name: "packet loss", Random: true, set: func(t Target, s setting) {
			t.eachLink(func(l *memnet.Link) { l.SetLoss(s.pick(0.02, 0.3), s.unit/5) })
		}},
		{Name: "flapping", Cuts: true, flap: map[bool][2]float64{false: {0.3, 3}, true: {3, 3}}, set: func(t Target, _ setting) {
			t.eachLink(func(l *memnet.Link) { l.SetCut(true) })
		}},
		{Name: "one-way link", Cuts: true, set: func(t Target, s setting) {
			for _, l := range t.Out[:int(s.pick(1, float64(len(t.Out))))] {
				l.SetCut(true)
			}
		}},
		{Name: "MTU black hole", Cuts: true, set: func(t Target, s setting) {
			if t.Out[0].SetMTU(mtu); s.severe {
				t.eachLink(func(l *memnet.Link) { l.SetMTU(mtu) })
			} else {
				t.In[0].SetMTU(mtu)
			}
		}},
	}
}

// Run applies the fault to the targets for the duration d, and then ends it. unit is a fifth of the cluster's lease,
// and load is how many bytes per second are replicated.
func (f Fault) Run(targets []Target, severity Severity, d, unit time.Duration, load int) {
	s := setting{severity != Mild, unit, load}
	step := unit / 10
	for elapsed := time.Duration(0); elapsed < d; {
		on, length := f.isOn(severity, elapsed, unit), step
		for elapsed+length < d && f.isOn(severity, elapsed+length, unit) == on {
			length += step
		}
		for _, t := range targets {
			if on {
				f.set(t, s)
			}
		}
		time.Sleep(length)
		elapsed += length
		for _, t := range targets {
			t.SetDisk(0)
			t.SetApply(0)
			t.eachLink((*memnet.Link).Heal)
		}
	}
}

// isOn reports whether the fault is present at some time after its start.
func (f Fault) isOn(severity Severity, elapsed, unit time.Duration) bool {
	within := func(cycle [2]float64) bool {
		on, off := time.Duration(cycle[0]*float64(unit)), time.Duration(cycle[1]*float64(unit))
		return off == 0 || elapsed%(on+off) < on
	}
	return within(f.flap[severity != Mild]) && (severity != Intermittent || within([2]float64{7, 5}))
}
