package bench

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/loadgen"
)

// Row is the result of one case, or of one of its phases ("replay/queue"), against one target. Values are
// medians of all rounds, and ratios are relative to the case's baseline target, or 0 if unknown. P50 and P99
// are the latency of delivery, of acknowledgement if subscribers are offline, or of connecting in a
// connection scenario.
type Row struct {
	Case      string           `json:"case"`
	Target    string           `json:"target"`
	CPU       float64          `json:"cpu_us_per_message"`
	CPURatio  float64          `json:"cpu_ratio"`
	Rate      float64          `json:"delivery_rate"`
	RateRatio float64          `json:"rate_ratio"`
	P50       float64          `json:"p50_ms"`
	P99       float64          `json:"p99_ms"`
	Lost      int64            `json:"lost"` // total of all rounds
	Faults    int64            `json:"faults"`
	Figures   []loadgen.Figure `json:"figures,omitempty"`
	Errors    []string         `json:"errors,omitempty"`
	Reports   []loadgen.Report `json:"reports"`
}

// Results is the outcome of a comparison of brokers, with a row for each case or phase and target.
type Results struct {
	Schema int   `json:"schema"`
	Rows   []Row `json:"rows"`
}

// phaseRows derives a row for each phase and target from the rows of one case, with ratios relative to
// rows[base]. A phase that a failed run did not reach counts as 0.
func phaseRows(rows []Row, base int) []Row {
	var out []Row
	var phases []loadgen.Phase // from the run that got furthest
	for _, r := range rows {
		for i := range r.Reports {
			if len(r.Reports[i].Phases) > len(phases) {
				phases = r.Reports[i].Phases
			}
		}
	}
	for i, p := range phases {
		first := len(out)
		for _, r := range rows {
			row := Row{Case: r.Case + "/" + p.Name, Target: r.Target}
			row.CPU = r.medianOf(func(p *loadgen.Report) float64 { return elementOrZero(p.Phases, i).CPUPerMessage })
			row.Rate = r.medianOf(func(p *loadgen.Report) float64 { return elementOrZero(p.Phases, i).Rate })
			row.P99 = r.medianOf(func(p *loadgen.Report) float64 { return elementOrZero(p.Phases, i).P99 })
			out = append(out, row)
		}
		for j := range rows {
			out[first+j].setRatios(&out[first+base])
		}
	}
	return out
}

// summarize computes the row's medians and totals from the reports of its rounds.
func (r *Row) summarize() {
	r.CPU = r.medianOf(func(p *loadgen.Report) float64 { return p.CPUPerMessage })
	r.Rate = r.medianOf(func(p *loadgen.Report) float64 { rate, _ := p.Headline(); return rate })
	r.P50 = r.medianOf(func(p *loadgen.Report) float64 { _, q := p.Headline(); return q.P50 })
	r.P99 = r.medianOf(func(p *loadgen.Report) float64 { _, q := p.Headline(); return q.P99 })
	r.Lost, r.Faults = 0, 0
	for i := range r.Reports {
		r.Lost += r.Reports[i].Lost
		r.Faults += r.Reports[i].Faults()
	}
	r.Figures = r.Figures[:0]
	var names []loadgen.Figure // from the run that got furthest
	for i := range r.Reports {
		if len(r.Reports[i].Figures) > len(names) {
			names = r.Reports[i].Figures
		}
	}
	for i, f := range names {
		f.Value = r.medianOf(func(p *loadgen.Report) float64 { return elementOrZero(p.Figures, i).Value })
		r.Figures = append(r.Figures, f)
	}
}

func elementOrZero[T any](list []T, i int) (item T) {
	if i < len(list) {
		item = list[i]
	}
	return item
}

// Figure returns the case-specific measurement with this name, and whether the row has it.
func (r *Row) Figure(name string) (f loadgen.Figure, ok bool) {
	i := slices.IndexFunc(r.Figures, func(f loadgen.Figure) bool { return f.Name == name })
	if i >= 0 {
		f = r.Figures[i]
	}
	return f, i >= 0
}

// medianOf returns the median of f over the reports of the row's rounds.
func (r *Row) medianOf(f func(*loadgen.Report) float64) float64 {
	var all []float64
	for i := range r.Reports {
		all = append(all, f(&r.Reports[i]))
	}
	return median(all)
}

func (r *Row) setRatios(baseline *Row) {
	if baseline.CPU > 0 {
		r.CPURatio = r.CPU / baseline.CPU
	}
	if baseline.Rate > 0 {
		r.RateRatio = r.Rate / baseline.Rate
	}
	for i := range min(len(r.Figures), len(baseline.Figures)) {
		if v := baseline.Figures[i].Value; v > 0 {
			r.Figures[i].Ratio = r.Figures[i].Value / v
		}
	}
}

func median(v []float64) float64 {
	if len(v) == 0 {
		return 0
	}
	slices.Sort(v)
	if n := len(v); n%2 == 0 {
		return (v[n/2-1] + v[n/2]) / 2
	}
	return v[len(v)/2]
}

// Markdown formats the results as Markdown tables, followed by the notes and errors of the runs.
func (c *Results) Markdown() string {
	var b strings.Builder
	for _, r := range c.Rows {
		if r.CPU == 0 && r.Rate == 0 && len(r.Figures) > 0 {
			continue // this row appears only in figuresTable
		}
		if b.Len() == 0 {
			b.WriteString("| case | target | CPU µs/message | ratio | messages/s | ratio | p50 ms | p99 ms | lost | other faults |\n")
			b.WriteString("|---|---|---:|---:|---:|---:|---:|---:|---:|---:|\n")
		}
		fmt.Fprintf(&b, "| %s | %s | %.2f | %.2f | %s | %.2f | %.2f | %.2f | %s | %s |\n", r.Case, r.Target, r.CPU, r.CPURatio,
			units.Thousands(int64(r.Rate)), r.RateRatio, r.P50, r.P99, units.Thousands(r.Lost), units.Thousands(r.Faults))
	}
	if figures := c.figuresTable(); figures != "" {
		if b.Len() > 0 {
			b.WriteByte('\n')
		}
		b.WriteString(figures)
	}
	for _, r := range c.Rows {
		for _, p := range r.Reports {
			for _, n := range p.Notes {
				fmt.Fprintf(&b, "\n%s, %s: %s\n", r.Case, r.Target, n)
			}
		}
		for _, e := range r.Errors {
			fmt.Fprintf(&b, "\n%s, %s: %s\n", r.Case, r.Target, e)
		}
	}
	return b.String()
}

// figuresTable formats the case-specific measurements as a Markdown table. It is empty if there are none.
func (c *Results) figuresTable() string {
	var b strings.Builder
	for _, r := range c.Rows {
		for _, f := range r.Figures {
			if b.Len() == 0 {
				b.WriteString("| case | target | figure | value | unit | ratio |\n|---|---|---|---:|---|---:|\n")
			}
			fmt.Fprintf(&b, "| %s | %s | %s | %.2f | %s | %.2f |\n", r.Case, r.Target, f.Name, f.Value, f.Unit, f.Ratio)
		}
	}
	return b.String()
}
