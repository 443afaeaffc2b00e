//go:build linux

package harness

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// WorkerOptions describes the members of a share group. Each runs the jobs of its window concurrently, up to Parallel
// of them, and acknowledges them in the order in which they came.
type WorkerOptions struct {
	Filter                  string
	Count, Window, Parallel int
	// Work returns how long a job takes, and how it ends.
	Work func(job string) (time.Duration, JobEnd)
}

// JobEnd is what a worker does at the end of a job.
type JobEnd int

// In this order: it acknowledges the job, closes its connection, or sends a normal DISCONNECT.
const (
	JobDone JobEnd = iota
	JobCrashes
	JobLeaves
)

// Workers run until the test ends. A supervisor starts each again a second after its end.
type Workers struct {
	WorkerOptions
	mu       sync.Mutex
	done     []string
	failures int
	conns    map[int]*rawmqtt.Client
}

// StartWorkers starts workers that try the nodes in turn. It returns when all have subscribed.
func (c *Cluster) StartWorkers(o WorkerOptions) *Workers {
	return newClientGroup(c).startWorkers(o)
}

func (g *clientGroup) startWorkers(o WorkerOptions) *Workers {
	w := &Workers{WorkerOptions: o, conns: map[int]*rawmqtt.Client{}}
	for i := range o.Count {
		connect := Persistent(fmt.Sprint("site-worker", i), 3600)
		connect.KeepAlive, connect.Properties = 0, append(connect.Properties, rawmqtt.Int(rawmqtt.ReceiveMaximum, uint32(o.Window)))
		g.keepRunning(i, time.Second, func(turn int) {
			g.session(turn, connect, func(_ *Node, conn *rawmqtt.Client) { w.serve(g.ctx, i, conn) })
		})
		Await(g.t, Patience, func() bool { return w.conn(i) != nil }, func() string { return "a worker cannot subscribe" })
	}
	return w
}

func (w *Workers) conn(i int) *rawmqtt.Client {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.conns[i]
}

// runningJob is a job that a worker has received. ends is zero until it has begun.
type runningJob struct {
	packet *rawmqtt.Packet
	ends   time.Time
	end    JobEnd
}

// serve does jobs until the connection ends.
func (w *Workers) serve(ctx context.Context, i int, conn *rawmqtt.Client) {
	if _, err := conn.Subscribe(1, rawmqtt.Sub(w.Filter, 1)); err != nil {
		return
	}
	w.mu.Lock()
	w.conns[i] = conn
	w.mu.Unlock()
	for jobs := []*runningJob{}; ctx.Err() == nil; {
		wait, failed := w.runJobs(conn, jobs)
		if failed {
			return
		}
		if len(jobs) > 0 && !jobs[0].ends.After(time.Now()) {
			w.mu.Lock()
			w.done = append(w.done, string(jobs[0].packet.Payload))
			w.mu.Unlock()
			_ = conn.Ack(jobs[0].packet) // The next read notices a broken connection.
			jobs = jobs[1:]
			continue
		}
		switch packet, err := conn.Read(wait); {
		case errors.Is(err, rawmqtt.ErrTimeout):
		case err != nil || packet.Type == rawmqtt.DISCONNECT:
			return
		case packet.Type == rawmqtt.PUBLISH:
			jobs = append(jobs, &runningJob{packet: packet})
		}
	}
}

// runJobs begins the jobs that may run, and returns the time until the next one ends, or that one has ended the worker.
func (w *Workers) runJobs(conn *rawmqtt.Client, jobs []*runningJob) (wait time.Duration, failed bool) {
	wait = time.Minute
	for _, job := range jobs[:min(len(jobs), w.Parallel)] {
		if job.ends.IsZero() {
			takes, end := w.Work(string(job.packet.Payload))
			job.ends, job.end = time.Now().Add(takes), end
		}
		if left := time.Until(job.ends); left > 0 {
			wait = min(wait, left)
		} else if job.end != JobDone {
			if job.end == JobLeaves {
				_ = conn.Disconnect(0) // The connection ends in any case.
			}
			w.mu.Lock()
			defer w.mu.Unlock()
			w.failures++
			return 0, true
		}
	}
	return wait, false
}

// Restart ends a worker with a normal DISCONNECT, as its handler of SIGTERM would.
func (w *Workers) Restart(i int) { _ = w.conn(i).Disconnect(0) } // It fails only if the worker is between two connections.

// Result returns the jobs in the order in which each was first done, and how often a job has ended a worker.
func (w *Workers) Result() (done []string, failures int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	seen := map[string]bool{}
	return slices.DeleteFunc(slices.Clone(w.done), func(job string) bool {
		defer func() { seen[job] = true }()
		return seen[job]
	}), w.failures
}
