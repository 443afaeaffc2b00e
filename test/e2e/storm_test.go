//go:build linux

package e2e

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestMemoryIsBounded opens connections until the node has no memory for more: it
// says so, counts whom it refuses, and the sessions that are there go on. Once
// the others have left it lets clients in again.
func TestMemoryIsBounded(t *testing.T) {
	const limit = 96 << 20
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--limits.memory", "96MiB"}})
	n := c.Nodes[0]
	_, port, err := net.SplitHostPort(n.TLS)
	setup.Must(t, err)
	refused := fmt.Sprintf(`mqcluster_listener_refused_total{listener="tls-%s",reason="memory"}`, port)
	w := work(n, t, 10)
	var crowd []*rawmqtt.Client
	defer func() {
		for _, one := range crowd {
			one.Close()
		}
	}()
	for most := 8000; n.Metric(refused) == 0; {
		for range 50 {
			raw, _, err := try(n, fmt.Sprint("crowd", len(crowd)), nil)
			if err != nil {
				break
			}
			crowd = append(crowd, raw)
		}
		if len(crowd) >= most {
			t.Fatalf("%d clients and nobody refused; %.0f bytes in use of %d", most, n.Metric("mqcluster_node_memory_used_bytes"), limit)
		}
	}
	there, peak := len(crowd), n.Metric("process_resident_memory_bytes")
	before := w.received.Load()
	for range 200 {
		if raw, _, err := try(n, "late", nil); err == nil {
			raw.Close()
		}
	}
	harness.Await(t, harness.Patience, func() bool { return w.received.Load() > before+100 }, func() string { return "those that were there do not go on" })
	for _, one := range crowd {
		one.Close()
	}
	crowd = nil
	again := harness.Await(t, 2*harness.Patience, func() bool {
		raw, _, err := try(n, "again", nil)
		if err == nil {
			raw.Close()
		}
		return err == nil
	}, func() string { return "nobody is let in though there is memory again" })
	w.end(t)
	t.Logf("%d clients were in when memory was short (%.0f MiB resident), %.0f refused; let in again %v after they had left",
		there, peak/(1<<20), n.Metric(refused), again.Round(time.Millisecond))
	if peak > 1.5*limit {
		t.Errorf("%.0f MiB resident with a limit of %d", peak/(1<<20), limit>>20)
	}
}

// try connects with a persistent session and says whether it was there.
func try(n *harness.Node, id string, config *tls.Config) (*rawmqtt.Client, bool, error) {
	if config == nil {
		config = n.Cluster.ClientTLS
	}
	raw, err := rawmqtt.Dial(context.Background(), n.TLS, config, 5)
	if err != nil {
		return nil, false, err
	}
	o := harness.Persistent(id, 3600)
	name, secret := harness.User, harness.Password
	o.Username, o.Password = &name, &secret
	ack, err := raw.Connect(o)
	if err == nil && ack.Reason != 0 {
		err = fmt.Errorf("refused with 0x%02x", ack.Reason)
	}
	if err != nil {
		raw.Close()
		return nil, false, err
	}
	return raw, ack.SessionPresent, nil
}

// worked is pairs of clients that exchange QoS 1 messages at a steady pace, 20 a
// second each.
type worked struct {
	subs, pubs []*harness.Client
	stop       chan struct{}
	publishers sync.WaitGroup
	readers    sync.WaitGroup
	sent       []uint64
	received   atomic.Int64
	start      time.Time
	fails      chan string

	mu    sync.Mutex
	times []time.Duration
	seen  []uint64 // by pair, the next number
}

func work(n *harness.Node, t *testing.T, pairs int) *worked {
	t.Helper()
	w := &worked{stop: make(chan struct{}), sent: make([]uint64, pairs), seen: make([]uint64, pairs), start: time.Now(), fails: make(chan string, 4*pairs)}
	for i := range pairs {
		s := n.Connect(harness.Persistent(fmt.Sprint("worker-s", i), 3600))
		s.Sub(rawmqtt.Sub(fmt.Sprint("work/", i), 1))
		w.subs, w.pubs = append(w.subs, s), append(w.pubs, n.Connect(harness.Persistent(fmt.Sprint("worker-p", i), 3600)))
	}
	for i := range pairs {
		w.readers.Go(func() { w.read(i) })
		w.publishers.Go(func() { w.publish(i) })
	}
	return w
}

func (w *worked) publish(i int) {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-w.stop:
			return
		case <-tick.C:
		}
		b := binary.BigEndian.AppendUint64(nil, w.sent[i])
		b = binary.BigEndian.AppendUint64(b, uint64(time.Since(w.start)))
		p := w.pubs[i]
		ack, err := p.PublishAcked(rawmqtt.Publish{Topic: fmt.Sprint("work/", i), QoS: 1, ID: uint16(w.sent[i]%60000) + 1, Payload: b})
		if err != nil || ack.Reason >= 0x80 {
			w.fails <- fmt.Sprintf("publisher %d: %v %v", i, ack, err)
			return
		}
		w.sent[i]++
	}
}

// read counts until everything that was sent has come, after the publishers have
// ended, or the connection ends.
func (w *worked) read(i int) {
	for {
		p, err := w.subs[i].Read(harness.Patience)
		if err != nil {
			w.fails <- fmt.Sprintf("subscriber %d: %v", i, err)
			return
		}
		if p.Type != rawmqtt.PUBLISH {
			w.fails <- fmt.Sprintf("subscriber %d: %v", i, p)
			return
		}
		if string(p.Payload) == "end" {
			return
		}
		number, at := binary.BigEndian.Uint64(p.Payload), time.Duration(binary.BigEndian.Uint64(p.Payload[8:]))
		w.mu.Lock()
		if number != w.seen[i] {
			w.fails <- fmt.Sprintf("subscriber %d: message %d came where %d is due", i, number, w.seen[i])
			w.mu.Unlock()
			return
		}
		w.seen[i]++
		w.times = append(w.times, time.Since(w.start)-at)
		w.mu.Unlock()
		w.received.Add(1)
	}
}

// cut returns the latencies since the last cut, in ascending order.
func (w *worked) cut() []time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	times := w.times
	w.times = nil
	slices.Sort(times)
	return times
}

// end stops the work and fails the test if anything was lost, doubled or out of
// order, or anybody disconnected.
func (w *worked) end(t *testing.T) {
	t.Helper()
	close(w.stop)
	w.publishers.Wait()
	for i, p := range w.pubs {
		if _, err := p.PublishAcked(rawmqtt.Publish{Topic: fmt.Sprint("work/", i), QoS: 1, ID: 65000, Payload: []byte("end")}); err != nil {
			t.Errorf("publisher %d: %v", i, err)
		}
	}
	w.readers.Wait()
	close(w.fails)
	for f := range w.fails {
		t.Error(f)
	}
	for i := range w.sent {
		if w.seen[i] != w.sent[i] {
			t.Errorf("%d of %d messages of pair %d came", w.seen[i], w.sent[i], i)
		}
	}
}

// quantile of times in ascending order; 0 if there are none.
func quantile(times []time.Duration, q float64) time.Duration {
	if len(times) == 0 {
		return 0
	}
	return times[min(int(q*float64(len(times))), len(times)-1)].Round(10 * time.Microsecond)
}
