package bench

import (
	"errors"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/internal/units"
)

// Bound is a performance requirement on the result of one case against one target. Only one limit applies:
// MaxFigure if Figure is set, otherwise the first that is not 0 of MaxRatio, MaxCPU, MinRate and MaxP99.
// MaxRatio is a ratio of CPU time per message, MinRate is per second, and MaxP99 is in milliseconds.
type Bound struct {
	Case, Target              string
	RatioTo                   string // the target that MaxRatio is relative to; empty for the case's baseline
	Figure                    string
	MaxFigure                 float64
	MaxCPU                    float64 // µs per message
	MaxRatio, MinRate, MaxP99 float64
}

// Check returns an error that lists each bound that was not met or not measured.
func (c *Results) Check(bounds []Bound) error {
	var errs []error
	for _, b := range bounds {
		if measured, met := c.Evaluate(b); !met {
			errs = append(errs, fmt.Errorf("%s: %s", b, measured))
		}
	}
	return errors.Join(errs...)
}

// String describes the requirement, for example "S1 of one, p99 ≤ 5 ms".
func (b Bound) String() string {
	what := b.Case + " of " + b.Target
	switch {
	case b.Figure != "":
		return fmt.Sprintf("%s, %s ≤ %g", what, b.Figure, b.MaxFigure)
	case b.MaxRatio > 0 && b.RatioTo != "":
		return fmt.Sprintf("%s, CPU ≤ %g of %s's", what, b.MaxRatio, b.RatioTo)
	case b.MaxRatio > 0:
		return fmt.Sprintf("%s, CPU ratio ≤ %g", what, b.MaxRatio)
	case b.MaxCPU > 0:
		return fmt.Sprintf("%s, CPU ≤ %g µs", what, b.MaxCPU)
	case b.MinRate > 0:
		return fmt.Sprintf("%s ≥ %s/s", what, units.Thousands(int64(b.MinRate)))
	case b.MaxP99 > 0:
		return fmt.Sprintf("%s, p99 ≤ %g ms", what, b.MaxP99)
	}
	return what + " without failed runs"
}

// Evaluate returns the measured value that b limits, formatted for display, and whether it meets b.
// A row with a failed run meets no bound.
func (c *Results) Evaluate(b Bound) (measured string, met bool) {
	r, ok := c.findRow(b.Case, b.Target)
	if !ok {
		return "not measured", false
	}
	clean := len(r.Errors) == 0
	switch {
	case b.Figure != "":
		f, ok := r.Figure(b.Figure)
		if !ok {
			return "not measured", false
		}
		return fmt.Sprintf("%.2f %s", f.Value, f.Unit), clean && f.Value <= b.MaxFigure
	case b.MaxRatio > 0:
		got := r.CPURatio
		if b.RatioTo != "" {
			of, _ := c.findRow(b.Case, b.RatioTo)
			if got = 0; of.CPU > 0 {
				got = r.CPU / of.CPU
			}
		}
		return fmt.Sprintf("%.2f", got), clean && got > 0 && got <= b.MaxRatio
	case b.MaxCPU > 0:
		return fmt.Sprintf("%.2f µs", r.CPU), clean && r.CPU > 0 && r.CPU <= b.MaxCPU
	case b.MinRate > 0:
		return units.Thousands(int64(r.Rate)) + "/s", clean && r.Rate >= b.MinRate
	case b.MaxP99 > 0:
		return fmt.Sprintf("%.2f ms", r.P99), clean && r.P99 > 0 && r.P99 <= b.MaxP99
	}
	return fmt.Sprintf("%d failed", len(r.Errors)), clean
}

func (c *Results) findRow(caseName, target string) (Row, bool) {
	i := slices.IndexFunc(c.Rows, func(r Row) bool { return r.Case == caseName && r.Target == target })
	if i < 0 {
		return Row{}, false
	}
	return c.Rows[i], true
}
