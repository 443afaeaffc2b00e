//go:build linux

package e2e

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const (
	soakStreams       = 4   // pairs of a publisher and a persistent subscriber
	soakVisitors      = 128 // short-lived clients at a time
	soakWindow        = 16  // messages that a publisher has in flight
	soakAhead         = 400 // messages that a publisher may be ahead of its subscriber
	soakLeast         = 64
	soakMost          = 500_000
	soakVisitorExpiry = 2 // seconds
)

// soakLoad passes messages and client IDs through a cluster, both at the same relative pace.
type soakLoad struct {
	ctx            context.Context
	fail           context.CancelCauseFunc
	wg             sync.WaitGroup
	nodes          []*harness.Node
	noise          harness.BulkNoise
	bytes, clients int64 // in all
	streams        [soakStreams]soakStream

	allowed                 atomic.Int64 // thousandths of the run
	published, ids, visited atomic.Int64
	repeats, reconnects     atomic.Int64
}

type soakStream struct {
	name            string
	sizes           []int
	acked, received atomic.Int64
}

// startSoakLoad draws sizes so that every order of magnitude is equally likely.
func startSoakLoad(c *harness.Cluster, bytes, clients int) *soakLoad {
	l := &soakLoad{nodes: c.Nodes, noise: harness.NewBulkNoise(), clients: int64(clients)}
	l.ctx, l.fail = context.WithCancelCause(c.T.Context())
	c.T.Cleanup(l.wg.Wait)
	random := rand.New(rand.NewPCG(1, 2))
	for i := 0; l.bytes < int64(bytes); i++ {
		s, size := &l.streams[i%soakStreams], int(soakLeast*math.Pow(1.0*soakMost/soakLeast, random.Float64()))
		s.sizes = append(s.sizes, size)
		l.bytes += int64(size)
	}
	for i := range l.streams {
		s := &l.streams[i]
		s.name = fmt.Sprint("stream", i)
		c.Nodes[0].LeaveSession(s.name)
		l.wg.Go(func() {
			l.insist(harness.Clean("to-"+s.name), func(c *harness.BulkConn) error { return l.publish(c, s) })
		})
		l.wg.Go(func() { l.subscribe(s) })
	}
	for range soakVisitors {
		l.wg.Go(l.visit)
	}
	return l
}

// progress is in thousandths of the run.
func (l *soakLoad) progress() int64 {
	return min(l.published.Load()*1000/l.bytes, l.visited.Load()*1000/l.clients)
}

// pace waits until a part of the load that has done so much may go on.
func (l *soakLoad) pace(done, of int64) bool {
	return l.until(func() bool { return done*1000/of <= min(l.progress()+20, l.allowed.Load()) })
}

// until reports false if the run ends first.
func (l *soakLoad) until(is func() bool) bool {
	for l.ctx.Err() == nil && !is() {
		time.Sleep(50 * time.Millisecond)
	}
	return l.ctx.Err() == nil
}

// insist connects to one node after another until do succeeds.
func (l *soakLoad) insist(o rawmqtt.Connect, do func(*harness.BulkConn) error) {
	next := rand.IntN(len(l.nodes))
	l.until(func() bool {
		next++
		n := l.nodes[next%len(l.nodes)]
		c, err := harness.DialBulk(n, o)
		if err == nil {
			defer c.Close()
			defer context.AfterFunc(l.ctx, func() { c.Close() })()
			if err = do(c); err != nil {
				l.reconnects.Add(1)
			}
		}
		if errors.Is(err, harness.ErrBulk) {
			l.fail(fmt.Errorf("client %s at %s: %w", o.ClientID, n.ID, err))
		}
		return err == nil
	})
}

// publish never sends an acknowledged message again, so a lost one stays lost.
func (l *soakLoad) publish(c *harness.BulkConn, s *soakStream) error {
	sent := int(s.acked.Load())
	for acked := sent; acked < len(s.sizes); acked++ {
		if !l.pace(l.published.Load(), l.bytes) || !l.until(func() bool { return acked < int(s.received.Load())+soakAhead }) {
			return nil
		}
		for ; sent < min(acked+soakWindow, len(s.sizes)); sent++ {
			c.Publish(s.name, sent, l.noise.Rest(sent, s.sizes[sent]))
		}
		if err := c.Skip(1); err != nil {
			return err
		}
		s.acked.Add(1)
		l.published.Add(int64(s.sizes[acked]))
	}
	return nil
}

// subscribe stays away for a fifth of the messages, which then come from the disk.
func (l *soakLoad) subscribe(s *soakStream) {
	all := int64(len(s.sizes))
	for from := int64(0); from < all; from += 5 * soakAhead {
		l.until(func() bool { return s.acked.Load() >= min(from+soakAhead, all) })
		l.insist(harness.Persistent(s.name, 86400), func(c *harness.BulkConn) error { return l.receive(c, s, min(from+5*soakAhead, all)) })
	}
}

func (l *soakLoad) receive(c *harness.BulkConn, s *soakStream, to int64) error {
	if !c.Present {
		return fmt.Errorf("%w: the session is lost", harness.ErrBulk)
	}
	for s.received.Load() < to {
		p, err := c.Read()
		if errors.Is(err, os.ErrDeadlineExceeded) && s.acked.Load() <= s.received.Load() {
			return errors.New("idle") // No message is owed: the publisher is waiting for the visitors to catch up.
		}
		if err != nil {
			return err
		}
		switch got, want := int(binary.BigEndian.Uint32(p.Payload)), int(s.received.Load()); {
		case got > want:
			return fmt.Errorf("%w: message %d is lost, %d came next", harness.ErrBulk, want, got)
		case !bytes.Equal(p.Payload[4:], l.noise.Rest(got, s.sizes[got])):
			return fmt.Errorf("%w: message %d is damaged", harness.ErrBulk, got)
		case got < want:
			l.repeats.Add(1)
		default:
			s.received.Add(1)
		}
	}
	return c.Disconnect()
}

// visit uses each client ID once: it subscribes to its own topic and sends itself a message.
// Half of the sessions are left to expire, and a third of the connections end with a will.
func (l *soakLoad) visit() {
	for id := l.ids.Add(1); id <= l.clients && l.pace(id-1, l.clients); id = l.ids.Add(1) {
		o := harness.Persistent(fmt.Sprint("visitor", id), uint32(id%2*soakVisitorExpiry))
		topic := "visitors/" + o.ClientID
		o.CleanStart, o.Will = true, &rawmqtt.Will{Topic: topic + "/gone", QoS: 1}
		l.insist(o, func(c *harness.BulkConn) error {
			c.Send(rawmqtt.SubscribePacket(5, 1, nil, rawmqtt.Sub(topic, 1)))
			if err := c.Skip(1); err != nil {
				return err
			}
			c.Publish(topic, 0, l.noise.Rest(int(id), soakLeast))
			if err := c.Skip(2); err != nil || id%3 == 0 { // the PUBACK and the message
				return err
			}
			return c.Disconnect()
		})
		l.visited.Add(1)
	}
}
