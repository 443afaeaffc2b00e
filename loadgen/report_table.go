package loadgen

import (
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/internal/units"
)

// Table formats the report as a human-readable table.
func (p *Report) Table() string {
	t := &table{}
	s := p.Setup
	t.writeRow("scenario", fmt.Sprintf("%s, MQTT %s, QoS %d, %d B, %d clients, window %d, batches of %d%s", p.Scenario,
		mqttVersionNames[s.Version], s.QoS, s.Size, s.Clients, s.Window, s.Batch, s.optionsText()))
	if p.Connections != nil {
		p.Connections.writeRows(t)
	}
	if p.Sent > 0 {
		p.writeMessageRows(t)
	}
	for _, ph := range p.Phases {
		t.writeRow(ph.Name, fmt.Sprintf("%s messages in %.2f s, %s/s%s", units.Thousands(ph.Messages), ph.Seconds,
			units.Thousands(int64(ph.Rate)), cpuText(ph.CPUPerMessage)))
	}
	for _, f := range p.Figures {
		t.writeRow(f.Name, fmt.Sprintf("%.2f %s", f.Value, f.Unit))
	}
	for _, q := range p.Processes {
		t.writeRow("process", fmt.Sprintf("%s (%d): %.2f s CPU, %.1f → %.1f MiB (peak %.1f)", q.Name, q.PID, q.CPU,
			toMiB(q.RSSBefore), toMiB(q.RSSAfter), toMiB(q.RSSPeak)))
	}
	if p.CPUPerMessage > 0 {
		unit := "delivered message"
		if p.Scenario == Connects {
			unit = "connection"
		}
		t.writeRow("CPU", fmt.Sprintf("%.2f µs per %s", p.CPUPerMessage, unit))
	}
	t.writeRow("generator", fmt.Sprintf("%.2f s CPU", p.GeneratorCPU))
	for _, l := range p.Losses {
		t.writeRow("lost", fmt.Sprintf("%s of %s, from %s (numbers %d to %d)", units.Thousands(l.Lost), l.Receiver, l.Publisher, l.First, l.Last))
	}
	for _, n := range p.Notes {
		t.writeRow("note", n)
	}
	for _, e := range p.Errors {
		t.writeRow("error", e)
	}
	return t.String()
}

func (p *Report) writeMessageRows(t *table) {
	t.writeRow("sent", fmt.Sprintf("%s messages, %s acknowledged, %s refused", units.Thousands(p.Sent), units.Thousands(p.Acknowledged), units.Thousands(p.Refused)))
	t.writeRow("delivered", fmt.Sprintf("%s of %s in %.2f s, %s/s", units.Thousands(p.Delivered), units.Thousands(p.Expected), p.Seconds, units.Thousands(int64(p.DeliveryRate))))
	t.writeRow("faults", fmt.Sprintf("%s lost, %s duplicates, %s out of order, %s misrouted, %s stray acks, %s stalls", units.Thousands(p.Lost),
		units.Thousands(p.Duplicates), units.Thousands(p.Disorder), units.Thousands(p.Misrouted), units.Thousands(p.Unexpected), units.Thousands(p.Stalls)))
	t.writeQuantiles("latency", p.Latency)
	t.writeQuantiles("to ack", p.AckLatency)
	t.writeQuantiles("send lag", p.SendLag)
}

func (c *Connections) writeRows(t *table) {
	if c.Rate > 0 {
		t.writeRow("connections", fmt.Sprintf("%s made, %s/s, %s TLS sessions resumed", units.Thousands(c.Made), units.Thousands(int64(c.Rate)), units.Thousands(c.Resumed)))
		t.writeRow("refused", fmt.Sprintf("%s attempts, retried later", units.Thousands(c.Refused)))
	} else {
		t.writeRow("connections", units.Thousands(c.Made)+" held")
	}
	t.writeQuantiles("handshake", c.Handshake)
	if c.Refused > 0 {
		t.writeQuantiles("with waits", c.Waited)
	}
	if c.Rate == 0 && c.Bytes <= 0 {
		t.writeRow("memory", "did not grow: either --pid was not set, or the broker had spare memory; measure a freshly started broker")
	}
}

func (s Setup) optionsText() (text string) {
	if s.Rate > 0 {
		text += fmt.Sprintf(", %.0f/s", s.Rate)
	}
	if s.Persistent {
		text += ", persistent"
	}
	if s.TLS {
		text += ", TLS"
	}
	return text
}

func cpuText(microsPerMessage float64) string {
	if microsPerMessage == 0 {
		return ""
	}
	return fmt.Sprintf(", %.2f µs CPU each", microsPerMessage)
}

func toMiB(bytes int64) float64 { return float64(bytes) / (1 << 20) }

var mqttVersionNames = map[int]string{3: "3.1", 4: "3.1.1", 5: "5"}

// table builds the two-column text of a report, with a label and a value on each line.
type table struct{ strings.Builder }

func (t *table) writeRow(name, text string) { fmt.Fprintf(t, "%-12s %s\n", name, text) }

func (t *table) writeQuantiles(name string, q *Quantiles) {
	if q != nil {
		t.writeRow(name, fmt.Sprintf("p50 %.3f  p90 %.3f  p99 %.3f  p99.9 %.3f  max %.3f ms", q.P50, q.P90, q.P99, q.P999, q.Max))
	}
}
