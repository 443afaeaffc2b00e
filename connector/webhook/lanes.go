package webhook

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/connector/sink"
)

const (
	// sendPeriod is how long one Write keeps starting requests. Nothing is acknowledged until it returns, so
	// this limits the duplicates after a crash, and keeps a busy topic within the timeout of a Write.
	sendPeriod = 2 * time.Second
	// maxRequestBytes limits the total size of the messages in a request. Many servers have this limit.
	maxRequestBytes = 1 << 20
)

// lane is a queue of messages whose requests are sent one at a time. All messages of a topic share a lane.
type lane struct {
	todo []int // indexes into the batch, ascending
	size int   // the maximum number of messages in its next request
}

// requestResult is the result of the request for the first n messages of a lane.
type requestResult struct {
	lane *lane
	n    int
	err  error
}

// Write sends a batch, in parallel lanes if configured, oldest message first. After a failure it sends only
// older messages, so the oldest undelivered one really failed. Any error is a sink.Outcomes.
func (h *Hook) Write(ctx context.Context, batch []sink.Message) error {
	outcomes := make(sink.Outcomes, len(batch))
	for i := range outcomes {
		outcomes[i] = sink.ErrNotTried
	}
	ready, results := h.splitIntoLanes(batch), make(chan requestResult)
	began, failed, settled, inFlight := time.Now(), len(batch), false, 0
	for {
		for inFlight < h.maxInFlight && len(ready) > 0 && ready[0].todo[0] < failed &&
			(!settled && inFlight == 0 || time.Since(began)+h.Pacer.Delay(inFlight) < h.sendPeriod) {
			l := ready[0]
			ready, inFlight = ready[1:], inFlight+1
			messages := l.nextMessages(batch)
			go func() { results <- requestResult{l, len(messages), h.send(ctx, messages)} }()
		}
		if inFlight == 0 {
			break
		}
		r := <-results
		inFlight--
		l := r.lane
		_, rejected := errors.AsType[*sink.RejectedError](r.err)
		_, serverErr := errors.AsType[*sink.AmbiguousError](r.err)
		if r.n > 1 && (rejected || serverErr) {
			l.size = r.n / 2 // Bisect until the offending message is alone.
			if h.OnBisect != nil {
				h.OnBisect(r.err)
			}
		} else {
			for _, i := range l.todo[:r.n] {
				outcomes[i] = r.err
			}
			if r.err != nil && !rejected {
				failed = min(failed, l.todo[0])
				continue
			}
			settled, h.maxInFlight, l.todo = true, h.parallel, l.todo[r.n:]
			if r.err == nil {
				l.size = min(2*l.size, h.batch)
			}
		}
		if len(l.todo) > 0 {
			at, _ := slices.BinarySearchFunc(ready, l, func(a, b *lane) int { return cmp.Compare(a.todo[0], b.todo[0]) })
			ready = slices.Insert(ready, at, l)
		}
	}
	if cmp.Or(outcomes...) == nil {
		return nil
	}
	return outcomes
}

// splitIntoLanes assigns messages to lanes by topic, and returns the lanes by their oldest message. Parallel
// single-message requests get a lane per topic. Otherwise there are only as many lanes as can be filled.
func (h *Hook) splitIntoLanes(batch []sink.Message) []*lane {
	maxLanes := len(batch)
	if h.batch > 1 || h.parallel == 1 {
		maxLanes = min(h.parallel, (len(batch)+h.batch-1)/h.batch)
	}
	var all []*lane
	ofTopic, opened := map[string]*lane{}, 0
	for i := range batch {
		l := ofTopic[batch[i].Topic]
		if l == nil {
			if len(all) < maxLanes {
				all = append(all, &lane{size: h.batch})
			}
			l, opened = all[opened%maxLanes], opened+1
			ofTopic[batch[i].Topic] = l
		}
		l.todo = append(l.todo, i)
	}
	return all
}

// nextMessages returns the messages for the lane's next request, at least one. It does not remove them.
func (l *lane) nextMessages(batch []sink.Message) (messages []*sink.Message) {
	bytes := 0
	for _, i := range l.todo[:min(l.size, len(l.todo))] {
		if bytes += batch[i].Size(); bytes > maxRequestBytes && len(messages) > 0 {
			break
		}
		messages = append(messages, &batch[i])
	}
	return messages
}
