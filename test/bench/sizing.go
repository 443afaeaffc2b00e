package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// sizingLoad is one load for the model of docs/operations/sizing.md.
type sizingLoad struct {
	Pairs, Rate int
	QoS         byte
	Size        int
	Check       bool // left out of the fit, to validate the model
}

var sizingLoads = []sizingLoad{
	{Pairs: 500, Rate: 1000, QoS: 1, Size: 64},
	{Pairs: 500, Rate: 5000, QoS: 1, Size: 64},
	{Pairs: 500, Rate: 1000, QoS: 1, Size: 4 << 10},
	{Pairs: 100, Rate: 1000, QoS: 1, Size: 16 << 10},
	{Pairs: 20, Rate: 40, QoS: 1, Size: 500_000},
	{Pairs: 500, Rate: 1000, Size: 64},
	{Pairs: 500, Rate: 5000, Size: 64},
	{Pairs: 100, Rate: 1000, Size: 16 << 10},
	{Pairs: 2000, Rate: 3000, QoS: 1, Size: 1 << 10, Check: true},
	{Pairs: 50, Rate: 200, QoS: 1, Size: 64 << 10, Check: true},
	{Pairs: 2000, Rate: 2500, Size: 256, Check: true},
}

func (l sizingLoad) name() string {
	return fmt.Sprintf("%d clients, %d/s, QoS %d, %d bytes", 2*l.Pairs, l.Rate, l.QoS, l.Size)
}

// sizingCases have clients on all nodes, with TLS and persistent sessions.
func sizingCases(each time.Duration) (all []bench.Case) {
	for _, l := range sizingLoads {
		all = append(all, bench.Case{Name: l.name(), Run: size, Config: loadgen.Config{Scenario: loadgen.Rate, Clients: l.Pairs,
			Rate: float64(l.Rate), QoS: l.QoS, Size: l.Size, Persistent: true, Random: true, Duration: each}})
	}
	return all
}

// size runs a case, and adds what it took of the busiest node and of the network.
func size(ctx context.Context, t bench.Target, c loadgen.Config) (loadgen.Report, error) {
	if len(t.TLSAddrs) > 0 {
		c.TLS = t.TLS
		c.PubAddrs, c.SubAddrs = balance(t.TLSAddrs)
	}
	var sent []int64
	c.OnSample = func() { sent = append(sent, loopbackBytes()) }
	report, err := loadgen.Run(ctx, c)
	if err != nil {
		return report, err
	}
	var cpu, disk float64
	for _, p := range report.Processes {
		cpu, disk = max(cpu, p.CPU), max(disk, float64(p.Written))
	}
	seconds := max(c.Duration.Seconds(), report.Seconds)
	report.AddFigure("CPU", "% of a core", 100*cpu/seconds)
	report.AddFigure("disk", "MB/s", disk/1e6/seconds)
	report.AddFigure("network", "MB/s", float64(sent[len(sent)-1]-sent[0])/1e6/seconds)
	return report, nil
}

// loopbackBytes is what has gone over the loopback, with headers; 0 where that is not known.
func loopbackBytes() (n int64) {
	text, _ := os.ReadFile("/sys/class/net/lo/statistics/tx_bytes")
	_, _ = fmt.Sscan(string(text), &n)
	return n
}
