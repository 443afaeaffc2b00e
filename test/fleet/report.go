package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
)

// card collects verdicts.
type card struct {
	missed int
}

// verdict prints the result of one check.
func (c *card) verdict(ok bool, check, format string, args ...any) {
	word := "ok"
	if !ok {
		word = "FAILED"
		c.missed++
	}
	fmt.Printf("%-7s %s: %s\n", word, check, fmt.Sprintf(format, args...))
}

// verdicts settles the accounts and prints what came of every check.
func (p *fleet) verdicts(ctx context.Context) error {
	a, j, err := p.settle(ctx)
	if err != nil {
		return err
	}
	stale, err := p.audit(ctx, a.Acked)
	if err != nil {
		return err
	}
	s, err := p.workers.status()
	if err != nil {
		return err
	}
	measured, outages, err := p.workers.samples()
	if err != nil {
		return err
	}
	fmt.Println()
	p.printUsage()
	fmt.Printf("connections: %d, of which %d resumed their TLS session; ended: %s\n", s.Connects, s.Resumed, failureText(s.Failures))
	var c card
	p.judgeAccount(&c, j, s, stale)
	kill := p.judgeOutage(&c, outages)
	p.printLatency(&measured, kill)
	if c.missed > 0 {
		return fmt.Errorf("%w: %d", errMissed, c.missed)
	}
	return nil
}

// settle waits until nothing is missing, or for as long as it may.
func (p *fleet) settle(ctx context.Context) (a account, j judgement, err error) {
	err = poll.Await(ctx, settleLimit, "nothing is missing", func() (bool, error) {
		a, err = p.workers.account()
		if err != nil {
			return false, err
		}
		j = a.judge(&p.plan)
		return j.lost == 0, nil
	})
	if j.lost > 0 {
		err = nil // that is a verdict and no failure
	}
	return a, j, err
}

func (p *fleet) judgeAccount(c *card, j judgement, s status, stale int) {
	c.verdict(j.lost == 0 && s.Forgotten == 0 && j.published > 0, "nothing acknowledged is lost",
		"%d messages acknowledged, %d deliveries owed to %d persistent sessions and %d unbroken subscriptions, %d lost, %d sessions forgotten, %d duplicates",
		j.published, j.owed, j.persistent, j.unbroken, j.lost, s.Forgotten, j.duplicates)
	for _, e := range j.examples {
		fmt.Println("        ", e)
	}
	c.verdict(j.disorder == 0 && j.misrouted == 0, "in order, and to whom it belongs", "%d out of order, %d misrouted", j.disorder, j.misrouted)
	c.verdict(stale == 0, "retained states are the last acknowledged ones", "%d of %d stale or missing", stale, p.plan.sensors())
}

// judgeOutage returns the time of the outage.
func (p *fleet) judgeOutage(c *card, outages []outage) span {
	from, last, count := p.killed, p.killed, 0
	for _, o := range outages {
		down, up := time.Unix(0, o.Down), time.Unix(0, o.Up)
		if down.Before(p.killed) || down.After(p.killed.Add(backLimit)) || !down.Before(p.storms[0].from) {
			continue
		}
		count++
		if up.After(last) {
			last = up
		}
	}
	c.verdict(count >= p.victims, "clients of the killed node are back", "%d clients, the last after %.2f s", count, last.Sub(from).Seconds())
	return span{from, last}
}

func (p *fleet) printLatency(s *samples, kill span) {
	apart := append([]span{kill}, p.storms...)
	for _, k := range []kind{delivered, acknowledged} {
		fmt.Printf("        %s outside the outage and the storms: %s\n", k, quantiles(s.pick(k, true, nil, apart)))
	}
	for _, k := range []kind{delivered, acknowledged} {
		var p99s []time.Duration
		for i, storm := range p.storms {
			others := s.pick(k, false, []span{storm}, nil)
			p99s = append(p99s, quantile(others, .99))
			fmt.Printf("        storm %d, %.1f s: %s of the others %s\n", i+1, storm.to.Sub(storm.from).Seconds(), k, quantiles(others))
		}
		slices.Sort(p99s)
		median := p99s[len(p99s)/2]
		fmt.Printf("        p99 of %s for the others in a storm: %.1f ms, the median of %d (%.1f to %.1f)\n", k,
			median.Seconds()*1e3, len(p99s), p99s[0].Seconds()*1e3, p99s[len(p99s)-1].Seconds()*1e3)
	}
	for i, u := range p.usage[1:] {
		fmt.Printf("        delivery in %-8s %s\n", u.phase+":", quantiles(s.pick(delivered, true, []span{{p.usage[i].at, u.at}}, nil)))
	}
	fmt.Printf("        the generators were late by: outside %s; in the storms %s\n",
		quantiles(s.pick(lag, true, nil, apart)), quantiles(s.pick(lag, false, p.storms, nil)))
}

func quantiles(sorted []uint32) string {
	if len(sorted) == 0 {
		return "no samples"
	}
	ms := func(q float64) float64 { return float64(quantile(sorted, q).Microseconds()) / 1000 }
	return fmt.Sprintf("p50 %.1f, p99 %.1f, p99.9 %.1f, most %.1f ms (%d)", ms(.5), ms(.99), ms(.999), ms(1), len(sorted))
}

// printUsage tells how much of the machine the parts had in each phase.
func (p *fleet) printUsage() {
	for i := 1; i < len(p.usage); i++ {
		a, b := p.usage[i-1], p.usage[i]
		took := b.at.Sub(a.at).Seconds()
		// A node that was killed took its count with it.
		share := func(x, y time.Duration) string {
			if y < x {
				return "?"
			}
			return fmt.Sprintf("%.2f", (y-x).Seconds()/took)
		}
		fmt.Printf("cores in %-8s %6.1f s: nodes %s, HAProxy %s, generators %s\n", b.phase+",", took,
			share(a.nodes, b.nodes), share(a.balancers, b.balancers), share(a.generators, b.generators))
	}
}
