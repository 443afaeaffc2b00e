package bridge

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const maxReportedTopics = 20

// StartRetainedCheck makes the bridge compare the old broker's retained messages with the cluster's, and
// fetch the missing ones. It does not wait; LastRetainedCheck returns the result.
func (m *Migration) StartRetainedCheck() error {
	r, err := m.currentRelay()
	if err == nil {
		r.mig.check.Store(&api.Retained{Checking: true})
		wakeup.Signal(r.mig.checkDue)
	}
	return err
}

// LastRetainedCheck returns the result of StartRetainedCheck, or nil if there was none on the current
// connection, because an outage may have lost messages. m may be nil.
func (m *Migration) LastRetainedCheck() *api.Retained {
	if r, err := m.currentRelay(); err == nil {
		return r.mig.check.Load()
	}
	return nil
}

func (r *Relay) retainedCheckLoop(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.mig.checkDue:
		}
		asked := r.mig.check.Load()
		result, err := r.checkRetained(ctx)
		if err != nil && ctx.Err() != nil { // The result can still be read until the next relay has started.
			err = errors.New("the bridge lost its connection during the check: the old broker may allow its user only one connection")
		}
		if result.CheckedAt = time.Now(); err != nil {
			result.Problem = err.Error()
		}
		r.mig.check.CompareAndSwap(asked, &result) // A later request gets a later check.
	}
}

// checkRetained alternately lists and fetches the old broker's retained messages until none is missing or
// fetching no longer helps. A conflict counts only if two lists in a row show it, as it may be in flight.
func (r *Relay) checkRetained(ctx context.Context) (result api.Retained, err error) {
	var filters []string
	for _, s := range r.Spec.Subscriptions(spec.In) {
		filters = append(filters, s.Filter)
	}
	var earlier map[string]bool
	for before := math.MaxInt; ; before = result.Missing {
		c := comparison{conflicts: map[string]bool{}}
		if err := r.withView(func(view fsm.View) error { c.since = view.Pos(); return nil }); err != nil {
			return result, err
		}
		var incomplete error
		c.values, incomplete = r.listRetained(ctx, filters)
		if err := r.Migration.Sync(ctx); err != nil {
			return result, err
		}
		all := slices.Sorted(maps.Keys(c.values))
		if result, err = r.compareAll(c, all); err != nil {
			return result, err
		}
		if err := r.findDeletions(c); err != nil {
			return result, err
		}
		confirmed := earlier != nil || len(c.conflicts) == 0 || incomplete != nil
		if confirmed && (result.Missing == 0 || result.Missing >= before) {
			if incomplete == nil {
				maps.DeleteFunc(c.conflicts, func(there string, _ bool) bool { return !earlier[there] })
				names := slices.Sorted(maps.Keys(c.conflicts))
				result.Conflicts, result.ConflictTopics = len(names), names[:min(len(names), maxReportedTopics)]
			}
			if err := r.Migration.Record.Update(ctx, r.Spec.Topics, r.DefinedAt); err != nil {
				return result, err
			}
			if err := r.Migration.loadRecord(); err != nil {
				return result, err
			}
			return result, incomplete
		}
		earlier = maps.Clone(c.conflicts)
		err = r.fetchRetained(ctx, all, r.mig.spareIDs(), func(there string) (bool, error) {
			state, err := r.compareTopic(c, there)
			return state == stateMissing, err
		})
		if err != nil {
			return result, err
		}
	}
}

// spareIDs returns packet IDs that are far from those in flight, and from the one that TestDelivery uses.
func (m *migrationConn) spareIDs() (ids []uint16) {
	for i := range uint32(2 * maxFetchBatch) {
		ids = append(ids, uint16((m.lastID.Load()+3<<14+i)%math.MaxUint16+1))
	}
	return ids
}

// comparison holds a listing of the old broker's retained messages, and the Raft log position at its start.
type comparison struct {
	values map[string]listEntry
	since  session.Pos
	// conflicts collects the remote topics that are in stateConflict.
	conflicts map[string]bool
}

// syncState is how a retained message of the old broker compares with the cluster's on the same topic.
type syncState byte

const (
	stateIgnored syncState = iota
	stateCopied
	stateKept // The cluster has changed or deleted it.
	stateMissing
	// stateConflict means that a change has not crossed the bridge. The brokers share no clock, so only the
	// operator can decide which side is right.
	stateConflict
)

// compareAll compares each of the remote topics in all, counts the results, and adds to c.conflicts.
func (r *Relay) compareAll(c comparison, all []string) (result api.Retained, err error) {
	for _, there := range all {
		switch state, err := r.compareTopic(c, there); {
		case err != nil:
			return result, err
		case state == stateCopied:
			result.Copied++
		case state == stateConflict:
			c.conflicts[there] = true
		case state == stateKept:
			if result.Kept++; result.Kept <= maxReportedTopics {
				result.KeptTopics = append(result.KeptTopics, there)
			}
		case state == stateMissing:
			if result.Missing++; result.Missing <= maxReportedTopics {
				result.MissingTopics = append(result.MissingTopics, there)
			}
		}
	}
	return result, nil
}

func (r *Relay) compareTopic(c comparison, there string) (syncState, error) {
	topic, _, in := r.Spec.Topics.Map(spec.In, there)
	if !in || IsTestTopic([]byte(there)) {
		return stateIgnored, nil
	}
	here, err := r.localRetained(topic)
	found := here.Message != nil
	state := stateMissing
	switch {
	case err != nil:
		return stateIgnored, err
	case found && (fingerprint(there, here.Payload) == c.values[there].fingerprint || here.pos > c.since):
		return stateCopied, nil
	case !found && r.History.isShared(topic):
		return stateKept, nil
	case found && here.Publisher != r.localClientID() && here.pos > r.DefinedAt,
		found && here.Publisher == r.localClientID() && c.values[there].echo,
		!found && r.Migration.recorded.Load().hasSince(topic, r.DefinedAt):
		state = stateConflict
	case c.values[there].echo, r.migrationKeepsLocal(topic, here):
		return stateKept, nil
	}
	if waits, err := r.hasQueuedRetained(topic); waits || err != nil {
		return stateKept, err
	}
	return state, nil
}

// findDeletions adds to c.conflicts the retained messages that have crossed the bridge and are missing from
// the listing. They are not deleted here: a listing also omits what the bridge may not read, and a later
// migration may be from another broker.
func (r *Relay) findDeletions(c comparison) error {
	var absent []string
	visit := func(pos session.Pos, m *session.Message) bool {
		there, _, _ := r.Spec.Topics.Map(spec.Out, m.Topic)
		_, isListed := c.values[there]
		crossed := m.Publisher == r.localClientID() || pos > r.DefinedAt
		if !isListed && crossed && pos <= c.since && r.isTwoWay(m.Topic) && !IsTestTopic([]byte(there)) {
			absent = append(absent, m.Topic)
		}
		return true
	}
	for _, s := range r.outSubs {
		if err := r.withView(func(view fsm.View) error { return view.Retained(s.Filter, nil, view.Pos(), visit) }); err != nil {
			return err
		}
	}
	for _, topic := range absent {
		waits, err := r.hasQueuedRetained(topic)
		if err != nil {
			return err
		}
		if there, _, _ := r.Spec.Topics.Map(spec.Out, topic); !waits {
			c.conflicts[there] = true
		}
	}
	return nil
}

// migrationKeepsLocal reports whether a migration must leave a local topic's retained state, here, unchanged.
// Only the first start replaces what the cluster's own clients have set.
func (r *Relay) migrationKeepsLocal(topic string, here retainedValue) bool {
	switch {
	case r.Migration == nil:
		return false
	case here.Message == nil:
		return r.Migration.recorded.Load().has(topic)
	}
	return r.Migration.repeated && here.Publisher != r.localClientID() && here.pos <= r.DefinedAt
}
