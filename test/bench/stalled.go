package main

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/mqcluster/mqcluster/loadgen/bench"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// startStalled starts three nodes. The subscribers' node also has a persistent session that subscribes to all
// messages of the load and never reads them. Next to "three" it shows what a slow reader costs the other clients.
func (s *starter) startStalled(ctx context.Context, name, root string) (bench.Target, error) {
	t, err := s.startCluster(ctx, name, root, 3)
	if err != nil {
		return t, err
	}
	reader, err := rawmqtt.Dial(ctx, s.last(name).Clients, nil, 4)
	if err != nil {
		return t, err
	}
	stop := s.ends[name]
	s.ends[name] = func() error { return errors.Join(reader.Close(), stop()) }
	// A stalled client stays connected until its keep alive expires.
	ack, err := reader.Connect(rawmqtt.Connect{Version: 4, ClientID: "stalled", KeepAlive: math.MaxUint16})
	if err != nil {
		return t, err
	}
	if ack.Reason != 0 {
		return t, fmt.Errorf("the slow reader was refused: %v", ack)
	}
	ack, err = reader.Subscribe(1, rawmqtt.Sub("b/#", 1))
	if err == nil && ack.Reasons[0] != 1 {
		err = fmt.Errorf("the slow reader's subscription was refused: %v", ack)
	}
	return t, err
}
