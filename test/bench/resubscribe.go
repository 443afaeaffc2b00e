package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// resubscribeCase has devices with clean sessions reconnect at once, and subscribe to a filter each, or in the case
// resubscribe-common to the same one. It then measures what the idle cluster sends for the time of rest.
func (s *starter) resubscribeCase(name string, rest time.Duration) bench.Case {
	const storms = 5
	devices := cmp.Or(s.devices, 6000)
	filterOf := func(id string) string { return "park/" + id + "/command" }
	if name == "resubscribe-common" {
		filterOf = func(string) string { return "park/command" }
	}
	return bench.Case{Name: name, Fresh: true, Run: func(ctx context.Context, t bench.Target, _ loadgen.Config) (r loadgen.Report, err error) {
		cluster := s.clusters[t.Name]
		if cluster == nil {
			return r, errors.New("this case needs mqcluster")
		}
		if err := acquainted(ctx, cluster); err != nil {
			return r, err
		}
		var waits []time.Duration
		before, _ := usageOf(t.PIDs)
		for range storms {
			more, err := subscribeAtOnce(ctx, t, devices, filterOf)
			if err != nil {
				return r, err
			}
			waits = append(waits, more...)
			s.settle()
		}
		after, _ := usageOf(t.PIDs)
		slices.Sort(waits)
		r.AddFigure("CPU per device", "µs", float64((after-before).Microseconds())/float64(len(waits)))
		r.AddFigure("SUBACK p50", "ms", waits[len(waits)/2].Seconds()*1000)
		r.AddFigure("SUBACK p99", "ms", waits[len(waits)*99/100].Seconds()*1000)

		if _, err := gossipRate(ctx, cluster, atRest); err != nil { // The last removals are still spreading.
			return r, err
		}
		rate, err := gossipRate(ctx, cluster, rest)
		r.AddFigure("gossip at rest", "bytes/s", rate)
		return r, err
	}}
}

// subscribeAtOnce connects and subscribes all devices, disconnects them, and returns the time from each SUBSCRIBE to its SUBACK.
func subscribeAtOnce(ctx context.Context, t bench.Target, devices int, filterOf func(id string) string) ([]time.Duration, error) {
	waits, clients := make([]time.Duration, devices), make([]*rawmqtt.Client, devices)
	defer func() {
		for _, c := range clients {
			if c != nil {
				_ = c.Close()
			}
		}
	}()
	var group errgroup.Group
	for i := range devices {
		group.Go(func() error {
			c, err := rawmqtt.Dial(ctx, t.Addrs[i%len(t.Addrs)], nil, 5)
			if err != nil {
				return err
			}
			clients[i], c.Timeout = c, time.Minute
			id := fmt.Sprint("device-", i)
			if ack, err := c.Connect(rawmqtt.Connect{Version: 5, ClientID: id, CleanStart: true}); err != nil || ack.Reason != 0 {
				return errors.Join(fmt.Errorf("%s is not connected: %v", id, ack), err)
			}
			began := time.Now()
			if ack, err := c.Subscribe(1, rawmqtt.Sub(filterOf(id), 0)); err != nil || !slices.Equal(ack.Reasons, []byte{0}) {
				return errors.Join(fmt.Errorf("%s is not subscribed: %v", id, ack), err)
			}
			waits[i] = time.Since(began)
			return nil
		})
	}
	return waits, group.Wait()
}
