package node

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"time"
)

// The machine becomes busy when the spare fraction of its CPU time falls below busyBelow, and stays so until
// it exceeds notBusyAbove. The gap is larger than what busy nodes save by batching, which is up to a tenth.
const (
	busyBelow    = 0.2
	notBusyAbove = 0.35
)

const (
	cpuPollInterval = 2 * time.Second
	// minBusyPolls consecutive polls make the machine busy. A garbage collection is over sooner, and so is
	// the start of a connection storm, which uses CPU before its first connections are in the Raft log.
	minBusyPolls = 3
	// minStormConnects new connections between two polls count as a connection storm.
	minStormConnects = 100
	// maxStormPause is for how many polls a saturated machine stays so without such connections. A cluster that is behind
	// admits few clients, and those that time out return in waves.
	maxStormPause = 8
)

// cpuMonitor detects that the machine has little spare CPU while messages are flowing or clients are connecting.
type cpuMonitor struct {
	counts    activity
	last      cpuTime // zero without traffic
	busyPolls int     // consecutive polls with little spare CPU and no connection storm
	busy      bool
	saturated bool // there is a connection storm, and little spare CPU
	calmPolls int  // since the last one with a storm
}

// activity has the running totals of this node's messages, of the cluster's connections, and of the attempts to connect to
// this node. Those show a storm even if few of its clients get as far as the Raft log.
type activity struct{ messages, connects, attempts int64 }

// cpuTime is the time of all processors since boot, in kernel ticks.
type cpuTime struct{ spare, all uint64 }

// cpuMonitorTask returns the periodic task that makes proposal batches linger longer while the CPU is busy, and
// tells the leader when logins saturate it.
func (n *Node) cpuMonitorTask() func(context.Context) {
	var m cpuMonitor
	read := readCPUTime
	if n.deps.IdleCPU {
		read = func() cpuTime { return cpuTime{} }
	}
	return func(context.Context) {
		n.consensus.SetBusy(m.poll(activity{n.broker.MessageCount(), n.store.Claims(), int64(n.broker.ConnectionAttempts())}, read))
		n.consensus.SetSaturated(m.saturated)
	}
}

// poll reports whether the machine is busy. A connection storm does not count: handshakes use any free CPU, including
// what longer batching would save.
func (m *cpuMonitor) poll(counts activity, read func() cpuTime) bool {
	storm := max(counts.connects-m.counts.connects, counts.attempts-m.counts.attempts) >= minStormConnects
	var now cpuTime
	if storm || m.saturated || counts.messages-m.counts.messages >= minTraffic {
		now = read()
	}
	before := m.last
	m.counts, m.last = counts, now
	if before.all == 0 || now.all <= before.all {
		m.busyPolls, m.busy, m.saturated = 0, false, false
		return false
	}
	// Linux's iowait counter can decrease.
	spare := (float64(now.spare) - float64(before.spare)) / float64(now.all-before.all)
	if m.busyPolls++; storm || spare >= busyBelow {
		m.busyPolls = 0
	}
	m.busy = m.busyPolls >= minBusyPolls || m.busy && spare <= notBusyAbove
	if m.calmPolls++; storm {
		m.calmPolls = 0
	}
	m.saturated = storm && spare < busyBelow || m.saturated && spare <= notBusyAbove && m.calmPolls <= maxStormPause
	return m.busy
}

// readCPUTime reads /proc/stat, and returns the zero value if that fails.
func readCPUTime() cpuTime {
	f, err := os.Open("/proc/stat")
	if err != nil {
		return cpuTime{}
	}
	defer f.Close()
	return parseCPUTime(bufio.NewReaderSize(f, 256))
}

// parseCPUTime parses the first line of /proc/stat. Niced processes yield the CPU, so their time counts as
// spare. Steal time is left out, because a hypervisor takes it from an idle machine too.
func parseCPUTime(r io.Reader) cpuTime {
	var user, nice, system, idle, disks, irq, softIRQ uint64
	if _, err := fmt.Fscanf(r, "cpu %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &disks, &irq, &softIRQ); err != nil {
		return cpuTime{}
	}
	spare := nice + idle + disks
	return cpuTime{spare, spare + user + system + irq + softIRQ}
}
