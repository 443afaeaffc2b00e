package bridge

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	// copyingFilter is saved among the remote filters while retained messages remain to be fetched, so that any
	// node can continue the copy. It is never subscribed to.
	copyingFilter = "$mqcluster/copying"
	// maxListFailures is how many consecutive connections may end during a listing before it is abandoned. Some
	// brokers close a user's first connection when it opens a second.
	maxListFailures = 2
	maxFetchBatch   = 100
)

// fetchDroppedRetained fetches the retained messages that the remote broker dropped when it responded to the
// subscriptions. It sets r.problem if it cannot verify that all have arrived.
func (r *Relay) fetchDroppedRetained(ctx context.Context) error {
	// Messages that fit into the in-flight window were never queued, and an mqcluster drops nothing.
	if len(r.initial.wanted) == 0 || r.link.cluster != "" || !r.copying && !r.drainFailed && r.initial.topicCount() < r.link.ReceiveMaximum {
		r.copying = false
		return nil
	}
	r.copying = true
	if err := r.saveState(ctx); err != nil {
		return err
	}
	values, problem := r.listWantedRetained(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	lacks := func(there string) (bool, error) {
		topic, _, in := r.Spec.Topics.Map(spec.In, there)
		if !in || !r.initial.awaits(there, topic) {
			return false, nil
		}
		here, err := r.localRetained(topic)
		if here.Message == nil || fingerprint(there, here.Payload) != values[there].fingerprint {
			return true, err
		}
		r.initial.markSeen(topic, true)
		return false, err
	}
	all := slices.Sorted(maps.Keys(values))
	if err := r.fetchRetained(ctx, all, r.spareIDs, lacks); err != nil {
		return err
	}
	if _, err := r.drainRemote(ctx); err != nil {
		return err
	}
	for _, there := range all {
		if missing, err := lacks(there); err != nil {
			return err
		} else if missing && problem == nil {
			problem = fmt.Errorf("the remote broker did not send the one on %s: allow the bridge to subscribe to single topics", there)
		}
	}
	if r.copying = problem != nil && !errors.Is(problem, errSingleLogin); r.copying {
		problem = fmt.Errorf("%w; then pause and resume the connector", problem)
	}
	if problem != nil {
		r.problem = fmt.Errorf("retained messages of the remote broker may be missing: %w", problem)
	}
	return nil
}

// listWantedRetained calls listRetained for the filters being copied, unless that is known to fail.
func (r *Relay) listWantedRetained(ctx context.Context) (map[string]listEntry, error) {
	switch {
	case r.drainFailed:
		return nil, errors.New("its queue for the bridge was too long: wait until that is empty")
	case r.singleLogin:
		return nil, errSingleLogin
	case r.listFailures >= maxListFailures:
		return nil, errors.New("the connection was lost each time they were listed: check the link, and that the broker allows the bridge's user a second connection")
	}
	r.listFailures++
	values, err := r.listRetained(ctx, r.initial.wanted)
	if r.singleLogin = errors.Is(err, errSingleLogin); ctx.Err() == nil {
		r.listFailures = 0
	}
	return values, err
}

// fetchRetained briefly subscribes to each remote topic for which lacks is true. The retained messages then
// arrive on the bridge's own connection, with their QoS and in order with live messages. Each batch fits into
// the in-flight window, so none is dropped. ids are unused packet IDs.
func (r *Relay) fetchRetained(ctx context.Context, topics []string, ids []uint16, lacks func(there string) (bool, error)) error {
	asked := 0
	for _, there := range topics {
		if missing, err := lacks(there); err != nil {
			return err
		} else if !missing {
			continue
		}
		_, qos, _ := r.Spec.Topics.Map(spec.In, there)
		err := r.link.Subscribe(ids[2*asked%len(ids)], session.Subscription{Filter: there, QoS: min(qos, r.link.MaxQoS), NoLocal: true, RetainAsPublished: true})
		if err == nil && !slices.Contains(r.filters, there) {
			err = r.link.Unsubscribe(ids[(2*asked+1)%len(ids)], there)
		}
		if err != nil {
			return r.remote.wrapIOError(err)
		}
		if asked++; asked >= min(maxFetchBatch, r.link.ReceiveMaximum/2) {
			if err := r.awaitWindow(ctx); err != nil {
				return err
			}
			asked = 0
		}
	}
	return r.awaitWindow(ctx)
}

// awaitWindow blocks until the remote broker has responded to all subscriptions, and half of the incoming
// in-flight window is free or drainTimeout has passed.
func (r *Relay) awaitWindow(ctx context.Context) error {
	// Nothing signals that a message has been committed and has freed its slot, so this polls.
	for began := time.Now(); ; time.Sleep(2 * time.Millisecond) {
		free := r.link.ReceiveMaximum - r.local.inflight.count()
		heard := r.received.Load()
		if err := r.pingAndWait(ctx); err != nil {
			return err
		}
		if int64(free)-(r.received.Load()-heard) > int64(r.link.ReceiveMaximum/2) || time.Since(began) > drainTimeout {
			break
		}
	}
	select {
	case <-r.responses: // A later step must not take this SUBACK for its own.
	default:
	}
	return nil
}
