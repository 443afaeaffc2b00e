package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// restartCase measures how soon a node with a large state serves again after
// kill -9, and how much memory it takes: topics retained topics and messages
// queued ones, all of which are read from that node afterwards and counted. Its
// 99th percentile is the time from exec to 200 of /readyz.
func (s *starter) restartCase(topics, messages int) bench.Case {
	const publishers, sessions = 100, 100
	fill := loadgen.Config{Scenario: loadgen.Retained, Clients: publishers, Count: topics / publishers, QoS: 1, Size: 64, Strict: true}
	return bench.Case{Name: "restart", Config: fill, Run: func(ctx context.Context, t bench.Target, c loadgen.Config) (loadgen.Report, error) {
		last := s.last(t.Name)
		if last == nil {
			return loadgen.Report{}, errors.New("only clusters that this program has started are restarted")
		}
		before, err := memory(last.Process().PID())
		if err != nil {
			return loadgen.Report{}, err
		}
		var out loadgen.Report
		c.PIDs = nil // one of them is to be another
		c.AfterFill = func(ctx context.Context) error {
			q := c
			q.Scenario, q.Clients, q.Count, q.Persistent = loadgen.Offline, sessions, messages/sessions, true
			q.AfterFill = func(ctx context.Context) error { return restart(ctx, last, &out) }
			queued, err := loadgen.Run(ctx, q)
			out.Phases = append(out.Phases, queued.Phases...)
			return err
		}
		stored, err := loadgen.Run(ctx, c)
		notes, latency := out.Notes, out.Latency
		phases := append(stored.Phases, out.Phases...)
		out = stored
		out.Phases, out.Latency, out.AckLatency = phases, latency, nil
		after, merr := memory(last.Process().PID())
		out.Notes = append(notes, fmt.Sprintf("%d retained topics, %d queued messages; resident when new %s, after everything was read %s",
			topics, messages, before, after))
		return out, errors.Join(err, merr)
	}}
}

// restart kills a node and starts it again.
func restart(ctx context.Context, n *localcluster.Node, out *loadgen.Report) error {
	full, err := memory(n.Process().PID())
	if err != nil {
		return err
	}
	n.Kill()
	from := time.Now()
	if err := n.Start(); err != nil {
		return err
	}
	if err := n.AwaitReady(ctx); err != nil {
		return err
	}
	took := time.Since(from)
	ms := float64(took) / float64(time.Millisecond)
	out.Latency = &loadgen.Quantiles{Count: 1, Mean: ms, P50: ms, P90: ms, P99: ms, P999: ms, Max: ms}
	again, err := memory(n.Process().PID())
	size := int64(0)
	walk := filepath.WalkDir(n.Dir, func(_ string, d os.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			if info, err := d.Info(); err == nil {
				size += info.Size()
			}
		}
		return nil // files come and go
	})
	out.Notes = append(out.Notes, fmt.Sprintf("ready %.2f s after exec; resident before the kill %s, when ready %s; data directory %d MiB",
		took.Seconds(), full, again, size>>20))
	return errors.Join(err, walk)
}

// memory tells what a process has of it: the raft log is a file that is mapped.
func memory(pid int) (string, error) {
	u, err := process.UsageOf(pid)
	return fmt.Sprintf("%d MiB of its own and %d of files (peak %d)", u.Own>>20, u.Files>>20, u.Peak>>20), err
}
