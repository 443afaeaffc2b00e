package fsm

import (
	"cmp"
	"container/heap"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	// One entry releases at most this many delayed messages, and stops after this many bytes.
	maxReleases     = 256
	maxReleaseBytes = 4 << 20
	// tenantDelayedShare divides the limits on delayed messages for one tenant.
	tenantDelayedShare = 10
)

// delayedIndex is what memory holds of the delayed messages.
type delayedIndex struct {
	// queue has a timer for each message, with its due wall time as at, its position as epoch, and its tenant as client.
	queue timers
	bytes uint64
	// perUser counts the messages that the clients of each user have published.
	perUser map[string]int
}

func (x *delayedIndex) countForUser(d *logpb.Delayed, change int) {
	if d.FromApi {
		return
	}
	if x.perUser == nil {
		x.perUser = map[string]int{}
	}
	if x.perUser[d.User] += change; x.perUser[d.User] == 0 {
		delete(x.perUser, d.User)
	}
}

func delayedKey(due int64, pos uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{keyDelayed}, uint64(due)), pos)
}

// delayedSize returns the bytes that d counts against delayed.max_bytes.
func delayedSize(d *logpb.Delayed) uint64 {
	return uint64(len(d.Topic) + len(d.Payload) + len(d.Properties) + len(d.Client) + len(d.User) + len(d.Bearer))
}

func (a *applier) applyDelayedPut(c *logpb.DelayedPut, r *Result) {
	d := cmp.Or(c.Message, &logpb.Delayed{})
	d.Pos, d.Due, d.Stamp = uint64(r.Pos), a.dueTime(c), a.now
	var s *sess
	if !d.FromApi {
		if s = a.sessionAtEpoch(d.Client, c.Epoch, r); s == nil {
			return
		}
		d.User, d.UserStored = s.rec.User, a.users[s.rec.User] != nil
		d.Tenant, _ = a.policy.SplitClientID(d.Client)
	}
	id, hasID := uint16(c.PacketId), s != nil && d.Qos == 2
	if hasID && !a.recordInboundQoS2(s, id, fmt.Sprintf("%d\x00%s", c.Seconds, d.Topic), d.Payload) {
		r.Duplicate = true
		return
	}
	if r.Err = a.checkDelayedLimits(d); r.Err != nil {
		if hasID { // No PUBREL follows a refusal, and the client's next attempt is no duplicate.
			delete(s.received, id)
			a.del(receivedKey(s.client, id))
		}
		return
	}
	a.storeDelayed(d)
	a.indexDelayed(d)
	if t := a.tenants.Get(d.Tenant); t != nil {
		a.countDelayedIntake(t, d)
	}
}

func (a *applier) storeDelayed(d *logpb.Delayed) {
	if a.delayedWritten == nil {
		a.delayedWritten = map[uint64]*logpb.Delayed{}
	}
	a.delayedWritten[d.Pos] = d
	a.setProto(delayedKey(d.Due, d.Pos), d)
}

// DelayedOfTenant returns how many delayed messages one tenant may have.
func (l Limits) DelayedOfTenant() int64 {
	return int64((l.DelayedMessages + tenantDelayedShare - 1) / tenantDelayedShare)
}

// checkDelayedLimits refuses d if the cluster, or its tenant, has no room for it.
func (st *state) checkDelayedLimits(d *logpb.Delayed) error {
	switch t := st.tenants.Get(d.Tenant); {
	case d.Tenant != "" && (t == nil || t.Removing):
		return refused(fault.TenantNotFound, d.Tenant)
	case t != nil && t.Delayed() >= st.limits.DelayedOfTenant():
		return refused(fault.TenantQuota, t.Name, "delayed_messages", t.Delayed())
	case t != nil && t.counts.delayedBytes+delayedSize(d) > st.limits.DelayedBytes/tenantDelayedShare:
		return refused(fault.TenantQuota, t.Name, "delayed_bytes", st.limits.DelayedBytes/tenantDelayedShare)
	case uint64(len(st.delayed.queue.h)) >= st.limits.DelayedMessages:
		return refused(fault.DelayedLimit, "delayed.max_messages")
	case st.delayed.bytes+delayedSize(d) > st.limits.DelayedBytes:
		return refused(fault.DelayedLimit, "delayed.max_bytes")
	}
	return nil
}

func (st *state) indexDelayed(d *logpb.Delayed) {
	st.delayed.queue.push(timer{at: d.Due, epoch: d.Pos, client: d.Tenant})
	st.delayed.bytes += delayedSize(d)
	st.delayed.countForUser(d, 1)
	if t := st.tenants.Get(d.Tenant); t != nil {
		t.counts.delayed.add(1)
		t.counts.delayedBytes += delayedSize(d)
	}
}

// readDelayed returns the message of a timer in the queue. If it cannot be read, it sets a.err.
func (a *applier) readDelayed(t timer) *logpb.Delayed {
	if d := a.delayedWritten[t.epoch]; d != nil {
		return d
	}
	d := new(logpb.Delayed)
	v, closer, err := a.db.Get(delayedKey(t.at, t.epoch))
	if err == nil {
		err = errors.Join(proto.Unmarshal(v, d), closer.Close())
	}
	a.err = cmp.Or(a.err, err)
	return d
}

// takeDelayed deletes and returns the message at index i of the queue.
func (a *applier) takeDelayed(i int) *logpb.Delayed {
	d := a.readDelayed(heap.Remove(&a.delayed.queue.h, i).(timer))
	a.del(delayedKey(d.Due, d.Pos))
	a.delayed.bytes -= delayedSize(d)
	a.delayed.countForUser(d, -1)
	if t := a.tenants.Get(d.Tenant); t != nil {
		t.counts.delayed.add(-1)
		t.counts.delayedBytes -= delayedSize(d)
	}
	return d
}

// applyDelayedCancel deletes a delayed message. A tenant can cancel only its own.
func (a *applier) applyDelayedCancel(tenant string, c *logpb.DelayedCancel) error {
	i := slices.IndexFunc(a.delayed.queue.h, func(t timer) bool { return t.epoch == c.Pos })
	if i < 0 || tenant != "" && a.delayed.queue.h[i].client != tenant {
		return refused(fault.DelayedNotFound, Offset{Pos: session.Pos(c.Pos)}.String())
	}
	a.takeDelayed(i)
	return nil
}

// releaseDelayed publishes or drops the first of the messages that are due. The leader adds entries until none is left.
func (a *applier) releaseDelayed() {
	for n, bytes := 0, uint64(0); n < maxReleases && bytes < maxReleaseBytes; n++ {
		if at := a.nextRelease(); at == 0 || at > a.now {
			return
		}
		d := a.takeDelayed(0)
		bytes += delayedSize(d)
		m := &session.Message{
			Topic: d.Topic, Payload: d.Payload, Properties: d.Properties,
			QoS: byte(d.Qos), Retain: d.Retain, Publisher: d.Client, Stamp: a.now, ExpiresAt: a.expiryTime(d.Expiry),
		}
		switch maxLate := a.limits.DelayedMaxLate.Milliseconds(); {
		case a.err != nil:
			return
		case maxLate > 0 && a.now+a.minWallOffset()-d.Due > maxLate:
			a.emit(Event{Kind: EventDelayedLate, Message: m})
		case !a.isDelayedPermitted(d):
			a.emit(Event{Kind: EventDelayedDenied, Message: m})
		default:
			a.publishMessage(a.topicCache.Get(m.Topic), a.takePos(), m, publisherInfo{user: d.User, wasDelayed: true})
		}
	}
}

// isDelayedPermitted reports whether the publisher of d could still publish it now.
func (st *state) isDelayedPermitted(d *logpb.Delayed) bool {
	if t := st.tenants.Get(d.Tenant); d.FromApi {
		return t == nil || !t.Suspended
	}
	u, exists := st.policy.User(d.User)
	bearer := new(logpb.Bearer)
	switch {
	case d.UserStored && !exists, u.Refusal != "", u.Expired(time.UnixMilli(st.wallTime())):
		return false
	case st.visible.bans.Check(netip.Addr{}, d.User, d.Client) != nil, proto.Unmarshal(d.Bearer, bearer) != nil:
		return false
	}
	return st.policy.RightsOf(identityOf(d.User, d.Client, bearer)).MayPublishLater(d.Topic) // A disabled user has no permissions.
}

// CanDelay reports whether all current members support delayed messages. It does not block.
func (s *Store) CanDelay() bool { return s.visible.Load().level >= LevelV040 }

// EachDelayed calls f for the delayed messages after the one with this due time and position, in that order, until f
// returns false. It does not block apply.
func (s *Store) EachDelayed(due int64, pos uint64, f func(*logpb.Delayed) bool) (err error) {
	gen := s.acquireGeneration()
	defer gen.release()
	it, err := gen.db.NewIter(&pebble.IterOptions{LowerBound: delayedKey(due, pos+1), UpperBound: []byte{keyDelayed + 1}})
	if err != nil {
		return fmt.Errorf("read the delayed messages: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		d := new(logpb.Delayed)
		if err := proto.Unmarshal(it.Value(), d); err != nil || !f(d) {
			return err
		}
	}
	return nil
}
