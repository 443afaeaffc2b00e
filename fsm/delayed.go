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

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

const (
	// One entry releases at most this many delayed messages, and stops after this many bytes.
	maxReleases     = 256
	maxReleaseBytes = 4 << 20
	// tenantDelayedShare divides the limits on delayed messages for one tenant.
	tenantDelayedShare = 10
)

// delayedQueue is what memory holds of the delayed messages.
type delayedQueue struct {
	*common
	batch *batch
	// queue has a timer for each message, with its due wall time as at, its position as epoch, and its tenant as client.
	// The timer of an overdue message has its expiry time instead, and overdue has its due time, by position.
	queue   timers
	overdue map[uint64]int64
	bytes   uint64
	// perUser counts the messages that the clients of each user have published.
	perUser map[string]int
	written map[uint64]*logpb.Delayed // those that the batch has stored, by position

	objects    *objectRecords
	tenants    *Tenants
	topicCache *topics.Topics[topicMatch]
	clients    interface {
		heldSession(client string, epoch uint64) *sess
		recordInboundQoS2(s *sess, id uint16, topic string, payload []byte) (first bool)
	}
	publisher interface {
		publishMessage(topic *topics.Topic[topicMatch], p session.Pos, m *session.Message, from publisherInfo) bool
		countDelayedIntake(t *Tenant, d *logpb.Delayed)
	}
}

func (dq *delayedQueue) countForUser(d *logpb.Delayed, change int) {
	if d.FromApi {
		return
	}
	if dq.perUser == nil {
		dq.perUser = map[string]int{}
	}
	if dq.perUser[d.User] += change; dq.perUser[d.User] == 0 {
		delete(dq.perUser, d.User)
	}
}

func delayedKey(due int64, pos uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{keyDelayed}, uint64(due)), pos)
}

// delayedSize returns the bytes that d counts against delayed.max_bytes.
func delayedSize(d *logpb.Delayed) uint64 {
	return uint64(len(d.Topic) + len(d.Payload) + len(d.Properties) + len(d.Client) + len(d.User) + len(d.Bearer))
}

func (dq *delayedQueue) applyDelayedPut(c *logpb.DelayedPut, r *Result) {
	d := cmp.Or(c.Message, &logpb.Delayed{})
	d.Pos, d.Due, d.Stamp = uint64(r.Pos), dq.dueTime(c), dq.now
	var s *sess
	if !d.FromApi {
		if s = dq.clients.heldSession(d.Client, c.Epoch); s == nil {
			r.Err = ErrStale
			return
		}
		d.User, d.UserStored = s.rec.User, dq.objects.users[s.rec.User] != nil
		d.Tenant, _ = dq.objects.policy.SplitClientID(d.Client)
	}
	id, hasID := uint16(c.PacketId), s != nil && d.Qos == 2
	if hasID && !dq.clients.recordInboundQoS2(s, id, fmt.Sprintf("%d\x00%s", c.Seconds, d.Topic), d.Payload) {
		r.Duplicate = true
		return
	}
	if r.Err = dq.checkDelayedLimits(d); r.Err != nil {
		if hasID { // No PUBREL follows a refusal, and the client's next attempt is no duplicate.
			delete(s.received, id)
			dq.batch.del(receivedKey(s.client, id))
		}
		return
	}
	dq.storeDelayed(d)
	dq.indexDelayed(d)
	if t := dq.tenants.Get(d.Tenant); t != nil {
		dq.publisher.countDelayedIntake(t, d)
	}
}

func (dq *delayedQueue) storeDelayed(d *logpb.Delayed) {
	if dq.written == nil {
		dq.written = map[uint64]*logpb.Delayed{}
	}
	dq.written[d.Pos] = d
	dq.batch.setProto(delayedKey(d.Due, d.Pos), d)
}

// DelayedOfTenant returns how many delayed messages one tenant may have.
func (l Limits) DelayedOfTenant() int64 {
	return int64((l.DelayedMessages + tenantDelayedShare - 1) / tenantDelayedShare)
}

// checkDelayedLimits refuses d if the cluster, or its tenant, has no room for it.
func (dq *delayedQueue) checkDelayedLimits(d *logpb.Delayed) error {
	switch t := dq.tenants.Get(d.Tenant); {
	case d.Tenant != "" && (t == nil || t.Removing):
		return refused(fault.TenantNotFound, d.Tenant)
	case t != nil && t.Delayed() >= dq.limits.DelayedOfTenant():
		return refused(fault.TenantQuota, t.Name, "delayed_messages", t.Delayed())
	case t != nil && t.counts.delayedBytes+delayedSize(d) > dq.limits.DelayedBytes/tenantDelayedShare:
		return refused(fault.TenantQuota, t.Name, "delayed_bytes", dq.limits.DelayedBytes/tenantDelayedShare)
	case uint64(len(dq.queue.h)) >= dq.limits.DelayedMessages:
		return refused(fault.DelayedLimit, "delayed.max_messages")
	case dq.bytes+delayedSize(d) > dq.limits.DelayedBytes:
		return refused(fault.DelayedLimit, "delayed.max_bytes")
	}
	return nil
}

func (dq *delayedQueue) indexDelayed(d *logpb.Delayed) {
	at := d.Due
	if d.Overdue {
		if dq.overdue == nil {
			dq.overdue = map[uint64]int64{}
		}
		at, dq.overdue[d.Pos] = overdueExpiry(d), d.Due
	}
	dq.queue.push(timer{at: at, epoch: d.Pos, client: d.Tenant})
	dq.bytes += delayedSize(d)
	dq.countForUser(d, 1)
	if t := dq.tenants.Get(d.Tenant); t != nil {
		t.counts.delayed.add(1)
		t.counts.delayedBytes += delayedSize(d)
	}
}

// readDelayed returns the message of a timer in the queue. If it cannot be read, it sets the error of the batch.
func (dq *delayedQueue) readDelayed(t timer) *logpb.Delayed {
	if d := dq.written[t.epoch]; d != nil {
		return d
	}
	d := new(logpb.Delayed)
	v, closer, err := dq.batch.db.Get(delayedKey(cmp.Or(dq.overdue[t.epoch], t.at), t.epoch))
	if err == nil {
		err = errors.Join(proto.Unmarshal(v, d), closer.Close())
	}
	dq.batch.err = cmp.Or(dq.batch.err, err)
	return d
}

// takeDelayed deletes and returns the message at index i of the queue.
func (dq *delayedQueue) takeDelayed(i int) *logpb.Delayed {
	d := dq.readDelayed(heap.Remove(&dq.queue.h, i).(timer))
	dq.batch.del(delayedKey(d.Due, d.Pos))
	delete(dq.overdue, d.Pos)
	dq.bytes -= delayedSize(d)
	dq.countForUser(d, -1)
	if t := dq.tenants.Get(d.Tenant); t != nil {
		t.counts.delayed.add(-1)
		t.counts.delayedBytes -= delayedSize(d)
	}
	return d
}

// applyDelayedCancel deletes a delayed message. A tenant can cancel only its own.
func (dq *delayedQueue) applyDelayedCancel(tenant string, c *logpb.DelayedCancel) error {
	i := slices.IndexFunc(dq.queue.h, func(t timer) bool { return t.epoch == c.Pos })
	if i < 0 || tenant != "" && dq.queue.h[i].client != tenant {
		return refused(fault.DelayedNotFound, Offset{Pos: session.Pos(c.Pos)}.String())
	}
	dq.takeDelayed(i)
	dq.batch.emit(Event{Kind: EventDelayedCancelled, Number: 1})
	return nil
}

// releaseDelayed publishes, sets aside or drops the first of the messages that are due. The leader adds entries until
// none is left.
func (dq *delayedQueue) releaseDelayed() {
	for n, bytes := 0, uint64(0); n < maxReleases && bytes < maxReleaseBytes; n++ {
		if at := dq.nextRelease(); at == 0 || at > dq.now {
			return
		}
		d := dq.takeDelayed(0)
		bytes += delayedSize(d)
		switch maxLate := dq.limits.DelayedMaxLate.Milliseconds(); {
		case dq.batch.err != nil:
			return
		case d.Overdue, maxLate > 0 && dq.now+dq.minWallOffset()-d.Due > maxLate:
			dq.setAsideUnlessExpired(d)
		case !dq.isDelayedPermitted(d):
			dq.batch.emit(Event{Kind: EventDelayedDenied, Message: dq.messageOf(d)})
		default:
			dq.publishDelayed(d)
		}
	}
}

// messageOf returns d as a message that is published now.
func (dq *delayedQueue) messageOf(d *logpb.Delayed) *session.Message {
	return &session.Message{
		Topic: d.Topic, Payload: d.Payload, Properties: d.Properties,
		QoS: byte(d.Qos), Retain: d.Retain, Publisher: d.Client, Stamp: dq.now, ExpiresAt: dq.expiryTime(d.Expiry),
	}
}

func (dq *delayedQueue) publishDelayed(d *logpb.Delayed) {
	dq.publisher.publishMessage(dq.topicCache.Get(d.Topic), dq.takePos(), dq.messageOf(d), publisherInfo{user: d.User, wasDelayed: true})
}

// isDelayedPermitted reports whether the publisher of d could still publish it now.
func (dq *delayedQueue) isDelayedPermitted(d *logpb.Delayed) bool {
	if t := dq.tenants.Get(d.Tenant); d.FromApi {
		return t == nil || !t.Suspended
	}
	u, exists := dq.objects.policy.User(d.User)
	bearer := new(logpb.Bearer)
	switch {
	case d.UserStored && !exists, u.Refusal != "", u.Expired(time.UnixMilli(dq.wallTime())):
		return false
	case dq.visible.bans.Check(netip.Addr{}, d.User, d.Client) != nil, proto.Unmarshal(d.Bearer, bearer) != nil:
		return false
	}
	return dq.objects.policy.RightsOf(identityOf(d.User, d.Client, bearer)).MayPublishLater(d.Topic) // A disabled user has no permissions.
}

// EachDelayed calls f for the delayed messages after the one with this due time and position, in that order, until f
// returns false. It does not block apply.
func (s *Store) EachDelayed(due int64, pos uint64, f func(*logpb.Delayed) bool) error {
	gen, err := s.acquireGeneration()
	if err != nil {
		return err
	}
	defer gen.release()
	return eachInRange(gen.db, delayedKey(due, pos+1), []byte{keyDelayed + 1}, func(_, v []byte) (bool, error) {
		d := new(logpb.Delayed)
		err := proto.Unmarshal(v, d)
		return err == nil && f(d), err
	})
}
