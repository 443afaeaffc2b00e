package loadgen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/internal/seqcheck"
)

// SchemaVersion is the version of the report's JSON format. Adding a field does not raise it, and existing
// fields keep their names, units and meanings.
const SchemaVersion = 1

// Report is the result of a run. Rates are per second, measured from the first send to the last delivery.
type Report struct {
	Schema   int       `json:"schema"`
	Scenario string    `json:"scenario"`
	Started  time.Time `json:"started"`
	Setup    Setup     `json:"setup"`

	Seconds      float64 `json:"seconds"`
	Sent         int64   `json:"sent"`
	Acknowledged int64   `json:"acknowledged"` // by PUBACK or PUBCOMP
	Refused      int64   `json:"refused"`      // acknowledged with an error reason code
	Expected     int64   `json:"expected"`     // deliveries that should occur
	Delivered    int64   `json:"delivered"`    // each message once per receiver
	Lost         int64   `json:"lost"`
	Duplicates   int64   `json:"duplicates"` // deliveries beyond the first
	Disorder     int64   `json:"disorder"`   // first deliveries after a later message of the same publisher
	Misrouted    int64   `json:"misrouted"`  // deliveries to a subscriber that should not get them
	// Unexpected counts acknowledgements that matched no in-flight message.
	Unexpected int64 `json:"unexpected_acks"`
	// Stalls counts how often a QoS 0 publisher assumed that its in-flight messages were lost, and continued.
	Stalls int64 `json:"stalls"`
	// Losses lists the first few pairs of publisher and receiver that lost messages.
	Losses []Loss `json:"losses,omitempty"`

	DeliveryRate float64    `json:"delivery_rate"`
	Latency      *Quantiles `json:"latency,omitempty"`     // from publishing until the subscriber reads
	AckLatency   *Quantiles `json:"ack_latency,omitempty"` // from publishing until the acknowledgement
	SendLag      *Quantiles `json:"send_lag,omitempty"`    // from the scheduled until the actual send

	Connections *Connections `json:"connections,omitempty"`
	Phases      []Phase      `json:"phases,omitempty"`

	Processes []Process `json:"processes,omitempty"`
	// CPUPerMessage is the CPU time of all measured processes per delivery (in Connects, per connection), in µs.
	CPUPerMessage float64 `json:"cpu_us_per_message,omitempty"`
	GeneratorCPU  float64 `json:"generator_cpu_seconds"`

	// Figures are measurements that are specific to a scenario or case.
	Figures []Figure `json:"figures,omitempty"`

	// Notes are free-text remarks about the run.
	Notes []string `json:"notes,omitempty"`

	Errors     []string `json:"errors,omitempty"`
	ErrorCount int      `json:"error_count"`
}

// Setup records the configuration of a run in its report, with the defaults filled in.
type Setup struct {
	Version    int     `json:"version"`
	QoS        int     `json:"qos"`
	Size       int     `json:"size"`
	Clients    int     `json:"clients"`
	Members    int     `json:"members,omitempty"`
	Count      int     `json:"count,omitempty"`
	Duration   float64 `json:"duration_seconds,omitempty"`
	Window     int     `json:"window"`
	Rate       float64 `json:"rate,omitempty"`
	Topics     int     `json:"topics,omitempty"`
	Fillers    int     `json:"fillers,omitempty"`
	Batch      int     `json:"batch"`
	Persistent bool    `json:"persistent"`
	TLS        bool    `json:"tls"`
	Resume     bool    `json:"resume,omitempty"`
	Handshake  bool    `json:"handshake_only,omitempty"`
}

// Loss describes the messages of one publisher that one receiver did not get.
type Loss struct {
	Publisher string `json:"publisher"`
	Receiver  string `json:"receiver"`
	Lost      int64  `json:"lost"`
	// First and Last are the lowest and highest lost sequence numbers, which start at 0.
	First uint32 `json:"first"`
	Last  uint32 `json:"last"`
}

// Connections holds the results of the Connects and Idle scenarios.
type Connections struct {
	Made      int64      `json:"made"`
	Resumed   int64      `json:"resumed"` // TLS sessions
	Refused   int64      `json:"refused"` // attempts that an overloaded broker refused
	Rate      float64    `json:"rate"`
	Handshake *Quantiles `json:"handshake,omitempty"` // dial to CONNACK, of the attempt that succeeded
	// Waited is the time from the first attempt to the CONNACK, including retries.
	Waited *Quantiles `json:"waited,omitempty"`
	// Bytes is the growth of the measured processes' resident memory per idle connection.
	Bytes float64 `json:"bytes_per_connection,omitempty"`
}

// Phase is a separately measured part of a run, such as filling the queues or draining them.
type Phase struct {
	Name          string  `json:"name"`
	N             int     `json:"n,omitempty"` // in a scaling series, the number of clients, topics or filters
	Messages      int64   `json:"messages"`
	Seconds       float64 `json:"seconds"`
	Rate          float64 `json:"rate"`
	CPUPerMessage float64 `json:"cpu_us_per_message,omitempty"`
	P99           float64 `json:"p99_ms,omitempty"` // delivery latency, if meaningful
}

// Figure is a named measurement that is specific to a scenario or case. Lower values are better.
type Figure struct {
	Name  string  `json:"name"`
	Unit  string  `json:"unit"`
	Value float64 `json:"value"`
	// Ratio is relative to the same figure of the comparison's baseline target, or 0 if unknown.
	Ratio float64 `json:"ratio,omitempty"`
}

func (f Figure) String() string { return fmt.Sprintf("%s %.2f %s", f.Name, f.Value, f.Unit) }

// AddFigure appends a scenario-specific measurement to the report.
func (p *Report) AddFigure(name, unit string, value float64) {
	p.Figures = append(p.Figures, Figure{Name: name, Unit: unit, Value: value})
}

// Process is the resource usage of one measured broker process during the run.
type Process struct {
	PID       int     `json:"pid"`
	Name      string  `json:"name"`
	CPU       float64 `json:"cpu_seconds"`
	Switches  int64   `json:"context_switches,omitempty"`
	Written   int64   `json:"disk_written_bytes,omitempty"`
	RSSBefore int64   `json:"rss_before_bytes"`
	RSSAfter  int64   `json:"rss_after_bytes"`
	RSSPeak   int64   `json:"rss_peak_bytes"` // since the process started
}

func newReport(c *Config, start time.Time) Report {
	s := Setup{Version: int(c.Version), QoS: int(c.QoS), Size: c.Size, Clients: c.Clients, Count: c.Count,
		Duration: c.Duration.Seconds(), Window: c.Window, Rate: c.Rate, Topics: c.Topics, Fillers: c.Fillers, Batch: c.Batch, Persistent: c.Persistent,
		TLS: c.TLS != nil, Resume: c.Resume, Handshake: c.HandshakeOnly}
	if c.Scenario == Shared {
		s.Members = c.Members
	}
	return Report{Schema: SchemaVersion, Scenario: c.Scenario, Started: start, Setup: s}
}

// setUsage records each process's resource usage between two samples, and their total CPU time divided by n.
func (p *Report) setUsage(before, after []process.Usage, n int64) {
	p.Processes = p.Processes[:0]
	for i, b := range before {
		a := after[i]
		p.Processes = append(p.Processes, Process{PID: a.PID, Name: a.Name, CPU: (a.CPU - b.CPU).Seconds(),
			Switches: a.Switches - b.Switches, Written: a.Written - b.Written, RSSBefore: b.Resident, RSSAfter: a.Resident, RSSPeak: a.Peak})
	}
	p.CPUPerMessage = cpuMicrosPer(before, after, n)
}

// readUsage returns the cumulative resource usage of each process, with an entry even for one that fails.
func readUsage(pids []int) (all []process.Usage, err error) {
	for _, pid := range pids {
		u, readErr := process.UsageOf(pid)
		if readErr != nil {
			err = fmt.Errorf("read the usage of process %d: %w", pid, readErr)
		}
		all = append(all, u)
	}
	return all, err
}

// sampleUsage returns the cumulative resource usage of the measured processes. One that exits fails the run.
func (r *run) sampleUsage() []process.Usage {
	if r.cfg.OnSample != nil {
		r.cfg.OnSample()
	}
	all, err := readUsage(r.cfg.PIDs)
	r.fail(err)
	return all
}

// generatorCPU returns the CPU time that this process has used so far.
func generatorCPU() time.Duration {
	u, _ := process.UsageOf(os.Getpid()) // zero on systems without /proc
	return u.CPU
}

// cpuMicrosPer returns the processes' total CPU time between two samples, in microseconds, divided by n.
func cpuMicrosPer(before, after []process.Usage, n int64) float64 {
	var cpu time.Duration
	for i := range before {
		cpu += after[i].CPU - before[i].CPU
	}
	if n == 0 {
		return 0
	}
	return float64(cpu.Microseconds()) / float64(n)
}

// reportTotals adds the counters and latencies of all clients to the report, after they have stopped.
func (r *run) reportTotals(elapsed time.Duration) {
	p := &r.report
	var latency, acks, lag histogram
	for _, b := range r.pubs {
		p.Sent += int64(b.sent.Load())
		p.Stalls += int64(b.window.stalls)
		lag.merge(&b.lag)
		due := int64(b.sent.Load())
		if a := b.sender; a != nil {
			p.Acknowledged += int64(a.completed)
			p.Refused += int64(a.refused)
			p.Unexpected += int64(a.unexpected)
			acks.merge(&a.latency)
			due -= int64(a.refused)
		}
		p.Expected += due * int64(b.receivers)
	}
	for _, s := range r.subs {
		latency.merge(&s.tally.latency)
		p.Misrouted += int64(s.tally.misrouted)
		for i := range s.tally.flows {
			p.Disorder += int64(s.tally.flows[i].Disorder)
			if s.tally.group == nil {
				r.reportFlow(&s.tally.flows[i], r.pubs[int(s.tally.firstPublisher)+i], s.id)
			}
		}
	}
	for _, g := range r.groups {
		for i := range g.flows {
			r.reportFlow(&g.flows[i], r.pubs[i], "the shared group")
		}
	}
	p.Lost = max(0, p.Expected-p.Delivered)
	p.Seconds = elapsed.Seconds()
	if p.Seconds > 0 {
		p.DeliveryRate = float64(p.Delivered) / p.Seconds
	}
	p.Latency, p.AckLatency, p.SendLag = latency.quantiles(), acks.quantiles(), lag.quantiles()
	p.GeneratorCPU = (generatorCPU() - r.startCPU).Seconds()
}

// reportFlow adds the deliveries, duplicates and losses between one publisher and one receiver to the report.
func (r *run) reportFlow(f *seqcheck.Flow, from *publisher, receiver string) {
	p := &r.report
	p.Delivered += int64(f.Unique)
	p.Duplicates += int64(f.Duplicates)
	spans := f.Lost(from.sent.Load())
	if len(spans) == 0 || len(p.Losses) == maxListed {
		return
	}
	l := Loss{Publisher: from.id, Receiver: receiver, First: spans[0].From, Last: spans[len(spans)-1].To}
	for _, s := range spans {
		l.Lost += int64(s.To-s.From) + 1
	}
	p.Losses = append(p.Losses, l)
}

// checkResult copies the recorded errors into the report. It returns an error if there were any, if the
// broker broke the QoS guarantee or cfg.Strict, or if no message arrived.
func (r *run) checkResult(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, err := range r.errs {
		r.report.Errors = append(r.report.Errors, err.Error())
	}
	r.report.ErrorCount = r.nerrs
	p := &r.report
	switch {
	case ctx.Err() != nil && len(r.errs) > 0:
		return r.errs[0]
	case r.nerrs > 0:
		return fmt.Errorf("%d errors; the first was: %w", r.nerrs, r.errs[0])
	case r.cfg.QoS > 0 && p.Lost > 0:
		return fmt.Errorf("%d of %d messages were lost at QoS %d", p.Lost, p.Expected, r.cfg.QoS)
	case r.cfg.QoS == 2 && p.Duplicates > 0:
		return fmt.Errorf("%d messages were delivered twice at QoS 2", p.Duplicates)
	case r.cfg.Strict && p.Faults()+p.Refused > 0:
		return fmt.Errorf("%d duplicates, %d out of order, %d misrouted, %d stray acknowledgements, %d refusals, although no failure occurred",
			p.Duplicates, p.Disorder, p.Misrouted, p.Unexpected, p.Refused)
	case p.Expected > 0 && p.Delivered == 0:
		return errors.New("no message arrived: check the user's ACL, and that publishers and subscribers reach the same cluster")
	}
	return nil
}

// Faults returns the number of duplicate, reordered and misrouted messages and unexpected acknowledgements.
func (p *Report) Faults() int64 { return p.Duplicates + p.Disorder + p.Misrouted + p.Unexpected }

// Headline returns the rate and latency that a comparison shows for the report: those of connections if it
// has them, otherwise those of deliveries. Acknowledgement latency replaces a missing delivery latency.
func (p *Report) Headline() (rate float64, q Quantiles) {
	rate = p.DeliveryRate
	shown := cmp.Or(p.Latency, p.AckLatency)
	if p.Connections != nil {
		rate, shown = p.Connections.Rate, p.Connections.Handshake
	}
	if shown != nil {
		q = *shown
	}
	return rate, q
}
