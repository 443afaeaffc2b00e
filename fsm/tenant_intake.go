package fsm

import (
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// This file counts what each tenant adds to the park's queues and histories, for tenant_flood.go and measureTenantParts.
// Each node counts for itself, under the apply lock. Nothing here is stored, and what apply stores does not depend on it.

// A tenant's intakes are checked whenever they have grown by one of these.
const (
	floodCheckMessages = 1000
	floodCheckBytes    = 256 << 10
)

// Volume is an amount of messages.
type Volume struct {
	Messages, Bytes uint64
	Payload         uint64 // the part of Bytes that the usage statement counts
	Delayed         uint64 // the part of Bytes that was counted before it was due
	// These were moved from another queue of the park. They take room, but are no new traffic, and so no flood.
	MovedMessages, MovedBytes uint64 `json:",omitzero"`
}

func (v *Volume) add(more Volume) {
	*v = Volume{
		v.Messages + more.Messages, v.Bytes + more.Bytes, v.Payload + more.Payload, v.Delayed + more.Delayed,
		v.MovedMessages + more.MovedMessages, v.MovedBytes + more.MovedBytes,
	}
}

// withMoved returns the messages and bytes of v, including the moved ones.
func (v Volume) withMoved() [2]uint64 {
	return [2]uint64{v.Messages + v.MovedMessages, v.Bytes + v.MovedBytes}
}

// Intake is what a tenant has added to the park's queues on one filter, or else to one history. It begins again once
// its first message has left them.
type Intake struct {
	Tenant  string
	Filter  uint64
	Stream  StreamID
	First   session.Pos // of the first message that is counted; 0 for none
	FirstAt int64       // its cluster time
	Volume
}

type intake struct {
	Intake
	filter *filter
	isDue  bool // it is in tenantTable.dueIntakes
}

func (in *intake) restart() { in.First, in.Volume = 0, Volume{} }

// intakeOn returns the intake of t on f, which it creates if necessary.
func (f *filter) intakeOn(t *Tenant) *intake {
	return f.intakes.of(intake{Intake: Intake{Tenant: t.Name, Filter: f.id}, filter: f})
}

// intakeOn returns the intake of t in s, which it creates if necessary.
func (s *mutableStream) intakeOn(t *Tenant) *intake {
	return s.intakes.of(intake{Intake: Intake{Tenant: t.Name, Stream: s.ID}})
}

// intakes holds the intake of each tenant, by name.
type intakes map[string]*intake

func (all *intakes) of(initial intake) *intake {
	if in := (*all)[initial.Tenant]; in != nil {
		return in
	}
	if *all == nil {
		*all = intakes{}
	}
	in := new(initial)
	(*all)[in.Tenant] = in
	return in
}

// belongsToPark reports whether the queue of s on f is the park's.
func (f *filter) belongsToPark(s *sess) bool {
	tenant, _ := tenancy.SplitClientID(s.client)
	if f.group != nil {
		group, _, _ := topics.SplitShared(f.group.text)
		tenant, _ = tenancy.SplitGroup(group)
	}
	return tenant == ""
}

// countIntake counts a message of t that is queued on filters, and recorded in a stream unless that is 0.
func (tt *tenantTable) countIntake(t *Tenant, at session.Pos, v Volume, filters []*filter, stream StreamID) {
	w, isCounted := &t.counts.floods, false
	count := func(in *intake) {
		if in.First == 0 {
			in.First, in.FirstAt = at, tt.now
		}
		in.add(v)
		tt.markIntakeDue(t, in)
		isCounted = true
	}
	for _, f := range filters {
		if f.parkSubs > 0 {
			count(f.intakeOn(t))
		}
	}
	if stream != 0 {
		count(tt.histories.streams.byID[stream].intakeOn(t))
	}
	if !isCounted {
		return
	}
	if f := w.current; f != nil && tt.now >= f.pauseEnds {
		f.later.add(v)
	}
	w.unchecked.add(v)
	if size := w.unchecked.withMoved(); size[0] >= floodCheckMessages || size[1] >= floodCheckBytes {
		tt.checkIntakes(t, tt.batch.db)
	}
}

// countMoved counts a message that was rejected, retried or moved within its share group for the tenant that published it.
// The publisher ID of the API or of a retry names no tenant, so the namespace of the original topic decides then.
func (tt *tenantTable) countMoved(publisher string, at session.Pos, m *session.Message, filters ...*filter) {
	if !tt.Any() || tt.reached < LevelV070 { // An older node could not decode the Intakes.
		return
	}
	t := tt.OfClient(publisher)
	if c, isQueue := tt.visible.connectorForClient(publisher); c != nil && !isQueue || strings.HasPrefix(publisher, APIPublisherPrefix) {
		topic, isRejected := strings.CutPrefix(m.Topic, RefusedTopic(""))
		if isRejected {
			_, topic, _ = strings.Cut(topic, "/")
		}
		t = tt.OfTopic(topic)
	}
	if t != nil {
		tt.countIntake(t, at, Volume{MovedMessages: 1, MovedBytes: uint64(m.Size())}, filters, 0)
	}
}

// countDelayedIntake counts a tenant's delayed message when it is accepted, because nothing can throttle it later.
func (a *applier) countDelayedIntake(t *Tenant, d *logpb.Delayed) {
	topic := a.topicCache.Get(d.Topic)
	var filters []*filter
	if d.Qos > 0 {
		plain, shared := a.matchTopic(topic)
		for _, f := range plain {
			filters = append(filters, f)
			for _, c := range f.connectorSubs {
				filters = append(filters, c.sess.findSub(c.sess.client).filter)
			}
		}
		for _, g := range slices.Concat(shared...) {
			if queue := g.mainPlaceholder(); queue != nil {
				filters = append(filters, queue.sub.filter)
			}
		}
	}
	var stream StreamID
	if h := a.histories.historyForMessage(topic, &session.Message{QoS: byte(d.Qos)}, publisherInfo{}); h != nil {
		stream = h.Messages
	}
	size := delayedSize(d)
	a.tenants.countIntake(t, session.Pos(d.Pos), Volume{Messages: 1, Bytes: size, Payload: uint64(len(d.Payload)), Delayed: size}, filters, stream)
}

// Intakes returns what this node has counted, for the AdoptIntakes of another.
func (s *Store) Intakes() (all []Intake) {
	s.mu.Lock()
	defer s.mu.Unlock()
	collect := func(of intakes) {
		for _, in := range of {
			if in.First != 0 {
				all = append(all, in.Intake)
			}
		}
	}
	for f := range s.state.backlogged {
		collect(f.intakes)
	}
	for _, stream := range s.state.histories.streams.list {
		collect(stream.intakes)
	}
	return all
}

// LacksIntakes reports whether the state was loaded from the disk or a snapshot, and AdoptIntakes is yet to be called.
// It does not block.
func (s *Store) LacksIntakes() bool {
	v := s.visible.Load()
	return v.tenants.Any() && s.intakesAdoptedFor.Load() != v.stored
}

// AdoptIntakes takes over the counts of other nodes that reach further back. A restart then gives no flood a new share.
func (s *Store) AdoptIntakes(all []Intake) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed.Load() {
		return
	}
	st := s.state
	s.intakesAdoptedFor.Store(st.stored)
	filters := map[uint64]*filter{}
	for f := range st.backlogged {
		filters[f.id] = f
	}
	for _, other := range all {
		var in *intake
		switch t, f, stream := st.tenants.Get(other.Tenant), filters[other.Filter], st.histories.streams.byID[other.Stream]; {
		case t != nil && f != nil:
			in = f.intakeOn(t)
		case t != nil && stream != nil:
			in = stream.intakeOn(t)
		default:
			continue
		}
		if in.First == 0 || other.First < in.First {
			in.Intake = other
			st.tenants.markIntakeDue(st.tenants.Get(other.Tenant), in)
		}
	}
	for _, t := range st.tenants.byName {
		st.tenants.checkIntakes(t, s.gen.Load().db)
	}
}
