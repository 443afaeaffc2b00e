package fsm

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// MaxSilences limits the silences that have not ended. Apply ignores a further one.
const MaxSilences = 500

// AlarmWebhookSealName is the name with which the secrets of the cluster's alarm webhook are encrypted. No connector
// can have it.
const AlarmWebhookSealName = "$alarms"

// AlarmOptions returns the silences and the alarm webhook of the cluster, or nil if it never had either. The record is
// read-only, and may have silences that have ended. It does not block.
func (s *Store) AlarmOptions() *logpb.AlarmOptions { return s.visible.Load().alarmOptions }

// AlarmOptionsItem returns the command that makes an edit.
func AlarmOptionsItem(edit *logpb.AlarmOptionsEdit) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_AlarmOptionsEdit{AlarmOptionsEdit: edit}}
}

// FindSilence returns the index of the silence that matches the same alarms as like, or -1.
func FindSilence(all []*logpb.Silence, like *logpb.Silence) int {
	return slices.IndexFunc(all, func(s *logpb.Silence) bool {
		return s.Kind == like.Kind && s.Node == like.Node && s.About == like.About && s.Device == like.Device
	})
}

func (al *alarmTable) setAlarmOptions(o *logpb.AlarmOptions) {
	al.options = o
	al.updateVisible(func(t *visibleState) { t.alarmOptions = o })
}

// applyAlarmOptionsEdit makes an edit, and drops the silences that have ended.
func (al *alarmTable) applyAlarmOptionsEdit(actor string, c *logpb.AlarmOptionsEdit) {
	o := new(logpb.AlarmOptions)
	if old := al.options; old != nil {
		o = proto.CloneOf(old)
	}
	o.Silences = slices.DeleteFunc(o.Silences, func(s *logpb.Silence) bool {
		return s.Id == c.RemoveSilence || s.Until != 0 && s.Until <= al.wallTime()
	})
	if c.PutSilence != nil {
		s := proto.CloneOf(c.PutSilence)
		s.Since, s.By = al.wallTime(), actor
		if i := FindSilence(o.Silences, s); i >= 0 {
			s.Id, o.Silences[i] = o.Silences[i].Id, s
		} else if len(o.Silences) < MaxSilences {
			o.LastSilence++
			s.Id, o.Silences = o.LastSilence, append(o.Silences, s)
		}
	}
	if c.UsualClients != nil {
		o.UsualClients = *c.UsualClients
	}
	switch {
	case c.RemoveWebhook:
		o.Webhook = nil
	case c.PutWebhook == nil:
	case len(c.Reseals) == 0:
		o.Webhook = proto.CloneOf(c.PutWebhook)
	case bytes.Equal(c.Reseals, o.Webhook.GetSealed()):
		o.Webhook.Sealed = bytes.Clone(c.PutWebhook.Sealed)
	}
	al.batch.setProto(namedKey(keyAlarmOptions, "alarms"), o)
	al.setAlarmOptions(o)
}
