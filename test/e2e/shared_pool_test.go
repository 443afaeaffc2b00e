//go:build linux

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// eachPool runs a test for both protocol versions and both QoS levels, with persistent sessions and, if asked, with
// clean ones. A nil cluster stands for Mosquitto.
func eachPool(t *testing.T, c *harness.Cluster, withClean bool, test func(p *harness.Pool)) {
	var at harness.Login
	if c == nil {
		at.Address = startMosquitto(t, "").address
	}
	for i := range 8 {
		p := &harness.Pool{Version: byte(5 - i%2), QoS: byte(1 + i/2%2), Persistent: i < 4, Done: map[string]int{}}
		if !p.Persistent && !withClean {
			break
		}
		p.Name = fmt.Sprintf("v%d-qos%d-persistent-%v", p.Version, p.QoS, p.Persistent)
		t.Run(p.Name, func(t *testing.T) {
			p.T, p.Connect = t, func(_ int, o rawmqtt.Connect) *harness.Client { return at.Must(t, o) }
			if c != nil {
				c.In(t)
				p.Connect = func(i int, o rawmqtt.Connect) *harness.Client { return c.Nodes[i].Connect(o) }
			}
			test(p)
		})
	}
}

// TestPoolSharesBacklog has workers with a window of one arrive after a backlog has built up. They all get jobs from
// it, and a worker that then hangs keeps only one. Mosquitto does neither for a worker that joins or hangs.
func TestPoolSharesBacklog(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{})
	c.Nodes[0].CLI("user", "limits", harness.User, "--inflight", "1") // MQTT 3.1.1 has no Receive Maximum.
	eachPool(t, c, true, func(p *harness.Pool) {
		var first *harness.Client
		if p.Persistent {
			p.LeaveSessions(3)
			p.Publish(15)
			first = p.Worker(0, 1)
		} else {
			first = p.Worker(0, 1)
			p.Publish(15)
		}
		second, third := p.Worker(1, 1), p.Worker(2, 1)
		for range 4 {
			p.Step(first, second, third)
		}
		hung := first.Messages(1, harness.Patience)[0]
		p.Publish(15)
		p.WorkUntil(1, second, third)
		p.Finish(first, hung)
		p.Drain(first, second, third)
	})
}

// TestPoolRestart has three equal workers return one second apart to a backlog of 90 jobs. At one job a second for
// each, that takes them half a minute. Each must do a fifth, with a Receive Maximum of 1 and with the window of 1,024
// that a client of MQTT 3.1.1 has.
func TestPoolRestart(t *testing.T) {
	t.Parallel()
	eachPool(t, harness.NewCluster(t, harness.Options{}), false, restartPool)
}

// TestPoolRestartOfMosquitto is the control.
func TestPoolRestartOfMosquitto(t *testing.T) {
	t.Parallel()
	eachPool(t, nil, false, restartPool)
}

func restartPool(p *harness.Pool) {
	const jobs = 90
	p.LeaveSessions(3)
	p.Publish(jobs)
	workers, start := []*harness.Client{p.Worker(0, 1)}, time.Now()
	for i := 1; i < 3; i++ {
		p.Step(workers...)
		// The broker waits for the rest of a pool by the clock, so these seconds are real. Later, a step stands for one.
		time.Sleep(time.Until(start.Add(time.Duration(i) * time.Second)))
		workers = append(workers, p.Worker(i, 1))
	}
	for range jobs / 5 {
		p.Step(workers...)
	}
	p.Drain(workers...)
}

// TestPoolUnsubscribe has a worker unsubscribe, finish the jobs that came before UNSUBACK, and disconnect. The other
// worker does the rest, and no job is done twice.
func TestPoolUnsubscribe(t *testing.T) {
	t.Parallel()
	eachPool(t, harness.NewCluster(t, harness.Options{}), true, func(p *harness.Pool) {
		leaving, staying := unsubscribeWithJobs(p)
		for p.Try(leaving, 0) {
			// Without a wait, it reads only what has arrived.
		}
		if p.Version == 5 && len(p.Done) != 5 {
			p.T.Errorf("the worker that left had %d jobs, want its window of 5", len(p.Done))
		}
		p.Stop(leaving)
		p.Drain(staying)
	})
}

// TestPoolUnsubscribeOfMosquitto is the control. Mosquitto goes on sending a worker its share after UNSUBACK.
func TestPoolUnsubscribeOfMosquitto(t *testing.T) {
	t.Parallel()
	eachPool(t, nil, true, func(p *harness.Pool) { p.Drain(unsubscribeWithJobs(p)) })
}

// unsubscribeWithJobs returns two workers with unacknowledged jobs, of which the first has got its UNSUBACK.
func unsubscribeWithJobs(p *harness.Pool) (leaving, staying *harness.Client) {
	leaving, staying = p.Worker(0, 5), p.Worker(1, 10)
	p.Publish(30)
	_, err := leaving.Unsubscribe(leaving.Next(), p.Filter())
	p.Check(err)
	return leaving, staying
}
