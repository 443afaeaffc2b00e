package main

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// watchEvery is how often the metrics of a watched node are read: fifteen times as
// often as most do.
const watchEvery = time.Second

// startWatched starts one node, whose metrics are read all the time while a trace
// follows the messages of one pair. Next to "one" it shows what being watched costs
// the node; what reads and follows is not counted.
func (s *starter) startWatched(ctx context.Context, name, root string) (bench.Target, error) {
	t, err := s.startCluster(ctx, name, root, 1)
	if err != nil {
		return t, err
	}
	n := s.last(name)
	trace, err := process.Start(filepath.Join(root, "trace.log"), nil, s.mqcluster, "trace", "--filter", "b/+/7", "--data-dir", n.Dir)
	if err != nil {
		return t, err
	}
	stop := s.ends[name]
	s.ends[name] = func() error { return errors.Join(process.Stop(readyIn, trace), stop()) }
	go func() {
		tick := time.NewTicker(watchEvery)
		defer tick.Stop()
		for {
			select {
			case <-trace.Exited():
				return
			case <-tick.C:
				_, _ = n.Metrics(ctx) // it ends, or is too busy to answer in time
			}
		}
	}()
	return t, nil
}
