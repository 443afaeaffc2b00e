//go:build linux

package harness

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// Pool is a share group whose workers do a job only when the test says so, so that counts decide and not the clock.
type Pool struct {
	T          *testing.T
	Name       string
	Version    byte
	QoS        byte
	Persistent bool
	// Connect connects the client with a number, which chooses its node.
	Connect func(i int, o rawmqtt.Connect) *Client
	sent    []string
	Done    map[string]int
}

func (p *Pool) Filter() string { return "$share/pool/" + p.Name }

// Worker connects worker i, and subscribes unless it has a session. window is its Receive Maximum, if it has MQTT 5.
func (p *Pool) Worker(i int, window uint32) *Client {
	p.T.Helper()
	o := rawmqtt.Connect{Version: p.Version, ClientID: fmt.Sprint(p.Name, "-", i), KeepAlive: 600, CleanStart: !p.Persistent}
	if p.Version == 5 {
		o.Properties = []rawmqtt.Property{rawmqtt.Int(rawmqtt.ReceiveMaximum, window)}
		if p.Persistent {
			o.Properties = append(o.Properties, rawmqtt.Int(rawmqtt.SessionExpiry, 3600))
		}
	}
	w := p.Connect(i, o)
	w.AutoAck, w.Timeout = false, Patience
	if !w.Present {
		w.Sub(rawmqtt.Sub(p.Filter(), p.QoS))
	}
	return w
}

// LeaveSessions subscribes so many workers and disconnects them.
func (p *Pool) LeaveSessions(count int) {
	p.T.Helper()
	for i := range count {
		p.Stop(p.Worker(i, 1))
	}
}

// Stop disconnects a worker and waits until the broker has closed the connection.
func (p *Pool) Stop(w *Client) {
	p.T.Helper()
	p.Check(w.Send(rawmqtt.DisconnectPacket(p.Version, 0)))
	late, err := w.AwaitClose(Patience)
	if p.Check(err); len(late) > 0 {
		p.T.Errorf("a worker that had finished got %v", late)
	}
	w.Close()
}

func (p *Pool) Check(err error) {
	p.T.Helper()
	setup.Must(p.T, err)
}

// Publish adds so many jobs.
func (p *Pool) Publish(count int) {
	p.T.Helper()
	source := p.Connect(2, Clean(p.Name+"-source"))
	source.AutoAck, source.Timeout = true, Patience
	for range count {
		p.sent = append(p.sent, fmt.Sprint(len(p.sent)))
		source.Pub(p.Name, p.QoS, false, p.sent[len(p.sent)-1])
	}
	p.Check(source.Disconnect(0))
}

// Finish counts a job as done and takes it to its last acknowledgement.
func (p *Pool) Finish(w *Client, job *rawmqtt.Packet) {
	p.T.Helper()
	p.Done[string(job.Payload)]++
	p.Check(w.Ack(job))
	if job.QoS == 2 {
		release, err := w.Await(rawmqtt.PUBREL, job.ID)
		p.Check(err)
		p.Check(w.Ack(release))
	}
}

// Step has each of the workers wait for a job and do it.
func (p *Pool) Step(workers ...*Client) {
	p.T.Helper()
	for _, w := range workers {
		p.Finish(w, w.Messages(1, Patience)[0])
	}
}

// Try has a worker do a job if one arrives in time, and reports whether one did.
func (p *Pool) Try(w *Client, wait time.Duration) bool {
	p.T.Helper()
	job, err := w.Read(wait)
	if errors.Is(err, rawmqtt.ErrTimeout) {
		return false
	}
	if p.Check(err); job.Type != rawmqtt.PUBLISH {
		p.T.Fatalf("a worker got %v", job)
	}
	p.Finish(w, job)
	return true
}

// WorkUntil has the workers do what they get until only so many jobs are left.
func (p *Pool) WorkUntil(left int, workers ...*Client) {
	p.T.Helper()
	for last := time.Now(); len(p.sent)-len(p.Done) > left; {
		if time.Since(last) > Patience {
			p.T.Fatalf("%d of %d jobs are done, and no more arrive", len(p.Done), len(p.sent))
		}
		for _, w := range workers {
			if p.Try(w, 5*time.Millisecond) {
				last = time.Now()
			}
		}
	}
}

// Drain has the workers do all remaining jobs, and requires that each job was done once.
func (p *Pool) Drain(workers ...*Client) {
	p.T.Helper()
	p.WorkUntil(0, workers...)
	for _, w := range workers {
		w.Quiet(QuietTime)
	}
	ExactlyOnce(p.T, "the workers", p.sent, p.Done)
}
