package alarms

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
)

const maxSilenceDuration = 366 * 24 * time.Hour

// SilenceAlarms stores a silence, and returns it with its ID.
func (s *Service) SilenceAlarms(ctx context.Context, r api.SilenceRequest) (out api.SilenceChange, err error) {
	if err := s.Changes.CatchUp(ctx); err != nil {
		return out, err
	}
	put, err := newSilence(r, s.Store.Alarms(), time.Now())
	if err != nil {
		return out, err
	}
	if put.Node != "" && s.Cluster.Member(put.Node) == nil {
		return out, fault.Errorf(fault.NotFound, "there is no node %.80q: see mqcluster status", put.Node)
	}
	if put.Alarm != nil {
		if put.Alarm, err = s.currentExtent(ctx, put.Alarm); err != nil {
			return out, err
		}
	}
	if out.Change, err = s.Changes.Commit(ctx, fsm.AlarmOptionsItem(&logpb.AlarmOptionsEdit{PutSilence: put})); err != nil {
		return out, err
	}
	all := s.Store.AlarmOptions().GetSilences()
	i := fsm.FindSilence(all, put)
	if i < 0 {
		return out, fault.Errorf(fault.Conflict, "the silence was not stored, because the cluster has %d already: end some first", fsm.MaxSilences)
	}
	out.Silence = toAPISilence(all[i])
	if _, known, err := s.Store.Device(put.Device); put.Device != "" && !known && err == nil {
		out.Warn(fault.SilenceClientUnknown.New(put.Device))
	}
	if !s.isWatched(put.Kind, put.About) {
		out.Warn(fault.SilenceSubjectUnknown.New(put.About))
	}
	return out, nil
}

// currentExtent updates the extent of a recorded alarm, whose record can be minutes old.
func (s *Service) currentExtent(ctx context.Context, recorded *logpb.Alarm) (*logpb.Alarm, error) {
	o, _, err := s.Overview(ctx)
	if i := slices.IndexFunc(o.Alarms, func(a api.Alarm) bool { return a.ID == strconv.FormatUint(recorded.Id, 10) }); i >= 0 {
		return alarm.ExtentOf(&o.Alarms[i]), err
	}
	return recorded, err
}

// isWatched reports false for a role or a history about which no alarm of this kind can start.
func (s *Service) isWatched(kind, about string) bool {
	switch {
	case about == "":
	case kind == "devices_offline":
		return slices.ContainsFunc(s.Store.Limits().WatchedRoles(), func(w fsm.WatchedRole) bool { return w.Role == about })
	case kind == "topics_silent":
		h := s.Store.Catalogue().History(about)
		return h != nil && h.ExpectEvery != 0
	}
	return true
}

// newSilence validates a request.
func newSilence(r api.SilenceRequest, records fsm.Alarms, now time.Time) (*logpb.Silence, error) {
	invalid := func(format string, args ...any) (*logpb.Silence, error) {
		return nil, fault.Errorf(fault.Invalid, format, args...)
	}
	switch selects := r.Kind+r.Node+r.About != ""; {
	case r.Alarm != "" && (selects || r.Device != ""), r.Device != "" && selects:
		return invalid("a silence is for one alarm, for one device, or for a kind, node and subject: choose one of these")
	case r.For == 0 && r.Device == "":
		return invalid("say for how long the alarms are to be silenced, such as 2h: only a device can be silenced without an end")
	case r.For != 0 && (r.For < time.Second || r.For > maxSilenceDuration):
		return invalid("a silence lasts from a second to a year")
	case r.Kind != "" && !slices.Contains(alarm.Kinds(), r.Kind):
		return invalid("%.80q is not a kind of alarm: use a name such as node_down or devices_offline", r.Kind)
	case max(len(r.Device), len(r.About)) > fsm.MaxDeviceID:
		return invalid("a device or a subject can have at most %d bytes", fsm.MaxDeviceID)
	}
	put := &logpb.Silence{Kind: r.Kind, Node: r.Node, About: r.About, Device: r.Device, Note: r.Note}
	if r.For != 0 {
		put.Until = now.Add(r.For).UnixMilli()
	}
	if r.Alarm != "" {
		id, _ := strconv.ParseUint(r.Alarm, 10, 64) // No alarm has the ID 0.
		rec := records.Find(id)
		if rec == nil {
			return nil, fault.Errorf(fault.NotFound, "there is no alarm %.80q: use the number that mqcluster alarm list shows", r.Alarm)
		}
		put.Kind, put.Node, put.About, put.Alarm = rec.Kind, rec.Node, rec.Reason+rec.About, alarm.ExtentOf(new(alarm.FromRecord(rec)))
	}
	return put, checkNote(r.Note)
}

// RemoveSilence ends a silence.
func (s *Service) RemoveSilence(ctx context.Context, id string) (api.Change, error) {
	number, err := strconv.ParseUint(id, 10, 64)
	if err != nil {
		return api.Change{}, fault.Errorf(fault.Invalid, "%.80q is not the ID of a silence: use the number that mqcluster alarm list shows", id)
	}
	if err := s.Changes.CatchUp(ctx); err != nil {
		return api.Change{}, err
	}
	if !slices.ContainsFunc(alarm.ActiveSilences(s.Store.AlarmOptions(), time.Now()), func(s *logpb.Silence) bool { return s.Id == number }) {
		return api.Change{}, fault.Errorf(fault.NotFound, "there is no silence %d: see mqcluster alarm list", number)
	}
	return s.Changes.Commit(ctx, fsm.AlarmOptionsItem(&logpb.AlarmOptionsEdit{RemoveSilence: number}))
}

func toAPISilence(rec *logpb.Silence) api.Silence {
	out := api.Silence{
		ID: strconv.FormatUint(rec.Id, 10), Since: time.UnixMilli(rec.Since).UTC(), By: rec.By, Note: rec.Note,
		SilenceSelector: api.SilenceSelector{Kind: rec.Kind, Node: rec.Node, About: rec.About, Device: rec.Device},
	}
	if rec.Alarm != nil {
		out.Alarm = strconv.FormatUint(rec.Alarm.Id, 10)
	}
	out.Until = moment.FromMillis(rec.Until)
	return out
}
