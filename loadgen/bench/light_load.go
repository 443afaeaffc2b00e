package bench

import (
	"context"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen"
)

// telemetryCase returns a case in which each device publishes one QoS 1 message per second to its own
// subscriber. If spread is set, the publishers connect to all nodes. It also counts context switches.
func telemetryCase(name string, devices int, spread bool) Case {
	run := func(ctx context.Context, t Target, c loadgen.Config) (loadgen.Report, error) {
		if spread && len(t.Addrs) > 0 {
			c.PubAddrs = t.Addrs
		}
		report, err := loadgen.Run(ctx, c)
		var switches int64
		for _, p := range report.Processes {
			switches += p.Switches
		}
		report.AddFigure("context switches", "a message", float64(switches)/float64(max(report.Sent, 1)))
		return report, err
	}
	return Case{Name: name, Run: run, Config: loadgen.Config{Scenario: loadgen.Rate, Clients: devices, Rate: float64(devices), QoS: 1, Size: 64, Strict: true}}
}

// measureIdleCPU measures the target's CPU time and context switches per second while it has no load.
func measureIdleCPU(ctx context.Context, t Target, c loadgen.Config) (report loadgen.Report, err error) {
	var cpu time.Duration
	var switches int64
	count := func(sign int64) error {
		for _, pid := range t.PIDs {
			u, err := process.UsageOf(pid)
			if err != nil {
				return err
			}
			cpu, switches = cpu+time.Duration(sign)*u.CPU, switches+sign*u.Switches
		}
		return nil
	}
	if err := count(-1); err != nil {
		return report, err
	}
	length := max(c.Duration, 5*time.Second) // some periodic tasks run only this often
	if !backoff.Sleep(ctx, length) {
		return report, context.Cause(ctx)
	}
	err = count(1)
	report.AddFigure("CPU", "ms/s", 1000*cpu.Seconds()/length.Seconds())
	report.AddFigure("context switches", "a second", float64(switches)/length.Seconds())
	return report, err
}
