package alarm

import (
	"bytes"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/moment"
)

const maxTextBytes = 2000

// recordKey returns the key that identifies an alarm in records and published events: kind/node/subject.
func recordKey(a *api.Alarm) string {
	return sanitize(strings.TrimRight(a.Kind+"/"+a.Node+"/"+a.Reason+a.About, "/"))
}

// sanitize makes text valid UTF-8 and shortens it. Errors may quote bytes that protobuf would refuse.
func sanitize(text string) string {
	return auth.Shorten(strings.ToValidUTF8(text, "\uFFFD"), maxTextBytes)
}

// toRecord returns the first revision of an alarm, without an ID.
func toRecord(a *api.Alarm, now time.Time) *logpb.Alarm {
	rec := &logpb.Alarm{
		Revision: 1, Key: recordKey(a), Level: a.Level, Kind: a.Kind, Node: a.Node, About: sanitize(a.About), Reason: sanitize(a.Reason),
		Title: sanitize(a.Title), Text: sanitize(a.Text), TitleZh: sanitize(a.TitleZH), TextZh: sanitize(a.TextZH),
		Since: moment.ToMillis(a.Since), Changed: now.UnixMilli(), Count: uint32(a.Count), Devices: a.Devices, Topics: a.Topics,
		Latest: moment.ToMillis(a.Latest),
	}
	if rec.Since == 0 || rec.Since > rec.Changed {
		rec.Since = rec.Changed
	}
	return rec
}

// FromRecord returns a recorded alarm as the API shows it.
func FromRecord(rec *logpb.Alarm) api.Alarm {
	a := api.Alarm{
		Level: rec.Level, Kind: rec.Kind, Node: rec.Node, About: rec.About, Reason: rec.Reason,
		Title: rec.Title, Text: rec.Text, TitleZH: rec.TitleZh, TextZH: rec.TextZh,
		Ended: moment.FromMillis(rec.Ended), Count: int(rec.Count), Devices: rec.Devices, Topics: rec.Topics, Latest: moment.FromMillis(rec.Latest),
	}
	copyRecordFields(&a, rec)
	return withRunbook(a)
}

// copyRecordFields copies the ID, the start time and the acknowledgement from rec to a.
func copyRecordFields(a *api.Alarm, rec *logpb.Alarm) {
	if a.Since = moment.FromMillis(rec.Since); rec.Id != 0 {
		a.ID = strconv.FormatUint(rec.Id, 10)
	}
	if rec.AcknowledgedAt != 0 {
		a.Acknowledged = &api.AlarmAck{By: rec.AcknowledgedBy, At: moment.FromMillis(rec.AcknowledgedAt), Note: rec.Note}
	}
}

// AttachRecords gives each current alarm the ID, start time and acknowledgement of its active record, if any.
func AttachRecords(current []api.Alarm, records fsm.Alarms) {
	if len(current) == 0 {
		return
	}
	active := records.Active()
	for i := range current {
		if rec := active[recordKey(&current[i])]; rec != nil {
			copyRecordFields(&current[i], rec)
		}
	}
}

// WithClearing returns current plus the recorded alarms whose condition is gone but that have not ended yet.
func WithClearing(current []api.Alarm, records fsm.Alarms, options *logpb.AlarmOptions, now time.Time) []api.Alarm {
	all, present := slices.Clone(current), indexByKey(current)
	for _, rec := range records {
		if rec.Ended == 0 && present[rec.Key] == nil {
			a := unconfirmedAlarm(rec)
			a.Clearing, a.Silenced = true, isSilenced(&a, options, now)
			all = append(all, a)
		}
	}
	sortAndGroup(all)
	return all
}

// indexByKey maps each recordKey to the first, and therefore the most severe, alarm that has it.
func indexByKey(all []api.Alarm) map[string]*api.Alarm {
	first := map[string]*api.Alarm{}
	for i := range all {
		if key := recordKey(&all[i]); first[key] == nil {
			first[key] = &all[i]
		}
	}
	return first
}

// eventOf returns the event (started, escalated or ended) for the latest revision of a record.
func eventOf(cluster string, rec *logpb.Alarm) api.AlarmEvent {
	e := api.AlarmEvent{Event: api.AlarmStarted, Cluster: cluster, Key: rec.Key, Revision: rec.Revision, Alarm: FromRecord(rec)}
	if rec.Ended != 0 {
		e.Event = api.AlarmEnded
	} else if rec.Revision > 1 {
		e.Event = api.AlarmEscalated
	}
	return e
}

// TestEvent returns the event that mqcluster alarm test sends.
func TestEvent(cluster, node, actor string, now time.Time) api.AlarmEvent {
	a := newAlarm(api.AlarmNotice, testKind, node, "", say("This is a test, requested by %s: no action is needed.", sanitize(actor)))
	a.Since = moment.FromMillis(now.UnixMilli())
	return api.AlarmEvent{Event: api.AlarmTested, Cluster: cluster, Key: recordKey(&a), Alarm: a}
}

// EncodeEvent returns the MQTT topic and the JSON payload with which an event is published.
func EncodeEvent(e api.AlarmEvent) (topic string, payload []byte) {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(e) // strings, numbers and times of this era cannot fail
	return "$alarms/" + e.Level + "/" + e.Kind, bytes.TrimSpace(b.Bytes())
}

// PutCommand returns the Raft command that stores revisions of alarms and publishes their events.
func PutCommand(cluster string, revisions ...*logpb.Alarm) *logpb.Item {
	put := new(logpb.AlarmPut)
	for _, rec := range revisions {
		topic, payload := EncodeEvent(eventOf(cluster, rec))
		put.Changes = append(put.Changes, &logpb.AlarmChange{Alarm: rec, Topic: topic, Payload: payload})
	}
	return &logpb.Item{Kind: &logpb.Item_AlarmPut{AlarmPut: put}}
}
