package main

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

const steadyPhase = "steady"

const commitIndex = "mqcluster_consensus_commit_index"

// profileSlice is the length of one CPU profile in a phase whose length is not known in advance.
const profileSlice = 12 * time.Second

// quietCase measures what it costs to connect a fleet, and then to serve it for the given time.
func (s *starter) quietCase(length time.Duration) bench.Case {
	return s.quietFleetCase("quiet", cmp.Or(s.devices, quietDevices), s.quietStory(length))
}

func (s *starter) quietStory(length time.Duration) fleetStory {
	return func(ctx context.Context, p *fleetRun, report *loadgen.Report) error {
		_, empty := p.usage()
		if err := p.measureConnect(ctx, report); err != nil {
			return err
		}
		// The first seconds still have work that is left from connecting.
		if err := p.hold(ctx, s.habits.Arrival/5); err != nil {
			return err
		}
		if err := p.measureSteady(ctx, report, length); err != nil {
			return err
		}
		_, full := p.usage()
		report.AddFigure("memory per device", "KiB", float64(full-empty)/1024/float64(p.devices))
		report.AddFigure("dropped", "connections", float64(p.now.Dropped))
		return p.finish(ctx, report, true)
	}
}

func (p *fleetRun) measureConnect(ctx context.Context, report *loadgen.Report) error {
	_, first, err := p.leader(ctx)
	if err != nil {
		return err
	}
	defer p.begin(ctx, connectPhase, profileSlice)()
	before, _ := p.usage()
	began := time.Now()
	if err := p.sample(ctx, order{Start: true}); err != nil {
		return err
	}
	_, all, err := p.awaitDevices(ctx, began)
	after, _ := p.usage()
	report.AddFigure("connect CPU", "µs per device", float64((after-before).Microseconds())/float64(p.devices))
	_, last, scrapeErr := p.leader(ctx)
	report.AddFigure("connect entries", "per device", (last[commitIndex]-first[commitIndex])/float64(p.devices))
	report.AddFigure("all connected", "s", all.Seconds())
	return errors.Join(err, scrapeErr)
}

func (p *fleetRun) measureSteady(ctx context.Context, report *loadgen.Report, length time.Duration) error {
	_, first, err := p.leader(ctx)
	if err = errors.Join(err, p.sample(ctx, order{})); err != nil {
		return err
	}
	defer p.begin(ctx, steadyPhase, min(max(length, time.Second), 30*time.Second))()
	before, _ := p.usage()
	began := time.Now()
	if err := p.hold(ctx, length); err != nil {
		return err
	}
	after, _ := p.usage()
	report.Seconds, report.Latency = time.Since(began).Seconds(), p.quantiles()
	_, last, err := p.leader(ctx)
	report.DeliveryRate = float64(report.Latency.Count) / report.Seconds
	report.CPUPerMessage = float64((after - before).Microseconds()) / float64(max(report.Latency.Count, 1))
	report.AddFigure("steady CPU", "% of a core", 100*(after-before).Seconds()/report.Seconds)
	report.AddFigure("Raft entries", "per second", (last[commitIndex]-first[commitIndex])/report.Seconds)
	return err
}
