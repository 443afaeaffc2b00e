package bench

import (
	"context"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/loadgen"
)

// scalePoint is one step of a scaling series: a run with n clients, topics or wildcard filters.
type scalePoint struct {
	name      string
	n         int
	configure func(*loadgen.Config)
}

// scalingRate is the total messages per second of the runs that vary the number of clients. Each message is
// written separately, so that its cost does not depend on how many happen to share a read.
const scalingRate = 5000

// scalingCase returns a case that measures how the CPU time per message grows with size: at a fixed rate with
// 100, 1,000 and 10,000 clients, half of them publishers, and at full speed with 100 pairs and 1,000, 10,000
// and 100,000 active topics. Each size is a phase. Each series reports its highest cost divided by its
// lowest.
func scalingCase(name string, c loadgen.Config) Case {
	var clients, topics []scalePoint
	for _, n := range []int{100, 1000, 10_000} {
		clients = append(clients, scalePoint{units.Thousands(int64(n)) + " clients", n, func(c *loadgen.Config) {
			c.Scenario, c.Clients, c.Rate = loadgen.Rate, n/2, scalingRate
		}})
	}
	for _, n := range []int{1000, 10_000, 100_000} {
		topics = append(topics, scalePoint{units.Thousands(int64(n)) + " topics", n, func(c *loadgen.Config) {
			c.Scenario, c.Clients, c.Topics = loadgen.Pairs, 100, n/100
		}})
	}
	// The first run makes the broker's memory grow, which costs CPU time, so it is not measured.
	warm := scalePoint{"", 0, func(c *loadgen.Config) { c.Scenario, c.Clients = loadgen.Pairs, 100 }}
	c.Size, c.Window = 64, 100
	return Case{Name: name, Config: c, Fresh: true, Run: func(ctx context.Context, _ Target, c loadgen.Config) (loadgen.Report, error) {
		s := series{config: c}
		if err := s.run(ctx, warm); err != nil {
			return s.out, err
		}
		for _, kind := range []struct {
			name   string
			points []scalePoint
		}{{"clients", clients}, {"topics", topics}} {
			cpu, err := s.runAll(ctx, kind.points)
			if err != nil {
				return s.out, err
			}
			s.out.AddFigure("dearest by "+kind.name, "of the cheapest", ratio(slices.Max(cpu), slices.Min(cpu)))
		}
		return s.out, nil
	}}
}

// wildcardCostCase returns a case that compares the CPU time per delivered message with 100 and with 10,000
// wildcard subscriptions, of which one matches, over 5,000 topics.
func wildcardCostCase(name string, c loadgen.Config) Case {
	var points []scalePoint
	for _, n := range []int{100, 10_000} {
		points = append(points, scalePoint{units.Thousands(int64(n)) + " wildcards", n, func(c *loadgen.Config) { c.Fillers = n }})
	}
	c.Scenario, c.Clients, c.Topics, c.Size, c.Window = loadgen.Pairs, 50, 100, 64, 100
	return Case{Name: name, Config: c, Fresh: true, Run: func(ctx context.Context, _ Target, c loadgen.Config) (loadgen.Report, error) {
		s := series{config: c}
		if err := s.run(ctx, scalePoint{}); err != nil {
			return s.out, err
		}
		cpu, err := s.runAll(ctx, points)
		if err != nil {
			return s.out, err
		}
		s.out.AddFigure("10,000 wildcards", "of 100", ratio(cpu[1], cpu[0]))
		return s.out, nil
	}}
}

// series combines several runs into one report, with a phase for each run.
type series struct {
	config loadgen.Config
	out    loadgen.Report
}

// runAll runs every point and returns the CPU time per message of each, in microseconds.
func (s *series) runAll(ctx context.Context, points []scalePoint) (cpu []float64, err error) {
	for _, p := range points {
		if err := s.run(ctx, p); err != nil {
			return nil, err
		}
		cpu = append(cpu, s.out.Phases[len(s.out.Phases)-1].CPUPerMessage)
	}
	return cpu, nil
}

// run runs one point and adds it to the report as a phase. A point without a name is an unreported warm-up.
func (s *series) run(ctx context.Context, p scalePoint) error {
	c := s.config
	if p.configure != nil {
		p.configure(&c)
	}
	r, err := loadgen.Run(ctx, c)
	if err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}
	if p.name == "" {
		return nil
	}
	o := &s.out
	o.Schema, o.Scenario, o.Setup = r.Schema, r.Scenario, r.Setup
	if o.Started.IsZero() {
		o.Started = r.Started
	}
	o.Sent += r.Sent
	o.Expected += r.Expected
	o.Delivered += r.Delivered
	o.Lost += r.Lost
	o.Duplicates += r.Duplicates
	o.Disorder += r.Disorder
	o.Misrouted += r.Misrouted
	o.Unexpected += r.Unexpected
	ph := loadgen.Phase{Name: p.name, N: p.n, Messages: r.Delivered, Seconds: r.Seconds, Rate: r.DeliveryRate, CPUPerMessage: r.CPUPerMessage}
	if r.Latency != nil {
		ph.P99 = r.Latency.P99
	}
	o.Phases = append(o.Phases, ph)
	return nil
}

func ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}
