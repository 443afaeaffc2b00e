package fsm

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func alarmItem(revisions ...*logpb.Alarm) *logpb.Item {
	put := new(logpb.AlarmPut)
	for _, rec := range revisions {
		put.Changes = append(put.Changes, &logpb.AlarmChange{Alarm: rec, Topic: "$alarms/warning/x", Payload: fmt.Appendf(nil, "%d.%d", rec.Id, rec.Revision)})
	}
	return &logpb.Item{Kind: &logpb.Item_AlarmPut{AlarmPut: put}}
}

func alarmAckItem(id uint64, undo bool) *logpb.Item {
	return &logpb.Item{By: &logpb.By{Actor: "jo", Operation: "alarm/ack"}, Kind: &logpb.Item_AlarmAck{AlarmAck: &logpb.AlarmAck{Id: id, Note: "on my way", Undo: undo}}}
}

func alarmNotifiedItem(id uint64, revision uint32) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_AlarmNotified{AlarmNotified: &logpb.AlarmNotified{Revisions: []*logpb.AlarmRevision{{Id: id, Revision: revision}}}}}
}

// goldenAlarms has an active alarm with every field, and one that has ended.
func goldenAlarms(r *tape) {
	r.set("alarms.offline_roles", "sensors")
	_, epoch := r.connect("a", &logpb.Claim{Client: "pager", Expiry: 3600, Protocol: 5})
	r.subscribe("a", "pager", epoch, 1, "$alarms/#")
	r.admin("a", alarmItem(&logpb.Alarm{
		Id: 1, Revision: 1, Key: "x/a/sensors", Level: "warning", Kind: "x", Node: "a", About: "sensors", Reason: "r",
		Title: "title", Text: "text", TitleZh: "标题", TextZh: "正文", Since: 1, Changed: 2, Count: 3, Devices: []string{"d"}, Latest: 4,
	}, &logpb.Alarm{Id: 2, Revision: 1, Key: "y"}))
	r.admin("a", alarmAckItem(1, false))
	r.admin("a", alarmNotifiedItem(1, 1))
	r.admin("a", alarmItem(&logpb.Alarm{Id: 2, Revision: 2, Key: "y", Ended: 5}, &logpb.Alarm{Id: 2, Revision: 2, Key: "y", Ended: 6}))
}

func TestAlarmRevisionsArePublishedOnce(t *testing.T) {
	r := newTape(t)
	_, epoch := r.connect("a", &logpb.Claim{Client: "pager", Expiry: 3600})
	r.subscribe("a", "pager", epoch, 1, "$alarms/#")
	start, end := &logpb.Alarm{Id: 1, Revision: 1, Key: "k"}, &logpb.Alarm{Id: 1, Revision: 2, Key: "k", Ended: 9}
	for _, rec := range []*logpb.Alarm{
		end, start, start,
		{Id: 2, Revision: 1, Key: "k"},     // already active
		{Id: 3, Revision: 1, Key: "other"}, // skips an ID
		end, end, start,
		{Id: 1, Revision: 3, Key: "k"}, // has ended
		{Id: 2, Revision: 1, Key: "k"},
	} {
		r.admin("a", alarmItem(rec))
	}
	equal(t, "published", r.queue("pager", 0), []string{"1.1", "1.2", "2.1"})
	for s := range r.beforeAndAfterRestart {
		if all := s.Alarms(); len(all) != 2 || all[0].Ended != 9 || all.Active()["k"].GetId() != 2 || all.NextID() != 3 {
			t.Errorf("stored %v", all)
		}
	}
}

func TestAlarmAcknowledgement(t *testing.T) {
	r := newTape(t)
	want := func(by string, notified uint32) {
		t.Helper()
		if rec := r.store.Alarms()[0]; rec.AcknowledgedBy != by || (rec.AcknowledgedAt != 0) != (by != "") || rec.Notified != notified {
			t.Errorf("want %q and revision %d notified, got %v", by, notified, rec)
		}
	}
	r.admin("a", alarmItem(&logpb.Alarm{Id: 1, Revision: 1}))
	r.admin("a", alarmAckItem(1, false))
	r.admin("a", alarmNotifiedItem(1, 1))
	r.admin("a", alarmNotifiedItem(1, 2)) // does not exist yet
	want("jo", 1)
	r.admin("a", alarmAckItem(1, true))
	want("", 1)
	r.admin("a", alarmAckItem(1, false))
	r.admin("a", alarmItem(&logpb.Alarm{Id: 1, Revision: 2})) // an escalation
	want("", 1)
	r.admin("a", alarmAckItem(1, false))
	r.admin("a", alarmItem(&logpb.Alarm{Id: 1, Revision: 3, Ended: 1}))
	want("jo", 1)
	for _, id := range []uint64{1, 2} {
		if err := r.admin("a", alarmAckItem(id, false)).Err; !errors.Is(err, ErrRefused) {
			t.Errorf("acknowledging %d: %v", id, err)
		}
	}
}

func TestAlarmsAreBounded(t *testing.T) {
	r := newTape(t)
	changes := []*logpb.Alarm{{Id: 1, Revision: 1, Key: "long"}}
	const last = MaxEndedAlarms + 3
	for id := uint64(2); id <= last; id++ {
		changes = append(changes, &logpb.Alarm{Id: id, Revision: 1}, &logpb.Alarm{Id: id, Revision: 2, Ended: 1, Changed: int64(id)})
	}
	r.admin("a", alarmItem(append(changes, &logpb.Alarm{Id: 1, Revision: 2, Ended: 1, Changed: last + 1})...))
	if all := r.store.Alarms(); len(all) != MaxEndedAlarms || all[0].Id != 1 || all[1].Id != 5 || len(dumpKind(t, r.store, keyAlarm)) != len(all) {
		t.Fatalf("%d alarms, beginning with %v", len(all), all[:2])
	}
	changes = nil
	for i := range uint64(MaxActiveAlarms + 1) {
		changes = append(changes, &logpb.Alarm{Id: last + 1 + i, Revision: 1, Key: fmt.Sprint(i)})
	}
	if r.admin("a", alarmItem(changes...)); len(r.store.Alarms().Active()) != MaxActiveAlarms {
		t.Errorf("%d alarms are active", len(r.store.Alarms().Active()))
	}
}

func TestEachOfflineDevice(t *testing.T) {
	r := newTape(t)
	r.visit(ReasonClosed, "once", "twice", "twice", "back")
	r.connect("a", &logpb.Claim{Client: "back"})
	before := r.stamp
	r.stamp += 1000
	r.visit(ReasonClosed, "recent", "recent twice", "recent twice")
	var got []string
	err := r.store.EachOfflineDevice(before, func(d Device) bool { got = append(got, d.Client); return true })
	if want := []string{"once", "twice"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestOfflineAlarmSettings(t *testing.T) {
	r := newTape(t)
	if roles := r.store.Limits().OfflineAlarmRoles(); roles != nil {
		t.Errorf("by default %q", roles)
	}
	r.set("alarms.offline_roles", "valve, sensor,valve")
	equal(t, "the roles", r.store.Limits().OfflineAlarmRoles(), []string{"sensor", "valve"})
	for _, bad := range [][2]string{{"alarms.offline_roles", "a,,b"}, {"alarms.offline_after", "0"}, {"alarms.offline_after", "15"}} {
		if CheckSetting(bad[0], bad[1]) == nil {
			t.Errorf("%s=%s is accepted", bad[0], bad[1])
		}
	}
}
