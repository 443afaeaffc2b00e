package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// aims are what this project wants to reach, in the form of -bound. The CPU bounds include
// the cost of an untuned runtime (ADR 13).
var aims = []string{
	"O1k:three:6.25", "O1kspread:three:7.5", "O5k:three:3.1", "O1k:one:2.5", "O5k:one:1.9",
	"O1k:three:12ms", "O5k:three:12ms", "rest.CPU:three:75",
	"S1:one:0.25", "S1:one:1.1*nats", "S2:one:0.25", "S2:one:1.5*nats", "S1:three:3us",
	"S3:one:0.6", "S4:one:0.6", "S3:three:60000/s", "S4:three:20000/s", "S8:three:10ms", "S8:stalled:10ms",
	"handshake:one:1.25", "idle.memory:one:10", "idleTLS.memory:one:36",
	"filters.spread:three:1", "filters.gossip after:three:1.25", "subscriptions.memory:one:572",
	"wildcost.10,000 wildcards:one:3", "wildcost1.10,000 wildcards:one:3",
	"S3:watched:1.03",
	"growth.dearest by clients:one:1.5", "growth.dearest by topics:one:1.5",
	"growth1.dearest by clients:one:1.5", "growth1.dearest by topics:one:1.5",
	"O1k:recording:1.5", "O5k:recording:1.5", "history.growth of reading:one:1.5", "history.growth of memory:one:1.5",
}

// aimsPlan measures all of them.
func aimsPlan() []section {
	return []section{
		{suite: "O1k,O1kspread,O5k,O5kspread", targets: "mosquitto,one,three", rounds: 5, each: 3 * time.Second},
		{suite: "rest", targets: "three", rounds: 7},
		{suite: "S1,S2,S3,S4", targets: "mosquitto,nats,one,three", rounds: 3, each: time.Second},
		{suite: "R3,R4,replay", targets: "one,three", rounds: 3, each: time.Second},
		{suite: "handshake,plain", targets: "mosquitto,nats,one,null", rounds: 3},
		{suite: "idle,idleTLS", targets: "mosquitto,nats,one", rounds: 1},
		{suite: "S8", targets: "three,stalled", rounds: 5, each: time.Second},
		{suite: "filters", targets: "three", rounds: 3},
		{suite: "subscriptions", targets: "one", rounds: 1},
		{suite: "wildcost,wildcost1", targets: "one", rounds: 3, each: time.Second},
		{suite: "S3", targets: "one,watched", rounds: 15, each: time.Second},
		{suite: "growth,growth1", targets: "one", rounds: 1, each: 2 * time.Second},
		{suite: "O1k,O5k", targets: "three,recording", rounds: 5, each: 3 * time.Second},
		{suite: "history", targets: "one", rounds: 1},
	}
}

// checkAims fails if one is missed.
func (s *starter) checkAims(ctx context.Context) error {
	for _, text := range aims {
		b, err := parseBound(text)
		if err != nil {
			return err
		}
		s.bounds = append(s.bounds, b)
	}
	var all bench.Results
	err := s.measure(ctx, aimsPlan(), func(_ section, rows []bench.Row, _ error) error {
		all.Rows = append(all.Rows, rows...)
		return nil
	})
	fmt.Print(all.Markdown())
	return errors.Join(err, all.Check(s.bounds))
}
