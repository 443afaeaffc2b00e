package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// stormCase has all devices of a fleet drop their connections at once, as when the load balancer's address moves.
// No node is sick, so it fails if the leader changes, a node loses its lease or any other connection ends.
func (s *starter) stormCase(rest time.Duration) bench.Case {
	devices := cmp.Or(s.devices, 33_000)
	return s.quietFleetCase("storm", devices, func(ctx context.Context, p *fleetRun, report *loadgen.Report) error {
		if _, err := p.runPhase(ctx, connectPhase, rest); err != nil {
			return err
		}
		term, leases, dropped, began := p.highestTerm(), p.lostLeases(), p.now.Dropped+devices, time.Now()
		before, _ := p.usage()
		defer p.begin(ctx, "storm", profileSlice)()
		if err := errors.Join(p.sample(ctx, order{Drop: true}),
			p.await(ctx, returnWithin, "all devices drop", func() bool { return p.now.Dropped >= dropped })); err != nil {
			return err
		}
		most, all, err := p.awaitDevices(ctx, began)
		after, _ := p.usage()
		o := outcome{most: most, all: all, cpu: after - before}
		if err == nil {
			err = p.hold(ctx, rest)
		}
		_, _, leaderErr := p.leader(ctx) // reads the term
		o.worstDelay, o.terms, o.leases = p.quantiles().Max, p.highestTerm()-term, float64(p.lostLeases()-leases)
		o.addTo(report, "storm", devices)
		if others := p.now.Dropped - dropped; o.terms > 0 || o.leases > 0 || others > 0 {
			err = errors.Join(err, fmt.Errorf("the storm caused %v elections, %v lost leases and %d other disconnects", o.terms, o.leases, others))
		}
		return errors.Join(err, leaderErr, p.finish(ctx, report, p.nodes != nil))
	})
}
