// Package bench compares MQTT brokers under the load of package loadgen. It has the suite of named cases, and the
// result tables and their bounds.
package bench

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/loadgen"
)

// Target is a broker or cluster that a comparison measures.
type Target struct {
	Name                      string
	Addrs, PubAddrs, SubAddrs []string
	PIDs                      []int
	// TLSAddrs and TLS, if set, are used by the cases that resume TLS sessions.
	TLSAddrs []string
	TLS      *tls.Config
	// MutualAddrs require a client certificate, which MutualTLS holds.
	MutualAddrs []string
	MutualTLS   *tls.Config
	// NoQoS2 is set if the broker does not support QoS 2.
	NoQoS2 bool
	// Restart, if set, replaces the broker with a new process, whose memory earlier cases have not grown.
	Restart func(context.Context) (Target, error)
}

// ParseTarget parses a --target flag: name=addr[,addr…][,pub=addr…][,sub=addr…][,pid=N…].
func ParseTarget(text string) (Target, error) {
	var t Target
	name, rest, ok := strings.Cut(text, "=")
	if !ok || name == "" || rest == "" {
		return t, fmt.Errorf("target %q does not have the form name=host:port[,pub=host:port][,sub=host:port][,pid=N]", text)
	}
	t.Name = name
	for part := range strings.SplitSeq(rest, ",") {
		key, value, ok := strings.Cut(part, "=")
		switch {
		case !ok:
			t.Addrs = append(t.Addrs, part)
		case key == "pub":
			t.PubAddrs = append(t.PubAddrs, value)
		case key == "sub":
			t.SubAddrs = append(t.SubAddrs, value)
		case key == "pid":
			pid, err := strconv.Atoi(value)
			if err != nil {
				return t, fmt.Errorf("process ID %q of target %s is not a number", value, name)
			}
			t.PIDs = append(t.PIDs, pid)
		default:
			return t, fmt.Errorf("target %s has an unknown part %q: use pub=, sub= and pid=", name, key)
		}
	}
	return t, nil
}

// Comparison is the input of Compare: the cases to run and the brokers to run them against.
type Comparison struct {
	Targets []Target
	Cases   []Case
	Rounds  int // runs of each case against each target
	// Progress, if not nil, receives one line after each run.
	Progress io.Writer
	// Common holds the settings that all cases share: TLS, Username, Password and, if set, Duration.
	Common loadgen.Config
}

// Compare runs each case against the targets alternately (A B A B …), so that background load on the machine
// affects them equally. A target that does not support a case gets no row for it. A failed run is recorded in
// its row's Errors, and Compare then returns an error together with the full results.
func Compare(ctx context.Context, c Comparison) (Results, error) {
	out := Results{Schema: loadgen.SchemaVersion}
	failed := 0
	for _, k := range c.Cases {
		rows, err := c.runCase(ctx, k)
		if err != nil {
			return out, err
		}
		for i := range rows {
			failed += len(rows[i].Errors)
		}
		out.Rows = append(out.Rows, rows...)
		out.Rows = append(out.Rows, phaseRows(rows, k.baselineIndex(rows))...)
	}
	if failed > 0 {
		return out, fmt.Errorf("%d runs failed: see the errors in the results", failed)
	}
	return out, nil
}

// runCase runs all rounds of one case and returns a row per target. A failed run is recorded in its row;
// only cancellation or a failed restart is returned as an error.
func (c *Comparison) runCase(ctx context.Context, k Case) ([]Row, error) {
	var rows []Row
	var targetIndex []int // for each row, the index in c.Targets
	for i, t := range c.Targets {
		if k.canRunOn(t, c.Common) {
			rows, targetIndex = append(rows, Row{Case: k.Name, Target: t.Name}), append(targetIndex, i)
		}
	}
	rounds := max(c.Rounds, 1)
	if k.MaxRounds > 0 {
		rounds = min(rounds, k.MaxRounds)
	}
	for round := range rounds {
		for i := range rows {
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			t := &c.Targets[targetIndex[i]]
			if k.Fresh && t.Restart != nil {
				restarted, err := t.Restart(ctx)
				if err != nil {
					return nil, fmt.Errorf("restart %s for %s: %w", t.Name, k.Name, err)
				}
				*t = restarted
			}
			report, err := k.run(ctx, *t, k.configFor(*t, c.Common))
			if err != nil {
				rows[i].Errors = append(rows[i].Errors, err.Error())
			}
			rows[i].Reports = append(rows[i].Reports, report)
			c.printProgress(fmt.Sprintf("%-13s %d/%d %-10s", k.Name, round+1, rounds, t.Name), &report, err)
		}
	}
	for i := range rows {
		rows[i].summarize()
	}
	for i := range rows {
		rows[i].setRatios(&rows[k.baselineIndex(rows)])
	}
	return rows, nil
}

func (c *Comparison) printProgress(label string, p *loadgen.Report, err error) {
	if c.Progress == nil {
		return
	}
	rate, _ := p.Headline()
	fmt.Fprintf(c.Progress, "%s %10.4f µs %11s/s ", label, p.CPUPerMessage, units.Thousands(int64(rate)))
	for _, f := range p.Figures {
		fmt.Fprintf(c.Progress, " %s", f)
	}
	if err != nil {
		fmt.Fprintf(c.Progress, " %v", err)
	}
	fmt.Fprintln(c.Progress)
}

// canRunOn reports whether the target supports the QoS and the kind of TLS that the case needs.
func (k Case) canRunOn(t Target, common loadgen.Config) bool {
	return (!k.MutualTLS || t.MutualTLS != nil) && (k.QoS < 2 || !t.NoQoS2) && (!k.Resume || t.TLS != nil || common.TLS != nil)
}

// baselineIndex returns the index of the row whose target is k.Base, or 0 if there is none.
func (k Case) baselineIndex(rows []Row) int {
	return max(0, slices.IndexFunc(rows, func(r Row) bool { return r.Target == k.Base }))
}

func (k Case) run(ctx context.Context, t Target, c loadgen.Config) (loadgen.Report, error) {
	if k.Run != nil {
		return k.Run(ctx, t, c)
	}
	return loadgen.Run(ctx, c)
}

// configFor returns the case's configuration, completed with the target's addresses and the common settings.
func (k Case) configFor(t Target, common loadgen.Config) loadgen.Config {
	c := k.Config
	c.Addrs, c.PubAddrs, c.SubAddrs, c.PIDs = t.Addrs, t.PubAddrs, t.SubAddrs, t.PIDs
	c.TLS, c.Username, c.Password = common.TLS, common.Username, common.Password
	if c.Resume && t.TLS != nil {
		c.Addrs, c.PubAddrs, c.SubAddrs, c.TLS = t.TLSAddrs, nil, nil, t.TLS
	}
	if k.MutualTLS && t.MutualTLS != nil {
		c.Addrs, c.PubAddrs, c.SubAddrs, c.TLS = t.MutualAddrs, nil, nil, t.MutualTLS
	}
	if common.Duration > 0 && c.Count == 0 {
		c.Duration = common.Duration
	}
	return c
}
