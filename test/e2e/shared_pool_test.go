//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// pool is a share group whose workers do a job only when the test says so, so that counts decide and not the clock.
type pool struct {
	t          *testing.T
	name       string
	version    byte
	qos        byte
	persistent bool
	// connect connects the client with a number, which chooses its node.
	connect func(i int, o rawmqtt.Connect) *Client
	sent    []string
	done    map[string]int
}

func (p *pool) filter() string { return "$share/pool/" + p.name }

// worker connects worker i, and subscribes unless it has a session. window is its Receive Maximum, if it has MQTT 5.
func (p *pool) worker(i int, window uint32) *Client {
	p.t.Helper()
	o := rawmqtt.Connect{Version: p.version, ClientID: fmt.Sprint(p.name, "-", i), KeepAlive: 600, CleanStart: !p.persistent}
	if p.version == 5 {
		o.Properties = []rawmqtt.Property{rawmqtt.Int(rawmqtt.ReceiveMaximum, window)}
		if p.persistent {
			o.Properties = append(o.Properties, rawmqtt.Int(rawmqtt.SessionExpiry, 3600))
		}
	}
	w := p.connect(i, o)
	w.AutoAck, w.Timeout = false, patience
	if !w.Present {
		w.Sub(rawmqtt.Sub(p.filter(), p.qos))
	}
	return w
}

// leaveSessions subscribes so many workers and disconnects them.
func (p *pool) leaveSessions(count int) {
	p.t.Helper()
	for i := range count {
		p.stop(p.worker(i, 1))
	}
}

// stop disconnects a worker and waits until the broker has closed the connection.
func (p *pool) stop(w *Client) {
	p.t.Helper()
	p.check(w.Send(rawmqtt.DisconnectPacket(p.version, 0)))
	late, err := w.AwaitClose(patience)
	if p.check(err); len(late) > 0 {
		p.t.Errorf("a worker that had finished got %v", late)
	}
	w.Close()
}

func (p *pool) check(err error) {
	p.t.Helper()
	setup.Must(p.t, err)
}

// publish adds so many jobs.
func (p *pool) publish(count int) {
	p.t.Helper()
	source := p.connect(2, clean(p.name+"-source"))
	source.AutoAck, source.Timeout = true, patience
	for range count {
		p.sent = append(p.sent, fmt.Sprint(len(p.sent)))
		source.Pub(p.name, p.qos, false, p.sent[len(p.sent)-1])
	}
	p.check(source.Disconnect(0))
}

// finish counts a job as done and takes it to its last acknowledgement.
func (p *pool) finish(w *Client, job *rawmqtt.Packet) {
	p.t.Helper()
	p.done[string(job.Payload)]++
	p.check(w.Ack(job))
	if job.QoS == 2 {
		release, err := w.Await(rawmqtt.PUBREL, job.ID)
		p.check(err)
		p.check(w.Ack(release))
	}
}

// step has each of the workers wait for a job and do it.
func (p *pool) step(workers ...*Client) {
	p.t.Helper()
	for _, w := range workers {
		p.finish(w, w.Messages(1, patience)[0])
	}
}

// try has a worker do a job if one arrives in time, and reports whether one did.
func (p *pool) try(w *Client, wait time.Duration) bool {
	p.t.Helper()
	job, err := w.Read(wait)
	if errors.Is(err, rawmqtt.ErrTimeout) {
		return false
	}
	if p.check(err); job.Type != rawmqtt.PUBLISH {
		p.t.Fatalf("a worker got %v", job)
	}
	p.finish(w, job)
	return true
}

// workUntil has the workers do what they get until only so many jobs are left.
func (p *pool) workUntil(left int, workers ...*Client) {
	p.t.Helper()
	for last := time.Now(); len(p.sent)-len(p.done) > left; {
		if time.Since(last) > patience {
			p.t.Fatalf("%d of %d jobs are done, and no more arrive", len(p.done), len(p.sent))
		}
		for _, w := range workers {
			if p.try(w, 5*time.Millisecond) {
				last = time.Now()
			}
		}
	}
}

// drain has the workers do all remaining jobs, and requires that each job was done once.
func (p *pool) drain(workers ...*Client) {
	p.t.Helper()
	p.workUntil(0, workers...)
	for _, w := range workers {
		w.Quiet(quiet)
	}
	exactlyOnce(p.t, "the workers", p.sent, p.done)
}

// eachPool runs a test for both protocol versions and both QoS levels, with persistent sessions and, if asked, with
// clean ones. A nil cluster stands for Mosquitto.
func eachPool(t *testing.T, c *Cluster, withClean bool, test func(p *pool)) {
	var at login
	if c == nil {
		at.address = startMosquitto(t, "").address
	}
	for i := range 8 {
		p := &pool{version: byte(5 - i%2), qos: byte(1 + i/2%2), persistent: i < 4, done: map[string]int{}}
		if !p.persistent && !withClean {
			break
		}
		p.name = fmt.Sprintf("v%d-qos%d-persistent-%v", p.version, p.qos, p.persistent)
		t.Run(p.name, func(t *testing.T) {
			p.t, p.connect = t, func(_ int, o rawmqtt.Connect) *Client { return at.must(t, o) }
			if c != nil {
				c.In(t)
				p.connect = func(i int, o rawmqtt.Connect) *Client { return c.Nodes[i].Connect(o) }
			}
			test(p)
		})
	}
}

// TestPoolSharesBacklog has workers with a window of one arrive after a backlog has built up. They all get jobs from
// it, and a worker that then hangs keeps only one. Mosquitto does neither for a worker that joins or hangs.
func TestPoolSharesBacklog(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{})
	c.Nodes[0].CLI("user", "limits", user, "--inflight", "1") // MQTT 3.1.1 has no Receive Maximum.
	eachPool(t, c, true, func(p *pool) {
		var first *Client
		if p.persistent {
			p.leaveSessions(3)
			p.publish(15)
			first = p.worker(0, 1)
		} else {
			first = p.worker(0, 1)
			p.publish(15)
		}
		second, third := p.worker(1, 1), p.worker(2, 1)
		for range 4 {
			p.step(first, second, third)
		}
		hung := first.Messages(1, patience)[0]
		p.publish(15)
		p.workUntil(1, second, third)
		p.finish(first, hung)
		p.drain(first, second, third)
	})
}

// TestPoolRestart has three equal workers return one second apart to a backlog of 90 jobs. At one job a second for
// each, that takes them half a minute. Each must do a fifth, with a Receive Maximum of 1 and with the window of 1,024
// that a client of MQTT 3.1.1 has.
func TestPoolRestart(t *testing.T) {
	t.Parallel()
	eachPool(t, NewCluster(t, Options{}), false, restartPool)
}

// TestPoolRestartOfMosquitto is the control.
func TestPoolRestartOfMosquitto(t *testing.T) {
	t.Parallel()
	eachPool(t, nil, false, restartPool)
}

func restartPool(p *pool) {
	const jobs = 90
	p.leaveSessions(3)
	p.publish(jobs)
	workers, start := []*Client{p.worker(0, 1)}, time.Now()
	for i := 1; i < 3; i++ {
		p.step(workers...)
		// The broker waits for the rest of a pool by the clock, so these seconds are real. Later, a step stands for one.
		time.Sleep(time.Until(start.Add(time.Duration(i) * time.Second)))
		workers = append(workers, p.worker(i, 1))
	}
	for range jobs / 5 {
		p.step(workers...)
	}
	p.drain(workers...)
}

// TestPoolUnsubscribe has a worker unsubscribe, finish the jobs that came before UNSUBACK, and disconnect. The other
// worker does the rest, and no job is done twice.
func TestPoolUnsubscribe(t *testing.T) {
	t.Parallel()
	eachPool(t, NewCluster(t, Options{}), true, func(p *pool) {
		leaving, staying := unsubscribeWithJobs(p)
		for p.try(leaving, 0) {
			// Without a wait, it reads only what has arrived.
		}
		if p.version == 5 && len(p.done) != 5 {
			p.t.Errorf("the worker that left had %d jobs, want its window of 5", len(p.done))
		}
		p.stop(leaving)
		p.drain(staying)
	})
}

// TestPoolUnsubscribeOfMosquitto is the control. Mosquitto goes on sending a worker its share after UNSUBACK.
func TestPoolUnsubscribeOfMosquitto(t *testing.T) {
	t.Parallel()
	eachPool(t, nil, true, func(p *pool) { p.drain(unsubscribeWithJobs(p)) })
}

// unsubscribeWithJobs returns two workers with unacknowledged jobs, of which the first has got its UNSUBACK.
func unsubscribeWithJobs(p *pool) (leaving, staying *Client) {
	leaving, staying = p.worker(0, 5), p.worker(1, 10)
	p.publish(30)
	_, err := leaving.Unsubscribe(leaving.next(), p.filter())
	p.check(err)
	return leaving, staying
}
