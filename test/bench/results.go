package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// results are the contents of results.json, from which the pages are rendered.
type results struct {
	Machine machine   `json:"machine"`
	Minutes float64   `json:"minutes"`
	RealAge bool      `json:"real_age"`
	Repeats []machine `json:"repeats,omitempty"` // later runs of single cases
	// LargePowercut is the run that measured largeSection.
	LargePowercut *machine `json:"large_powercut,omitempty"`
	// Failures are keyed by section.
	Failures map[string]string `json:"failures,omitempty"`
	Rows     []*result         `json:"rows"`
}

// result is one case on one target: the medians, and each round's main figures.
type result struct {
	Section string `json:"section"`
	bench.Row
	Rounds []round `json:"rounds"`
}

type round struct {
	Rate    float64            `json:"delivery_rate"`
	P50     float64            `json:"p50_ms"`
	P99     float64            `json:"p99_ms"`
	CPU     float64            `json:"cpu_us_per_message"`
	Figures map[string]float64 `json:"figures,omitempty"`
}

func resultsPath(page string) string {
	return filepath.Join(strings.TrimSuffix(page, ".md"), "results.json")
}

func readResults(path string) (*results, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	r := new(results)
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return r, nil
}

func (r *results) save(path string) error {
	text, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}

// startOver returns the results with which a run of the whole plan begins. They keep only
// largeSection, which that run does not measure.
func (r *results) startOver(here machine, realAge bool) *results {
	next := &results{Machine: here, RealAge: realAge, LargePowercut: r.LargePowercut}
	next.Rows = slices.DeleteFunc(slices.Clone(r.Rows), func(row *result) bool { return row.Section != largePowercut })
	if failure, ok := r.Failures[largePowercut]; ok {
		next.Failures = map[string]string{largePowercut: failure}
	}
	return next
}

// replace puts a section's outcome in the place of its previous one.
func (r *results) replace(section string, rows []bench.Row, failure error) {
	r.Rows = slices.DeleteFunc(r.Rows, func(row *result) bool { return row.Section == section })
	for _, row := range rows {
		added := &result{Section: section, Row: row}
		for _, report := range row.Reports {
			rate, latency := report.Headline()
			figures := map[string]float64{}
			for _, f := range report.Figures {
				figures[f.Name] = f.Value
			}
			added.Rounds = append(added.Rounds, round{rate, latency.P50, latency.P99, report.CPUPerMessage, figures})
		}
		added.Reports = nil // too large to keep
		r.Rows = append(r.Rows, added)
	}
	delete(r.Failures, section)
	if failure != nil {
		if r.Failures == nil {
			r.Failures = map[string]string{}
		}
		r.Failures[section] = failure.Error()
	}
}

// Row returns an empty result if the case was not measured on the target.
func (r *results) Row(name, target string) *result {
	for _, row := range r.Rows {
		if row.Case == name && row.Target == target {
			return row
		}
	}
	return new(result)
}

// Value is the median of a figure, or 0 if it was not measured.
func (r *result) Value(figure string) float64 {
	f, _ := r.Figure(figure)
	return f.Value
}

// Range is the lowest and the highest value of a figure in the rounds.
func (r *result) Range(figure string) string {
	values := []float64{}
	for _, round := range r.Rounds {
		values = append(values, round.Figures[figure])
	}
	if len(values) == 0 {
		return number(0)
	}
	low, high := number(slices.Min(values)), number(slices.Max(values))
	if low == high {
		return low
	}
	return low + " to " + high
}

// valid reports whether the case was measured and no round failed.
func (r *result) valid() bool { return len(r.Rounds) > 0 && len(r.Errors) == 0 }

// Mark flags a row of a table that has a failed round, or that was not measured.
func (r *result) Mark() string {
	if r.valid() {
		return ""
	}
	return " (failed)"
}

// powercutRow is a row of the page's tables of power cuts.
type powercutRow struct {
	Broker string
	Row    *result
}

// Powercuts returns the power cuts that were measured.
func (r *results) Powercuts() []powercutRow {
	return slices.DeleteFunc([]powercutRow{
		{"mqcluster, three nodes", r.Row("powercut", "three")},
		{"Mosquitto", r.Row("powercut", "mosquitto")},
		{"mqcluster, seven nodes", r.Row(smallPowercut, "seven")},
		{"mqcluster, seven nodes", r.Row(largePowercut, "seven")},
	}, func(p powercutRow) bool { return len(p.Row.Rounds) == 0 })
}

// Return is the time until 99% of the devices were online in a phase of a power cut, and all of them.
func (r *result) Return(phase string) string {
	most, all := r.Value(phase+" 99%"), r.Value(phase+" all")
	switch {
	case most == 0:
		return "–"
	case all == 0:
		return number(most) + " s, –"
	}
	return number(most) + " s, " + number(all) + " s"
}

// CPUPerDevice is the microseconds that all servers used for each device in a phase of a power cut.
func (r *result) CPUPerDevice(phase string) float64 {
	return r.Value(phase+" CPU") * 1e6 / max(r.Value("devices"), 1)
}

// WorstDelay is the longest that a reading took in any phase of a power cut, in seconds.
func (r *result) WorstDelay() (worst float64) {
	for _, phase := range powercutPhases {
		worst = max(worst, r.Value(phase+" worst delay"))
	}
	return worst
}
