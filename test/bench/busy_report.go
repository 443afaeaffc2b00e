package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// judge makes the checks of every fleet, and then those that only the busy fleet has.
func (b *busyRun) judge(ctx context.Context, report *loadgen.Report, settle, audit time.Duration) error {
	errs := []error{b.finishWithin(ctx, settle, report, true)}
	stale, err := b.countStaleStates(ctx, audit)
	errs = append(errs, err)
	if stale > 0 {
		errs = append(errs, fmt.Errorf("%d of %d retained states are missing or older than the last acknowledged one", stale, b.share.Plan.sensors()))
	}
	if b.now.Disorder > 0 {
		errs = append(errs, fmt.Errorf("%d messages arrived out of order", b.now.Disorder))
	}
	returned, outage := b.outage()
	if returned < b.victims {
		errs = append(errs, fmt.Errorf("only %d of the killed leader's %d clients came back", returned, b.victims))
	}
	l := b.messages.findLosses()
	report.Expected, report.Disorder = int64(l.owed), int64(b.now.Disorder)
	report.AddFigure("owed", "deliveries", float64(l.owed))
	report.AddFigure("checked, persistent", "sessions", float64(l.persistent))
	report.AddFigure("checked, clean", "sessions", float64(l.clean))
	report.AddFigure("out of order", "messages", float64(b.now.Disorder))
	report.AddFigure("misrouted", "messages", float64(b.now.Stray))
	report.AddFigure("stale", "states", float64(stale))
	report.AddFigure("moved", "clients", float64(returned))
	report.AddFigure("all reconnected", "s", outage.seconds())
	return errors.Join(errs...)
}

// outage returns how many clients came back between the kill and the first storm, and the period
// until the last of them did.
func (b *busyRun) outage() (returned int, p period) {
	p = period{b.killed, b.killed}
	end := b.killed.Add(reconnectWithin)
	if len(b.storms) > 0 && b.storms[0].from.Before(end) {
		end = b.storms[0].from
	}
	for _, t := range b.timings {
		if began := time.Unix(0, t.Began); t.Kind == offlineTime && !began.Before(b.killed) && began.Before(end) {
			returned++
			if online := began.Add(t.Took); online.After(p.to) {
				p.to = online
			}
		}
	}
	return returned, p
}

// countStaleStates subscribes to all retained states, and counts the sensors that have none, or one
// that is older than the last acknowledged one. It gives up when nothing arrives within the timeout.
func (b *busyRun) countStaleStates(ctx context.Context, timeout time.Duration) (int, error) {
	c, err := b.connectAuditor(ctx)
	if err != nil {
		return 0, fmt.Errorf("the auditor: %w", err)
	}
	defer c.Close()
	wanted := maps.Clone(b.messages.Outboxes)
	maps.DeleteFunc(wanted, func(s stream, out outbox) bool { return !isState(s) || out.Acknowledged == 0 })
	for len(wanted) > 0 {
		p, err := c.Read(timeout)
		if errors.Is(err, rawmqtt.ErrTimeout) {
			break
		}
		if err != nil {
			return len(wanted), fmt.Errorf("the auditor: %w", err)
		}
		if h, ok := parseHeader(p.Payload, busyPayloadSize); p.Type == rawmqtt.PUBLISH && ok && h.sequence+1 >= wanted[h.stream].Acknowledged {
			delete(wanted, h.stream)
		}
	}
	return len(wanted), nil
}

func (b *busyRun) connectAuditor(ctx context.Context) (*rawmqtt.Client, error) {
	certificates, err := b.share.TLS.issuer()
	if err != nil {
		return nil, err
	}
	config, err := certificates.config(auditor)
	if err != nil {
		return nil, err
	}
	c, err := rawmqtt.Dial(ctx, b.address, config, 5)
	if err != nil {
		return nil, err
	}
	name, password := auditor, b.share.Plan.password(auditor)
	ack, err := c.Connect(rawmqtt.Connect{ClientID: name, CleanStart: true, Username: &name, Password: &password})
	if err == nil && ack.Reason != 0 {
		err = fmt.Errorf("refused with code %d", ack.Reason)
	}
	if err == nil {
		_, err = c.Subscribe(1, rawmqtt.Sub("fleet/+/+/state", 0))
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// describe adds what is measured but not judged to the report, also after a failure.
func (b *busyRun) describe(report *loadgen.Report) {
	note := func(format string, args ...any) { report.Notes = append(report.Notes, fmt.Sprintf(format, args...)) }
	report.AddFigure("clients", "", float64(b.devices))
	report.AddFigure("resumed", "TLS sessions", float64(b.now.Resumed))
	note("%d attempts to connect, %d messages not acknowledged; attempts and connections ended by: %s",
		b.now.Attempts, b.now.Sent-b.now.Acknowledged, listFailures(b.failures))
	for _, p := range b.phases {
		note("%s, %.1f s: cores of the nodes %.2f, HAProxy %.2f, load %.2f; delivery %s", p.name, p.seconds(), p.nodes, p.balancers, p.generators,
			formatQuantiles(summarise(b.timings, func(t timing) bool { return t.Kind == deliveryTime && t.overlaps(p.period) })))
	}
	_, outage := b.outage()
	disturbed := append([]period{outage}, b.storms...)
	for _, k := range []struct {
		kind timingKind
		name string
	}{{deliveryTime, "delivery"}, {ackTime, "acknowledgement"}, {sendLag, "lag of the load"}} {
		note("%s outside the outage and the storms: %s", k.name, formatQuantiles(outside(b.timings, k.kind, disturbed)))
		var p99s []float64
		for i, storm := range b.storms {
			q := ofBystanders(b.timings, k.kind, storm)
			p99s = append(p99s, q.P99)
			note("%s for the other clients in storm %d: %s", k.name, i+1, formatQuantiles(q))
		}
		if slices.Sort(p99s); len(p99s) > 0 {
			report.AddFigure(k.name+" p99 in the median storm", "ms", p99s[len(p99s)/2])
		}
	}
}

// outside summarises the timings that overlap none of the periods.
func outside(all []timing, kind timingKind, periods []period) *loadgen.Quantiles {
	return summarise(all, func(t timing) bool { return t.Kind == kind && !t.overlaps(periods...) })
}

// ofBystanders summarises the timings during a storm of the clients that take no part in it.
func ofBystanders(all []timing, kind timingKind, storm period) *loadgen.Quantiles {
	return summarise(all, func(t timing) bool { return t.Kind == kind && !t.Storm && t.overlaps(storm) })
}

func formatQuantiles(q *loadgen.Quantiles) string {
	if q.Count == 0 {
		return "not measured"
	}
	return fmt.Sprintf("p50 %.1f, p99 %.1f, p99.9 %.1f, max %.1f ms (%d)", q.P50, q.P99, q.P999, q.Max, q.Count)
}

// listFailures puts the most frequent reason first.
func listFailures(failures map[string]int) string {
	var all []string
	for _, cause := range slices.SortedFunc(maps.Keys(failures), func(a, b string) int { return failures[b] - failures[a] }) {
		all = append(all, fmt.Sprintf("%d× %s", failures[cause], cause))
	}
	return strings.Join(all, "; ")
}
