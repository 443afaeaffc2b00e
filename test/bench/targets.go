package main

import "fmt"

// tolerance is how far a figure may fall short of its target and still count as met.
const tolerance = 0.2

// goal is one row of the table of targets in README.md: a median, or the ratio of two.
type goal struct {
	name       string
	figure     func(*result) float64
	of, versus [2]string // case and target
	atLeast    bool
	limit      float64
	unit       string
}

func rateOf(r *result) float64 { return r.Rate }

func figureOf(name string) func(*result) float64 {
	return func(r *result) float64 { return r.Value(name) }
}

var goals = []goal{
	{name: "16 KiB throughput, against RabbitMQ", figure: rateOf,
		of: [2]string{"16KiB", "three"}, versus: [2]string{"16KiB", rabbitTarget}, atLeast: true, limit: 1.8, unit: "×"},
	{name: "16 KiB p99, against RabbitMQ", figure: func(r *result) float64 { return r.P99 },
		of: [2]string{"16KiB", "three"}, versus: [2]string{"16KiB", rabbitTarget}, limit: 1, unit: "×"},
	{name: "64 B throughput, against RabbitMQ", figure: rateOf,
		of: [2]string{"64B", "three"}, versus: [2]string{"64B", rabbitTarget}, atLeast: true, limit: 12, unit: "×"},
	{name: "CPU at 1,000 messages/s, against RabbitMQ", figure: func(r *result) float64 { return r.CPU },
		of: [2]string{"paced", "three"}, versus: [2]string{"paced", rabbitTarget}, limit: 0.25, unit: "×"},
	{name: "16 KiB throughput with a 10 ms round trip, against no delay", figure: rateOf,
		of: [2]string{"16KiB", "three-10ms"}, versus: [2]string{"16KiB", "three"}, atLeast: true, limit: 0.5, unit: "×"},
	{name: "QoS 2 delivery time with a 10 ms round trip, against QoS 1", figure: func(r *result) float64 { return r.P50 },
		of: [2]string{"wait2", "three-10ms"}, versus: [2]string{"wait1", "three-10ms"}, limit: 2.5, unit: "×"},
	{name: "peak memory of a node at full load with 500 KB messages", figure: func(r *result) float64 { return r.Value("peak memory") / 1024 },
		of: [2]string{"500KB", "three"}, limit: 1, unit: "GiB"},
	{name: "500 KB throughput, against RabbitMQ", figure: rateOf,
		of: [2]string{"500KB", "three"}, versus: [2]string{"500KB", rabbitTarget}, atLeast: true, limit: 1.1, unit: "×"},
	{name: "CPU of three nodes for a quiet fleet, against one Mosquitto", figure: figureOf("steady CPU"),
		of: [2]string{"quiet", "three"}, versus: [2]string{"quiet", "mosquitto"}, limit: 12, unit: "×"},
	{name: "CPU to connect that fleet, against Mosquitto", figure: figureOf("connect CPU"),
		of: [2]string{"quiet", "three"}, versus: [2]string{"quiet", "mosquitto"}, limit: 3.5, unit: "×"},
	{name: "logins with generated passwords after all nodes were down, against a warm cache", figure: figureOf("cold against warm"),
		of: [2]string{"logins", "three"}, limit: 2, unit: "×"},
	{name: "time until 99% of the large fleet are back after a power cut, against 33% of that fleet", figure: figureOf(outagePhase + " 99%"),
		of: [2]string{largePowercut, "seven"}, versus: [2]string{smallPowercut, "seven"}, limit: returnRatioTarget, unit: "×"},
}

type verdict struct{ Name, Target, Measured, Outcome string }

// Targets judges all goals.
func (r *results) Targets() (all []verdict) {
	for _, g := range goals {
		all = append(all, g.judge(r))
	}
	return all
}

func (g goal) judge(r *results) verdict {
	v := verdict{Name: g.name, Target: fmt.Sprintf("at most %g %s", g.limit, g.unit), Measured: "–", Outcome: "not measured"}
	if g.atLeast {
		v.Target = fmt.Sprintf("at least %g %s", g.limit, g.unit)
	}
	row := r.Row(g.of[0], g.of[1])
	value, base := g.figure(row), 1.0
	if g.versus[0] != "" {
		other := r.Row(g.versus[0], g.versus[1])
		if base = g.figure(other); !other.valid() {
			return v
		}
	}
	if !row.valid() || value <= 0 || base <= 0 {
		return v
	}
	value /= base
	v.Measured = fmt.Sprintf("%.2f %s", value, g.unit)
	shortfall := value/g.limit - 1
	if g.atLeast {
		shortfall = -shortfall
	}
	switch {
	case shortfall <= 0:
		v.Outcome = "met"
	case shortfall <= tolerance:
		v.Outcome = "met, within 20%"
	default:
		v.Outcome = "**missed**"
	}
	return v
}
