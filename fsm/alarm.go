package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Apply stores a revision of an alarm and publishes its message in one step, and only if the
// revision follows the stored one. A change that two leaders propose is therefore published once.
// The proposer writes the message, so its format can change without a feature level.

const (
	// MaxActiveAlarms limits the alarms that have not ended. Apply ignores the start of a further one.
	MaxActiveAlarms = 500
	// MaxEndedAlarms limits the ended alarms that are kept as the alarm history.
	MaxEndedAlarms = 1000
)

// Alarms are the recorded alarms, by ascending ID. Neither the list nor a record may be changed.
type Alarms []*logpb.Alarm

// alarmTable holds the alarms and their options.
type alarmTable struct {
	*common
	batch   *batch
	list    Alarms
	options *logpb.AlarmOptions // nil before the first edit

	publisher interface {
		publishInternal(p session.Pos, m *session.Message) bool
	}
}

// Alarms returns the active and the ended alarms. It does not block.
func (s *Store) Alarms() Alarms { return s.visible.Load().alarms }

// NextID returns the ID of the next alarm that starts.
func (all Alarms) NextID() uint64 {
	if len(all) == 0 {
		return 1
	}
	return all[len(all)-1].Id + 1
}

// Active returns the alarms that have not ended, by key.
func (all Alarms) Active() map[string]*logpb.Alarm {
	active := map[string]*logpb.Alarm{}
	for _, rec := range all {
		if rec.Ended == 0 {
			active[rec.Key] = rec
		}
	}
	return active
}

// Find returns the alarm with this ID, or nil.
func (all Alarms) Find(id uint64) *logpb.Alarm {
	if i, found := all.search(id); found {
		return all[i]
	}
	return nil
}

func (all Alarms) search(id uint64) (int, bool) {
	return slices.BinarySearchFunc(all, id, func(rec *logpb.Alarm, id uint64) int { return cmp.Compare(rec.Id, id) })
}

func alarmKey(id uint64) []byte { return binary.BigEndian.AppendUint64([]byte{keyAlarm}, id) }

func (al *alarmTable) setAlarms(all Alarms) {
	al.list = all
	al.updateVisible(func(t *visibleState) { t.alarms = all })
}

func (al *alarmTable) storeAlarm(rec *logpb.Alarm) {
	all := slices.Clone(al.list)
	if i, found := all.search(rec.Id); found {
		all[i] = rec
	} else {
		all = append(all, rec)
	}
	al.batch.setProto(alarmKey(rec.Id), rec)
	al.setAlarms(all)
}

func (al *alarmTable) applyAlarmPut(c *logpb.AlarmPut) {
	for _, change := range c.Clearing {
		if old := al.list.Find(change.Id); old != nil && old.Ended == 0 {
			rec := proto.CloneOf(old)
			rec.ClearingSince = change.ClearingSince
			al.storeAlarm(rec)
		}
	}
	for _, change := range c.Changes {
		if rec := al.list.mergeRevision(change.Alarm); rec != nil {
			al.storeAlarm(rec)
			al.trimAlarms()
			al.publisher.publishInternal(al.takePos(), &session.Message{Topic: change.Topic, Payload: change.Payload, QoS: 1, Stamp: al.now})
		}
	}
}

// mergeRevision returns the record to store for a proposed alarm revision, or nil if that is out of date
// or would exceed MaxActiveAlarms.
func (all Alarms) mergeRevision(proposed *logpb.Alarm) *logpb.Alarm {
	old := all.Find(proposed.GetId())
	if old == nil {
		active := all.Active()
		if proposed.GetId() != all.NextID() || proposed.Revision != 1 || active[proposed.Key] != nil || len(active) >= MaxActiveAlarms {
			return nil
		}
		return proto.CloneOf(proposed)
	}
	if old.Ended != 0 || proposed.Revision != old.Revision+1 {
		return nil
	}
	// These fields may have changed since the proposer read the record. An escalation needs a
	// new acknowledgement.
	rec := proto.CloneOf(proposed)
	rec.Notified, rec.AcknowledgedBy, rec.AcknowledgedAt, rec.Note = old.Notified, "", 0, ""
	if rec.Ended != 0 {
		rec.AcknowledgedBy, rec.AcknowledgedAt, rec.Note = old.AcknowledgedBy, old.AcknowledgedAt, old.Note
	}
	return rec
}

// trimAlarms deletes the alarm whose end was recorded first, if more than MaxEndedAlarms have ended.
func (al *alarmTable) trimAlarms() {
	all, ended, first := al.list, 0, -1
	for i, rec := range all {
		if rec.Ended == 0 {
			continue
		}
		// The last record is never deleted, whatever a wrong clock says: NextID needs its ID.
		if ended++; i < len(all)-1 && (first < 0 || rec.Changed < all[first].Changed) {
			first = i
		}
	}
	if ended > MaxEndedAlarms {
		al.batch.del(alarmKey(all[first].Id))
		al.setAlarms(slices.Delete(slices.Clone(all), first, first+1))
	}
}

func (al *alarmTable) applyAlarmAck(actor string, c *logpb.AlarmAck) error {
	old := al.list.Find(c.Id)
	if old == nil || old.Ended != 0 {
		return refused(fault.AlarmNotActive, c.Id)
	}
	rec := proto.CloneOf(old)
	rec.AcknowledgedBy, rec.AcknowledgedAt, rec.Note = actor, al.toWallMillis(al.now), c.Note
	if c.Undo {
		rec.AcknowledgedBy, rec.AcknowledgedAt, rec.Note = "", 0, ""
	}
	al.storeAlarm(rec)
	return nil
}

func (al *alarmTable) recordWebhookDeliveries(c *logpb.AlarmNotified) {
	for _, r := range c.Revisions {
		if old := al.list.Find(r.Id); old != nil && old.Notified < r.Revision && r.Revision <= old.Revision {
			rec := proto.CloneOf(old)
			rec.Notified = r.Revision
			al.storeAlarm(rec)
		}
	}
}

// resumeAlarms makes the revisions and the next ID skip ahead, and stores the notice of a restore or a recovery.
func (al *alarmTable) resumeAlarms(notice *logpb.Alarm, now uint64) {
	for _, old := range al.list {
		if old.Ended != 0 {
			continue
		}
		rec := proto.CloneOf(old)
		rec.Revision = uint32(skipAhead(uint64(old.Revision), now))
		if old.Notified == old.Revision {
			rec.Notified = rec.Revision
		}
		al.storeAlarm(rec)
	}
	notice = proto.CloneOf(notice)
	notice.Id = skipAhead(al.list.NextID(), now)
	al.storeAlarm(notice)
	al.trimAlarms()
}
