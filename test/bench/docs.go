package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// section is cases that run against the same targets, which are started for it.
type section struct {
	suite, targets string
	rounds         int
	each           time.Duration
}

// plan is what docs/benchmarks.md shows. RabbitMQ's sections are adjacent, so it starts only once.
func plan() []section {
	const peers, all = "rabbitmq,three", "rabbitmq,three,three-2ms,three-10ms"
	const fullLoad = 30 * time.Second // A shorter run has few snapshots, and overstates the rate.
	return []section{
		{"quiet", "mosquitto,three", 1, 20 * time.Second},
		{quietTLS, "mosquitto,three", 1, 20 * time.Second},
		{"powercut", "mosquitto,three", 1, 3 * time.Second},
		{"logins", "three", 3, 0},
		{"paced", all, 3, 4 * time.Second},
		{"wait1", all, 3, 2 * time.Second},
		{"64B", peers, 3, fullLoad},
		{"1KiB", peers, 3, fullLoad},
		{"16KiB", all, 3, fullLoad},
		{"500KB", peers, 3, fullLoad},
		{"wait2", "three,three-2ms,three-10ms", 3, 2 * time.Second},
		{"O5k", "three", 3, fullLoad},
		{"idle", "one", 1, 0},
		{"idleTLS", "one", 1, 0},
		{"sizing", "three", 1, 5 * time.Second},
		{"sigkill", "three", 3, 0},
		{"sigstop", "three", 3, 0},
		{"sigterm", "three", 3, 0},
		{"failover", youngFleet + "," + agedFleet, 3, 0},
	}
}

// largeSection is on the page too, but takes so long that it runs only if it is chosen.
var largeSection = section{largePowercut, "seven", 1, 3 * time.Second}

// choose returns the sections of the page with these comma-separated names.
func choose(names string) ([]section, error) {
	chosen, all := strings.Split(names, ","), append(plan(), largeSection)
	var known []string
	for _, sec := range all {
		known = append(known, sec.suite)
	}
	for _, name := range chosen {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("the page has no case %q: choose from %s", name, strings.Join(known, ", "))
		}
	}
	return slices.DeleteFunc(all, func(sec section) bool { return !slices.Contains(chosen, sec.suite) }), nil
}

// measure runs the sections and passes each one's outcome to done. A section that fails does not
// end the others.
func (s *starter) measure(ctx context.Context, sections []section, done func(section, []bench.Row, error) error) (errs error) {
	started := time.Now()
	for i, sec := range sections {
		fmt.Fprintf(os.Stderr, "== %s, after %v\n", sec.suite, time.Since(started).Round(time.Second))
		result, err := s.compare(ctx, sec.suite, sec.targets, cmp.Or(s.rounds, sec.rounds), cmp.Or(s.each, sec.each))
		if ctx.Err() != nil {
			return errors.Join(errs, context.Cause(ctx))
		}
		var keep []string
		// After a failure, RabbitMQ may still hold the queues of the load.
		if i+1 < len(sections) && strings.Contains(sections[i+1].targets, rabbitTarget) && !failedOn(result.Rows, rabbitTarget) {
			keep = []string{rabbitTarget}
		}
		if err = errors.Join(err, s.close(keep...)); err != nil {
			errs = errors.Join(errs, fmt.Errorf("%s: %w", sec.suite, err))
		}
		errs = errors.Join(errs, done(sec, result.Rows, err))
	}
	return errs
}

func failedOn(rows []bench.Row, target string) bool {
	return slices.ContainsFunc(rows, func(r bench.Row) bool { return r.Target == target && len(r.Errors) > 0 })
}

// document runs the plan, or the chosen part of it, and writes the pages. It saves the results
// after every section. A failed run is an error, after everything has been written.
func (s *starter) document(ctx context.Context) (err error) {
	path, sections := resultsPath(s.docs), plan()
	here := s.machine(ctx, strings.Join(append([]string{"go run ./test/bench"}, os.Args[1:]...), " "))
	r, err := readResults(path)
	switch whole := !s.render && !s.chosen; {
	case whole && errors.Is(err, fs.ErrNotExist):
		r = new(results).startOver(here, s.realAge)
	case err != nil:
		return err
	case whole:
		r = r.startOver(here, s.realAge)
	}
	if s.render {
		return r.render(s.docs)
	}
	if s.chosen {
		if sections, err = choose(s.suite); err != nil {
			return err
		}
		if s.suite != largePowercut {
			r.Repeats = append(r.Repeats, here)
		}
	}
	started := time.Now()
	err = s.measure(ctx, sections, func(sec section, rows []bench.Row, err error) error {
		r.replace(sec.suite, rows, err)
		if sec.suite == "failover" {
			r.RealAge = s.realAge
		}
		if sec == largeSection {
			r.LargePowercut = &here
			fmt.Print((&bench.Results{Rows: rows}).Markdown())
		}
		if !s.chosen {
			r.Minutes = time.Since(started).Minutes()
		}
		return r.save(path)
	})
	if ctx.Err() != nil {
		return err
	}
	return errors.Join(err, r.render(s.docs))
}
