package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// pipelined is how many packets a client of these cases sends before it reads their acknowledgements.
const pipelined = 20

// connectStored connects the client with a number to its node, with a persistent session.
func connectStored(ctx context.Context, t bench.Target, name string, i int, window uint32) (*rawmqtt.Client, error) {
	c, err := rawmqtt.Dial(ctx, t.Addrs[i%len(t.Addrs)], nil, 5)
	if err != nil {
		return nil, err
	}
	c.Timeout = time.Minute
	properties := []rawmqtt.Property{rawmqtt.Int(rawmqtt.SessionExpiry, 600), rawmqtt.Int(rawmqtt.ReceiveMaximum, window)}
	ack, err := c.Connect(rawmqtt.Connect{Version: 5, ClientID: fmt.Sprint(name, i), Properties: properties})
	if err == nil && ack.Reason != 0 {
		err = fmt.Errorf("%s is refused: %v", name, ack)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// sendAll sends count packets, and waits for an acknowledgement of the given type for each.
func sendAll(c *rawmqtt.Client, count int, answer byte, packet func(i int, id uint16) []byte) error {
	for sent, answered := 0, 0; answered < count; answered++ {
		for ; sent < min(count, answered+pipelined); sent++ {
			if err := c.Send(packet(sent, uint16(1+sent%pipelined))); err != nil {
				return err
			}
		}
		ack, err := c.Await(answer, 0)
		if err != nil {
			return err
		}
		if ack.Reason >= 0x80 || len(ack.Reasons) > 0 && ack.Reasons[0] >= 0x80 {
			return fmt.Errorf("packet %d is refused: %v", answered, ack)
		}
	}
	return nil
}

// workersCase measures how fast consumers drain a backlog: a plain subscriber and a worker with Receive Maximum 1, and
// three workers with 20.
func workersCase() bench.Case {
	return bench.Case{Name: "workers", Fresh: true, Run: func(ctx context.Context, t bench.Target, _ loadgen.Config) (r loadgen.Report, err error) {
		plain, err1 := drainBacklog(ctx, t, "plain", "", 1, 1, 10_000)
		one, err2 := drainBacklog(ctx, t, "one", "$share/pool/", 1, 1, 10_000)
		three, err3 := drainBacklog(ctx, t, "three", "$share/pool/", 3, 20, 50_000)
		r.AddFigure("plain subscriber", "messages/s", plain)
		r.AddFigure("one worker", "messages/s", one)
		r.AddFigure("time of one worker against plain", "×", plain/one)
		r.AddFigure("three workers", "messages/s", three)
		return r, errors.Join(err1, err2, err3)
	}}
}

// drainBacklog queues messages for consumers that are offline, and returns the rate at which they then receive them. The
// clock starts when all are connected.
func drainBacklog(ctx context.Context, t bench.Target, name, prefix string, consumers int, window uint32, count int) (rate float64, err error) {
	for i := range consumers {
		c, err := connectStored(ctx, t, name, i+1, window)
		if err != nil {
			return 0, err
		}
		_, err = c.Subscribe(1, rawmqtt.Sub(prefix+name, 1))
		if err := errors.Join(err, c.Disconnect(0)); err != nil {
			return 0, fmt.Errorf("leave the session of %s: %w", name, err)
		}
	}
	source, err := connectStored(ctx, t, "source", 0, 1)
	if err != nil {
		return 0, err
	}
	defer source.Close()
	if err := sendAll(source, count, rawmqtt.PUBACK, func(i int, id uint16) []byte {
		return rawmqtt.Publish{Topic: name, Payload: fmt.Append(nil, i), QoS: 1, ID: id}.Packet(5)
	}); err != nil {
		return 0, err
	}
	var clients []*rawmqtt.Client
	for i := range consumers {
		c, err := connectStored(ctx, t, name, i+1, window)
		if err != nil {
			return 0, err
		}
		defer c.Close() //nolint:gocritic // all of them work until the function returns
		clients = append(clients, c)
	}
	var received atomic.Int64
	var group errgroup.Group
	began, took := time.Now(), time.Duration(0)
	for _, c := range clients {
		group.Go(func() error {
			for idle := 0; received.Load() < int64(count); {
				p, err := c.Read(time.Second)
				if idle++; errors.Is(err, rawmqtt.ErrTimeout) && idle < 30 {
					continue
				} else if err != nil {
					return fmt.Errorf("%s has received %d of %d messages: %w", name, received.Load(), count, err)
				}
				if idle = 0; received.Add(1) == int64(count) {
					took = time.Since(began)
				}
				if err := c.Ack(p); err != nil {
					return err
				}
			}
			return nil
		})
	}
	err = group.Wait()
	return float64(count) / took.Seconds(), err
}

// tagsCase has a stored session subscribe to many filters, each with a SUBSCRIBE of its own, and then again, as a SCADA
// system does after it has reconnected.
func tagsCase() bench.Case {
	return bench.Case{Name: "tags", Fresh: true, Run: func(ctx context.Context, t bench.Target, _ loadgen.Config) (r loadgen.Report, err error) {
		const few, many = 4000, 40_000
		for _, pass := range []string{"first", "repeated"} {
			cpuOfFew, _, err1 := subscribeToTags(ctx, t, few)
			cpu, took, err2 := subscribeToTags(ctx, t, many)
			if err := errors.Join(err1, err2); err != nil {
				return r, err
			}
			r.AddFigure(pass+" SUBSCRIBE of 4,000", "µs of CPU", cpuOfFew)
			r.AddFigure(pass+" SUBSCRIBE of 40,000", "µs of CPU", cpu)
			r.AddFigure(pass+" growth", "×", cpu/cpuOfFew)
			r.AddFigure(pass+" time for 40,000", "s", took.Seconds())
		}
		return r, nil
	}}
}

// subscribeToTags returns the brokers' CPU time for each SUBSCRIBE in µs, and the time for all.
func subscribeToTags(ctx context.Context, t bench.Target, count int) (cpu float64, took time.Duration, err error) {
	c, err := connectStored(ctx, t, fmt.Sprint("scada", count, "-"), 1, 100)
	if err != nil {
		return 0, 0, err
	}
	defer c.Close()
	used := func() (sum time.Duration) {
		for _, pid := range t.PIDs {
			u, _ := process.UsageOf(pid) // The client notices a process that has ended.
			sum += u.CPU
		}
		return sum
	}
	before, began := used(), time.Now()
	err = sendAll(c, count, rawmqtt.SUBACK, func(i int, id uint16) []byte {
		return rawmqtt.SubscribePacket(5, id, nil, rawmqtt.Sub(fmt.Sprint("tag", count, "/", i), 1))
	})
	return float64((used() - before).Microseconds()) / float64(count), time.Since(began), err
}
