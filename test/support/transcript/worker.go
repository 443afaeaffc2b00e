package transcript

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// Work makes a Subscriber a worker of a share group. It works on all its messages at once, and acknowledges each
// when its job is done, so the acknowledgements are out of order.
type Work struct {
	// JobTime is how long a job takes on average, until Stay. Later jobs take no time, so that the wait for the end of a
	// backlog judges the cluster and not the worker.
	JobTime time.Duration
	// Acts are what it does in turn, each after about SubscriberConfig.Up, until Stay.
	Acts []WorkerAct
	// HangTime is how long Hangs lasts.
	HangTime time.Duration
}

// WorkerAct is something that interrupts a worker's work.
type WorkerAct string

// These are the acts. After all but Hangs, the worker returns after about SubscriberConfig.Away.
const (
	Leaves  WorkerAct = "leaves"  // it unsubscribes, finishes the jobs that have arrived, and disconnects
	Quits   WorkerAct = "quits"   // it disconnects at once
	Crashes WorkerAct = "crashes" // it closes its socket
	Hangs   WorkerAct = "hangs"   // it stays connected, but acknowledges nothing for a while
)

// RecordStrategy notes the strategy of the share groups with a name. It must be set before the first message.
func (r *Recorder) RecordStrategy(group, strategy string) {
	r.Add(Event{Kind: StrategySet, Filter: group, Note: strategy})
}

// errCrash ends a connection without a DISCONNECT.
var errCrash = errors.New("crash")

// job is a PUBLISH or PUBREL that a worker has yet to answer.
type job struct {
	packet  *rawmqtt.Packet
	message string
	due     time.Time
}

// workerConn is the state of a worker on one connection.
type workerConn struct {
	*Subscriber
	jobs       []job           // by due time
	unfinished map[uint16]bool // packet IDs whose last acknowledgement is not sent
	jobTime    time.Duration
	hangsUntil time.Time
	left       bool // UNSUBACK has come
}

// work is serve for a worker, once it has sent its SUBSCRIBE.
func (s *Subscriber) work(ctx context.Context) error {
	w := &workerConn{Subscriber: s, unfinished: map[uint16]bool{}, jobTime: s.cfg.Work.JobTime}
	ping := time.NewTicker(pingEvery)
	defer ping.Stop()
	act, due := time.NewTimer(s.client.about(s.cfg.Up)), time.NewTimer(0)
	defer act.Stop()
	defer due.Stop()
	stay := s.stay
	for !w.left || len(w.unfinished) > 0 {
		var err error
		select {
		case <-stay:
			stay, w.hangsUntil, w.jobTime = nil, time.Time{}, 0
		case <-act.C:
			err = w.act(act)
		case <-due.C:
			err = w.finishJob()
		case p, ok := <-s.client.packets:
			if !ok {
				return s.client.readErr
			}
			err = w.handle(p)
		case <-ping.C:
			err = s.client.ping()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if err != nil {
			return err
		}
		if due.Stop(); len(w.jobs) > 0 {
			due.Reset(max(time.Until(w.jobs[0].due), time.Until(w.hangsUntil)))
		}
	}
	return errAway
}

// act begins the next act. If the connection outlasts that, it sets next for the one after it.
func (w *workerConn) act(next *time.Timer) error {
	select {
	case <-w.stay:
		return nil
	default:
	}
	if !w.subscribed {
		next.Reset(w.cfg.Up)
		return nil
	}
	work := w.cfg.Work
	w.acts++
	switch work.Acts[(w.acts-1)%len(work.Acts)] {
	case Quits:
		return errAway
	case Crashes:
		return errCrash
	case Hangs:
		w.hangsUntil = time.Now().Add(work.HangTime)
		next.Reset(work.HangTime + w.cfg.Up)
		return nil
	}
	w.subscribed = false
	w.change(func() { w.ready = false })
	filter := w.cfg.Subscriptions[0].Filter
	w.client.add(Event{Kind: UnsubscribeSent, Filter: filter})
	return w.client.raw.Send(rawmqtt.UnsubscribePacket(w.client.at.Version, 2, filter))
}

// handle records a packet, and makes a job of one that needs an answer.
func (w *workerConn) handle(p *rawmqtt.Packet) error {
	j := job{packet: p, due: time.Now()}
	switch p.Type {
	case rawmqtt.UNSUBACK:
		w.client.add(Event{Kind: Unsubscribed, Filter: w.cfg.Subscriptions[0].Filter})
		w.left = true
		return nil
	case rawmqtt.PUBREL:
		w.client.add(Event{Kind: Released, PacketID: p.ID})
	case rawmqtt.PUBLISH:
		j.message = w.client.add(received(p)).Message
		j.due = j.due.Add(time.Duration(sum([]byte(j.message))%1024) * w.jobTime / 512)
		w.change(func() { w.got[j.message]++; w.last = time.Now() })
		if p.QoS == 0 {
			return nil
		}
	default:
		return w.Subscriber.handle(p)
	}
	w.unfinished[p.ID] = true
	w.jobs = append(w.jobs, j)
	slices.SortStableFunc(w.jobs, func(a, b job) int { return a.due.Compare(b.due) })
	return nil
}

// finishJob acknowledges the job that is due first.
func (w *workerConn) finishJob() error {
	if len(w.jobs) == 0 {
		return nil
	}
	j := w.jobs[0]
	w.jobs = w.jobs[1:]
	if j.packet.Type == rawmqtt.PUBREL || j.packet.QoS == 1 {
		delete(w.unfinished, j.packet.ID)
	}
	// This is recorded first, so that it precedes the next job that it makes room for.
	w.client.add(Event{Kind: ReceiveAcked, PacketID: j.packet.ID, Message: j.message})
	w.change(func() { w.last = time.Now() })
	return w.client.raw.Ack(j.packet)
}
