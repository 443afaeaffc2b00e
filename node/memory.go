package node

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/metricset"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/prometheus/client_golang/prometheus"
)

// Memory is low once its use, without garbage, exceeds one fraction of the limit, and until it falls below
// the other. The headroom up to the limit is for existing sessions, and for garbage between two collections.
const (
	lowMemoryAbove = 0.8
	recoveredBelow = 0.75
	// minHeadroom is how many bytes should remain above lowMemoryAbove. Packets are no smaller on small nodes,
	// so there the thresholds are up to a tenth of the limit lower. With less headroom the garbage collector
	// cannot keep up, and memory grows past the limit.
	minHeadroom        = 160 << 20
	memoryPollInterval = wakeup.BaseInterval
	// forcedGCInterval is how often garbage is collected while memory is low. A node that refuses clients
	// may otherwise allocate too little to find out that memory has been freed.
	forcedGCInterval = 5 * time.Second
)

// minMemoryLimit replaces a lower limit. An idle node uses 20 to 30 MB, so with much less it would
// refuse every client for ever. It still starts, because the cluster may need its vote.
const minMemoryLimit = 64 << 20

// These constants adapt GOGC to the live heap. With a fixed value, a small node would collect all the time,
// and a large one would hold twice the memory that it needs. Each collection takes all idle cores and delays
// messages: three nodes with 5,000 clients on two cores had a p99 of 38 ms with 64 MiB of garbage between
// collections, and 27 ms with 192 MiB. A heap that would exceed largeHeap with its garbage is allowed less,
// because memory is returned to the system slowly after a peak.
const (
	executableBytes = 32 << 20 // resident pages of the program file
	targetGarbage   = 192 << 20
	largeHeap       = 352 << 20
	garbageDivisor  = 8 // garbage gets at most 1/8 of the limit, for small machines
	minGCPercent    = 50
	maxGCPercent    = 400
)

const (
	minLimitChange = 4 << 20 // smallest change of the Go runtime's memory limit that is applied
	externalDecay  = 64      // the estimate of memory outside the Go runtime decays by 1/64 per sample
)

// A collection takes longer with more clients, and delays their messages. A node with traffic may therefore
// keep garbage for each client. Traffic means minTraffic messages in some second within trafficTimeout.
const (
	garbagePerClient = 48 << 10
	minTraffic       = 100
	trafficTimeout   = time.Minute
	messagesPerHash  = 20 // a password hash counts as this many messages, because it leaves megabytes of garbage
)

// gcPercent returns the GOGC value for the given live bytes, memory limit and number of clients with traffic.
func gcPercent(live, limit, clients uint64) int {
	garbage := min(max(min(targetGarbage, largeHeap-min(live, largeHeap)), clients*garbagePerClient), limit/garbageDivisor)
	ceiling := max(maxGCPercent, clients*garbagePerClient*100/max(live, 1))
	return int(min(max(garbage*100/max(live, 1), minGCPercent), ceiling))
}

// memoryMonitor compares the process's memory use with its limit, and tunes the garbage collector.
type memoryMonitor struct {
	limit     uint64
	percent   int    // the last GOGC that was set; 0 if the environment sets it
	external  uint64 // bytes of this process outside the Go runtime
	softLimit uint64 // the last memory limit that was set for the Go runtime
	reserve   uint64 // bytes that count as used, to leave minHeadroom
	unused    fragmentation
	low       atomic.Bool
	used      atomic.Uint64
	log       *slog.Logger
	samples   []metrics.Sample // liveMemoryMetrics, then mappedMemoryMetrics; guarded by sampling

	sampling sync.Mutex
	// pauseReads is Broker.PauseReads, or nil. It is guarded by sampling.
	pauseReads func(during func()) bool

	clients     atomic.Uint64 // peak number of clients since traffic began; 0 without traffic
	messages    int64         // used only by recordTraffic, like lastTraffic
	lastTraffic time.Time
}

// recordTraffic is called every second with the running totals of messages and password hashes. While
// they grow quickly, it keeps the peak number of clients for gcPercent.
func (m *memoryMonitor) recordTraffic(messages, hashes int64, clients int) {
	messages += hashes * messagesPerHash
	if messages-m.messages >= minTraffic {
		m.lastTraffic = time.Now()
		m.clients.Store(max(m.clients.Load(), uint64(clients))) // clients that left will return in a reconnect storm
	} else if time.Since(m.lastTraffic) > trafficTimeout {
		m.clients.Store(0)
	}
	m.messages = messages
}

// initialRuntimeLimit is GOMEMLIMIT. It is read before any node has changed the runtime's limit, or a node that
// is opened again in the same process would take its predecessor's lower limit for the operator's.
var initialRuntimeLimit = debug.SetMemoryLimit(-1)

// newMemoryMonitor sets the Go runtime's memory limit and GOGC, and registers the memory metrics. A limit of
// 0 means GOMEMLIMIT, or else three quarters of the available memory. The limit is soft: near it, the garbage
// collector works harder and new clients are refused.
func newMemoryMonitor(limit uint64, log *slog.Logger, reg prometheus.Registerer) (*memoryMonitor, error) {
	m := &memoryMonitor{limit: limit, log: log}
	if m.limit == 0 {
		if set := initialRuntimeLimit; set != math.MaxInt64 {
			m.limit = uint64(set)
		} else {
			m.limit = availableMemory(os.DirFS("/")) / 4 * 3
		}
	}
	m.limit = cmp.Or(m.limit, math.MaxInt64)
	if m.limit < minMemoryLimit {
		log.Warn("the memory limit is too low to serve clients, so the minimum is used instead: give the node at least 128MiB",
			"limit", m.limit, "minimum", minMemoryLimit)
		m.limit = minMemoryLimit
	}
	m.reserve = min(m.limit/10, minHeadroom-min(m.limit/5, minHeadroom))
	m.setRuntimeLimit(0)
	if os.Getenv("GOGC") == "" {
		m.percent = gcPercent(0, m.limit, 0)
		debug.SetGCPercent(m.percent)
	}
	for _, name := range append(liveMemoryMetrics(), mappedMemoryMetrics()...) {
		m.samples = append(m.samples, metrics.Sample{Name: name})
	}
	gauges := metricset.New(reg, "mqcluster_node_memory_")
	gauges.GaugeFunc("limit_bytes", "The effective memory limit: limits.memory, or its automatic value.", func() float64 { return float64(m.limit) })
	gauges.GaugeFunc("used_bytes", "Live memory at the most recent garbage collection.", func() float64 { return float64(m.used.Load()) })
	return m, gauges.Err()
}

// startMemoryMonitor must run before the Raft log is replayed, which creates much garbage on a small heap.
func (n *Node) startMemoryMonitor(context.Context) (err error) {
	if n.mem, err = newMemoryMonitor(uint64(n.Config().Limits.Memory), n.log, n.reg); err == nil {
		n.wg.Go(func() { n.mem.watch(n.ctx) })
	}
	return err
}

func (n *Node) reportTrafficToGC(context.Context) {
	n.mem.recordTraffic(n.broker.MessageCount(), n.access.HashedChecks(), int(n.broker.Stats().Connected))
}

// liveMemoryMetrics returns the names of the runtime metrics whose sum is the memory in use, without garbage.
func liveMemoryMetrics() []string {
	return []string{
		"/gc/heap/live:bytes", "/memory/classes/heap/stacks:bytes", "/memory/classes/os-stacks:bytes",
		"/memory/classes/metadata/mspan/inuse:bytes", "/memory/classes/metadata/other:bytes", "/memory/classes/other:bytes",
	}
}

// mappedMemoryMetrics returns the names of the runtime metrics for mapped memory and for its released part.
func mappedMemoryMetrics() []string {
	return []string{"/memory/classes/total:bytes", "/memory/classes/heap/released:bytes"}
}

// setRuntimeLimit sets the Go runtime's memory limit so that the whole process stays within m.limit, given
// the bytes that it uses outside the runtime. With cgo, Pebble's caches and tables take 100 MiB or more.
func (m *memoryMonitor) setRuntimeLimit(external uint64) {
	// Use the recent peak, because memory that was just freed may soon be allocated again.
	m.external = max(external, m.external-m.external/externalDecay)
	// The resident pages of the executable also count as the process's memory.
	soft := m.limit - min(m.limit/16, executableBytes) - min(m.external, m.limit/2)
	if d := int64(soft - m.softLimit); m.softLimit != 0 && d > -minLimitChange && d < minLimitChange {
		return // setting the limit briefly stops the world
	}
	m.softLimit = soft
	debug.SetMemoryLimit(int64(min(soft, math.MaxInt64)))
}

// watch samples the memory use until ctx ends, and forces garbage collections while memory is low.
func (m *memoryMonitor) watch(ctx context.Context) {
	const littleAllocated = 1 << 20
	allocated, before := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}, uint64(0)
	collected, sampled := time.Now(), time.Now()
	m.sample()
	for range wakeup.Ticks(ctx, memoryPollInterval) {
		// Skip samples on an idle node, where reading the kernel's figures would be much of the CPU use.
		metrics.Read(allocated)
		now := allocated[0].Value.Uint64()
		if now-before < littleAllocated && time.Since(sampled) < forcedGCInterval && !m.low.Load() {
			continue
		}
		before, sampled = now, time.Now()
		if m.sample(); m.low.Load() && time.Since(collected) > forcedGCInterval {
			runtime.GC()
			collected = time.Now()
		}
	}
}

// fits reports whether need more bytes could be used without making memory low. It may collect
// garbage, because the last sample can include memory that has been freed since.
func (m *memoryMonitor) fits(need int64) bool {
	fits := func() bool { return m.usedFraction()+float64(need)/float64(m.limit) <= lowMemoryAbove }
	if !fits() {
		runtime.GC()
		m.sample()
	}
	return fits()
}

// sample measures the memory use, and updates the runtime's limit, the low-memory state and GOGC.
func (m *memoryMonitor) sample() {
	m.sampling.Lock()
	defer m.sampling.Unlock()
	used := m.measure()
	// What is allocated during a collection counts as live. Thousands of clients that read from disk add tens of megabytes that way.
	if !m.low.Load() && m.fractionOf(used) > lowMemoryAbove && m.pauseReads != nil && m.pauseReads(runtime.GC) {
		used = m.measure()
	}
	m.setUsed(used)
	m.tuneGC(used)
}

func (m *memoryMonitor) setPauseReads(pause func(during func()) bool) {
	m.sampling.Lock()
	defer m.sampling.Unlock()
	m.pauseReads = pause
}

// measure returns the bytes in use, and updates the runtime's limit. The caller holds sampling.
func (m *memoryMonitor) measure() uint64 {
	own := residentBytes()
	metrics.Read(m.samples)
	own = min(own, residentBytes()) // a concurrent change must not count as external memory
	var used uint64
	parts := len(m.samples) - len(mappedMemoryMetrics())
	for _, s := range m.samples[:parts] {
		if s.Value.Kind() == metrics.KindUint64 {
			used += s.Value.Uint64()
		}
	}
	mapped := m.samples[parts].Value.Uint64() - m.samples[parts+1].Value.Uint64()
	m.setRuntimeLimit(max(own, mapped) - mapped)
	m.unused.sample(m.limit / fragmentationDivisor)
	return used + m.external
}

// tuneGC adapts GOGC to the bytes in use. That briefly stops the world, so small changes are skipped.
func (m *memoryMonitor) tuneGC(used uint64) {
	want := gcPercent(used, m.limit, m.clients.Load())
	small := want*5 <= m.percent*6 && want*6 >= m.percent*5 && want != minGCPercent && want != maxGCPercent
	if m.percent == 0 || want == m.percent || small {
		return
	}
	m.percent = want
	debug.SetGCPercent(want)
}

// usedFraction returns the used share of the memory limit, including the reserve and heap fragmentation.
func (m *memoryMonitor) usedFraction() float64 { return m.fractionOf(m.used.Load()) }

func (m *memoryMonitor) fractionOf(used uint64) float64 {
	return float64(used+m.reserve+m.unused.bytes.Load()) / float64(m.limit)
}

// usage returns the bytes in use and the limit, which is 0 if there is none.
func (m *memoryMonitor) usage() (used, limit uint64) {
	if m.limit == math.MaxInt64 {
		return m.used.Load(), 0
	}
	return m.used.Load(), m.limit
}

// setUsed stores the bytes in use, and sets or clears the low-memory state, logging each transition.
func (m *memoryMonitor) setUsed(used uint64) {
	m.used.Store(used)
	share := m.usedFraction()
	switch low := m.low.Load(); {
	case !low && share > lowMemoryAbove:
		m.low.Store(true)
		m.log.Warn("memory is low: raise limits.memory, or move clients to other nodes",
			"used", used, "limit", m.limit)
	case low && share < recoveredBelow:
		m.low.Store(false)
		m.log.Info("memory is no longer low; accepting clients again", "used", used, "limit", m.limit)
	}
}

// residentBytes returns the resident memory of this process without mapped files, or 0 if it is unknown.
func residentBytes() uint64 {
	data, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0
	}
	var size, all, shared uint64 // pages
	if _, err := fmt.Sscan(string(data), &size, &all, &shared); err != nil {
		return 0
	}
	return (all - min(shared, all)) * uint64(os.Getpagesize())
}

// Fragmentation counts as used memory up to 1/fragmentationDivisor of the limit, and up to maxFragmentation
// bytes, because a large node has enough headroom for more.
const (
	fragmentationDivisor = 10
	maxFragmentation     = 64 << 20
)

// fragmentation measures the free heap space between small objects that stayed unused for a whole GC cycle.
// New objects do not fit there, and it cannot be returned to the system. It therefore reduces the garbage
// collector's headroom, without which the heap grows past the limit.
type fragmentation struct {
	bytes   atomic.Uint64
	cycle   uint64 // number of the current GC cycle
	minFree uint64 // fewest free bytes seen in that cycle
}

// sample reads the unused heap bytes from the Go runtime, and records them, capped at maxBytes.
func (f *fragmentation) sample(maxBytes uint64) {
	s := [...]metrics.Sample{{Name: "/gc/cycles/total:gc-cycles"}, {Name: "/memory/classes/heap/unused:bytes"}}
	metrics.Read(s[:])
	f.record(s[0].Value.Uint64(), min(s[1].Value.Uint64(), maxBytes, maxFragmentation))
}

// record takes a sample of the free bytes, and sets f.bytes to the minimum of the previous GC cycle. The
// minimum excludes the space that garbage leaves and that is soon reused.
func (f *fragmentation) record(cycle, free uint64) {
	if cycle != f.cycle {
		f.bytes.Store(f.minFree)
		f.cycle, f.minFree = cycle, free
	}
	f.minFree = min(f.minFree, free)
}
