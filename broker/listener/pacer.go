package listener

import (
	"net/netip"
	"runtime"
	sched "runtime/metrics"
	"sync"
	"time"
)

// pacer limits how many connections per second start their TLS handshake, or are cleaned up, while messages
// are flowing and goroutines wait too long for a core. Otherwise thousands of clients that connect or
// disconnect at once would delay the rest. The rate adapts like TCP congestion control: it grows while the Go
// scheduler keeps up, and halves when it lags. A node without traffic is not slowed, and one with spare CPU
// not for long, unless the cluster cannot admit the clients as fast as they finish their handshakes.
type pacer struct {
	// messages is AdmissionConfig.Messages. With nil, nothing is paced.
	messages func() int64
	late     func() bool
	urgent   func() bool // see AdmissionConfig; may be nil
	// backlogged reports whether clients that have finished their handshakes are still waiting. It may be nil.
	backlogged func() bool
	weight     float64 // scales the rates: cores times events that cost as much as one handshake

	mu         sync.Mutex
	queue      fairQueue[chan struct{}]
	tokens     float64 // how many may proceed at once
	rate       float64 // per second
	minRate    float64 // lower bound of rate while connections wait, or else 0
	refilledAt time.Time
	running    bool
	idleSince  time.Time // when the queue last became empty

	lastCount int64     // result of the last call of messages
	trafficAt time.Time // when traffic was last seen
}

const (
	// paceInterval is how often waiting connections are admitted, and adjustInterval how often the rate is
	// adjusted. The load from a handshake takes about that long to show.
	paceInterval   = 5 * time.Millisecond
	adjustInterval = 50 * time.Millisecond
	// Rates are in connections per second and core. minPaceRate applies however much the scheduler lags, and
	// initialPaceRate at the start of a connection storm.
	minPaceRate     = 75.0
	initialPaceRate = 100.0
	// minUrgentPaceRate is the minimum while a cluster member is down, because its clients have no service.
	minUrgentPaceRate = 250.0
	// paceRateStep is added after each adjustInterval without scheduler lag.
	paceRateStep = 10.0
	// peakPaceRate is more than a core can handle. A higher rate is cut to it before it is halved.
	peakPaceRate = 4000.0
	// unlimitedPaceRate is so high that it has no effect.
	unlimitedPaceRate = 1e6
	// closesPerHandshake is how many closed connections cost as much as one handshake.
	closesPerHandshake = 2
	// paceResetDelay is how long the queue must be empty for the rate to return to initialPaceRate.
	paceResetDelay = time.Second
	// burstSeconds is the size of the token bucket, in seconds at the current rate.
	burstSeconds = 0.05
	// catchUpSeconds is how many seconds at the minimum rate are made up for after a late tick.
	catchUpSeconds = 0.25
	// minTrafficMessages per adjustInterval count as traffic, which may then pause for trafficTimeout: a
	// connection storm can hold up messages that are there.
	minTrafficMessages = 3
	trafficTimeout     = 500 * time.Millisecond
	// The scheduler lags if more than one in lateOneIn goroutines waited over lateSeconds for a core. The
	// writers of one batch start together, so the last of them waits even on a node with spare CPU.
	lateSeconds = 4e-3
	lateOneIn   = 30
)

func newPacer(messages func() int64, weight float64) *pacer {
	p := &pacer{messages: messages, late: newSchedulerLagProbe(), weight: weight * float64(runtime.GOMAXPROCS(0))}
	p.rate = initialPaceRate * p.weight
	return p
}

// wait blocks until the rate admits a connection from source, or done is closed. It returns the time waited.
func (p *pacer) wait(source netip.Addr, done <-chan struct{}) time.Duration {
	if p.messages == nil {
		return 0
	}
	began := time.Now()
	p.mu.Lock()
	if p.refill(began); p.queue.n == 0 && p.tokens >= 1 {
		p.tokens--
		p.mu.Unlock()
		return 0
	}
	turn := make(chan struct{})
	w := p.queue.push(source, turn)
	if !p.running {
		p.running = true
		if began.Sub(p.idleSince) > paceResetDelay {
			p.rate = initialPaceRate * p.weight
		}
		go p.run()
	}
	p.mu.Unlock()
	select {
	case <-turn:
	case <-done:
		p.mu.Lock()
		p.queue.remove(w)
		p.mu.Unlock()
	}
	return time.Since(began)
}

// refill adds the tokens earned since the last call. The caller holds mu.
func (p *pacer) refill(now time.Time) {
	p.tokens = min(p.tokens+now.Sub(p.refilledAt).Seconds()*p.rate, max(1, p.rate*burstSeconds, p.minRate*catchUpSeconds))
	p.refilledAt = now
}

// run admits waiting connections and adjusts the rate, until the queue is empty.
func (p *pacer) run() {
	tick := time.Tick(paceInterval)
	p.late()
	adjustedAt := time.Now()
	p.hasTraffic(adjustedAt) // traffic since the last storm may still be flowing
	for now := range tick {
		var rate, least float64
		adjust := now.Sub(adjustedAt) >= adjustInterval
		if adjust {
			backlog := p.backlogged != nil && p.backlogged()
			rate, least = p.nextRate(p.late() || backlog, p.hasTraffic(now) || backlog), p.lowestRate()
			adjustedAt = now
		}
		p.mu.Lock()
		if adjust {
			p.rate, p.minRate = max(rate, least), least
		}
		p.refill(now)
		for p.queue.n > 0 && p.tokens >= 1 {
			p.tokens--
			close(p.queue.pop())
		}
		if p.queue.n == 0 {
			p.running, p.idleSince, p.minRate = false, now, 0
			p.mu.Unlock()
			return
		}
		p.mu.Unlock()
	}
}

// lowestRate returns the rate per second that is allowed however much the scheduler lags.
func (p *pacer) lowestRate() float64 {
	if p.urgent != nil && p.urgent() {
		return minUrgentPaceRate * p.weight
	}
	return minPaceRate * p.weight
}

// hasTraffic reports whether MQTT messages have flowed within the last trafficTimeout. Only run calls it.
func (p *pacer) hasTraffic(now time.Time) bool {
	n := p.messages()
	if n-p.lastCount >= minTrafficMessages {
		p.trafficAt = now
	}
	p.lastCount = n
	return now.Sub(p.trafficAt) < trafficTimeout
}

// nextRate returns the rate for the next adjustInterval: unlimited without traffic, halved if the scheduler
// lags, and otherwise one step higher. Only run calls it, and nothing else writes rate while run is active.
func (p *pacer) nextRate(late, traffic bool) float64 {
	switch {
	case !traffic:
		return unlimitedPaceRate
	case late:
		return min(p.rate, peakPaceRate*p.weight) / 2
	}
	return min(p.rate+paceRateStep*p.weight, unlimitedPaceRate)
}

// newSchedulerLagProbe returns a function that reports whether goroutines of this process have waited too
// long for a core since its last call.
func newSchedulerLagProbe() func() bool {
	samples := []sched.Sample{{Name: "/sched/latencies:seconds"}}
	var seen []uint64
	return func() bool {
		sched.Read(samples)
		if samples[0].Value.Kind() != sched.KindFloat64Histogram {
			return false
		}
		h := samples[0].Value.Float64Histogram()
		if seen == nil {
			seen = make([]uint64, len(h.Counts))
		}
		var all, late uint64
		for i, n := range h.Counts {
			all += n - seen[i]
			if h.Buckets[i] >= lateSeconds {
				late += n - seen[i]
			}
		}
		copy(seen, h.Counts)
		return late*lateOneIn > all
	}
}
