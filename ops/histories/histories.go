// Package histories implements the operations on histories, their recorded messages and their receipts.
package histories

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/history"
	"github.com/mqcluster/mqcluster/history/receipts"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/clients"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	receipts.State
	EachDeviceAfter(client string, yield func(fsm.Device) bool) error
	EachWatchedTopic(h *fsm.History, yield func(fsm.WatchedTopic) bool) error
	Policy() *auth.Policy
	Tenants() fsm.Tenants
	Wall(stamp int64) time.Time
}

// Service manages and reads histories.
type Service struct {
	Cluster    *cluster.Cluster
	Store      State
	History    *history.Service
	Recorded   *history.MessageReader
	Registerer prometheus.Registerer
	Changes    *change.Service
	Clients    *clients.Service
	// FreeSpace asks the reachable nodes how much disk space they have left.
	FreeSpace func(context.Context) []NodeSpace

	receipts receiptReader
	trimmed  trimmedCounts
}

// Register adds the operations to o.
func (s *Service) Register(o *api.Operations) error {
	o.SetHistory, o.TrimHistory, o.RemoveHistory = s.SetHistory, s.TrimHistory, s.RemoveHistory
	o.ListHistories, o.ShowHistory, o.HistoryLoss = s.ListHistories, s.ShowHistory, s.HistoryLoss
	o.RecordedMessages, o.Receipts, o.MessageReceipts = s.RecordedMessages, s.Receipts, s.MessageReceipts
	o.MissedMessage, o.SilentTopics, o.ForgetTopics = s.MissedMessage, s.SilentTopics, s.ForgetTopics
	return s.initReceipts()
}

func findHistory(c *fsm.Catalogue, name string) (*fsm.History, error) {
	if h := c.History(name); h != nil {
		return h, nil
	}
	return nil, fault.HistoryNotFound.New(name)
}

// SetHistory creates a history, or updates the fields that the request has. It returns a Conflict
// error if that would delete messages and Force is not set.
func (s *Service) SetHistory(ctx context.Context, r api.HistoryRequest) (api.Change, error) {
	k, q := Kind(s.FreeSpace), resource.Request{Name: r.Name, IfVersion: r.IfVersion, Force: r.Force}
	return k.Set(ctx, s.Changes, q, func(now fsm.Objects) (Definition, error) {
		old, err := k.Get(now, r.Name)
		d := *cmp.Or(old, &k.Default)
		if r.Filters != nil {
			d.Filters = r.Filters
		}
		d.MaxAge, d.MaxBytes = *cmp.Or(r.MaxAge, &d.MaxAge), *cmp.Or((*config.Size)(r.MaxBytes), &d.MaxBytes)
		d.QoS0, d.Receipts = *cmp.Or(r.QoS0, &d.QoS0), *cmp.Or(r.Receipts, &d.Receipts)
		d.ExpectEvery = *cmp.Or(r.ExpectEvery, &d.ExpectEvery)
		return d, err
	})
}

func ageCutoff(age time.Duration, now time.Time) int64 {
	if age == 0 {
		return 0
	}
	return now.Add(-age).UnixMilli()
}

// countDeletedMessages counts the messages in the oldest segments of h that exceed maxBytes, or that begin
// earlier than before (Unix milliseconds).
func countDeletedMessages(c *fsm.Catalogue, h *fsm.History, maxBytes uint64, before int64, now time.Time) api.HistoryLoss {
	s, receipts := c.Stream(h.Messages), c.Stream(h.Receipts)
	if before <= s.Cutoff(now) {
		before = 0 // those messages are hidden already
	}
	loss, size, r := api.HistoryLoss{Of: s.Count}, s.Bytes+receipts.Bytes, 0
	for i := range s.Len() {
		seg := s.At(i)
		for ; r < receipts.Len() && receipts.At(r).Last.Pos < seg.First.Pos; r++ {
			size -= receipts.At(r).Size()
		}
		if size <= maxBytes && seg.FirstTime >= before {
			break
		}
		if size -= seg.Size(); seg.State != fsm.SegmentGap {
			loss.Messages += seg.Count
		}
	}
	return loss
}

// ListHistories returns the definition, size and gaps of every history.
func (s *Service) ListHistories(ctx context.Context) ([]api.HistoryInfo, error) {
	c, all := s.Store.Catalogue(), []api.HistoryInfo{}
	for _, h := range c.Histories {
		all = append(all, s.describe(ctx, c, h))
	}
	return all, nil
}

// ShowHistory returns the definition, size and gaps of one history.
func (s *Service) ShowHistory(ctx context.Context, name string) (api.HistoryInfo, error) {
	c := s.Store.Catalogue()
	h, err := findHistory(c, name)
	if err != nil {
		return api.HistoryInfo{}, err
	}
	return s.describe(ctx, c, h), nil
}

const maxGapsShown = 100

func historyInfo(c *fsm.Catalogue, h *fsm.History, now time.Time) api.HistoryInfo {
	messages, receipts := c.Stream(h.Messages), c.Stream(h.Receipts)
	info := api.HistoryInfo{
		Name: h.Name, MaxAge: h.MaxAge, MaxBytes: h.MaxBytes, QoS0: h.QoS0, Receipts: h.ReceiptsSince != 0, Created: time.UnixMilli(h.Created),
		Messages: messages.Count, Bytes: messages.Bytes + receipts.Bytes, ReceiptBytes: receipts.Bytes, Recorded: messages.Appended,
		Version: strconv.FormatUint(uint64(h.Version), 10), ExpectEvery: h.ExpectEvery,
		TopicsUnwatched: now.Sub(time.UnixMilli(messages.UnwatchedTime)) < 2*h.ExpectEvery,
	}
	_, info.CutShort = c.CutShort(h, now)
	for _, f := range h.Filters {
		info.Filters = append(info.Filters, api.HistoryFilter{Filter: f.Filter, Since: time.UnixMilli(f.SinceTime)})
	}
	for _, f := range h.Former {
		if messages.Len() > 0 && f.Until > messages.At(0).First.Pos && !slices.Contains(info.FormerFilters, f.Filter) {
			info.FormerFilters = append(info.FormerFilters, f.Filter)
		}
	}
	for i, cutoff := 0, messages.Cutoff(now); i < messages.Len(); i++ {
		if seg := messages.At(i); seg.State != fsm.SegmentGap && seg.LastTime >= cutoff {
			if info.Newest = time.UnixMilli(seg.LastTime); info.Oldest.IsZero() {
				info.Oldest = time.UnixMilli(max(seg.FirstTime, cutoff))
			}
		}
	}
	for _, seg := range slices.Concat(messages.Segments, messages.SkipsSince(messages.Cutoff(now)), receipts.Segments) {
		switch seg.State {
		case fsm.SegmentSealed:
			info.Segments++
		case fsm.SegmentGap:
			info.Gaps = append(info.Gaps, api.HistoryGap{
				Kind: seg.Stream.Kind().String(), From: time.UnixMilli(seg.FirstTime), To: time.UnixMilli(seg.LastTime),
				Records: seg.Count, Reason: seg.Gap.String(), Detail: seg.Gap.Describe(),
			})
		default:
			info.Unsealed++
		}
	}
	slices.SortStableFunc(info.Gaps, func(a, b api.HistoryGap) int { return a.From.Compare(b.From) })
	info.Gaps = info.Gaps[max(len(info.Gaps)-maxGapsShown, 0):]
	return info
}

// HistoryLoss counts the messages that the limits or the trim in q would delete. It changes nothing.
func (s *Service) HistoryLoss(_ context.Context, q api.HistoryLossQuery) (none api.HistoryLoss, err error) {
	c, now := s.Store.Catalogue(), time.Now()
	h, err := findHistory(c, q.Name)
	if err != nil {
		return none, err
	}
	size, before := config.Size(h.MaxBytes), int64(0)
	if q.MaxBytes != "" {
		if size, err = units.ParseSize(q.MaxBytes); err != nil {
			return none, fault.Errorf(fault.Invalid, "max_bytes %.60q %v", q.MaxBytes, err)
		}
	}
	if q.Before != "" {
		if before, err = parseTrimTime(q.Before, now); err != nil {
			return none, err
		}
	}
	if q.MaxAge != "" {
		age, err := units.ParseDuration(q.MaxAge)
		if err != nil {
			return none, fault.Errorf(fault.Invalid, "max_age %.60q %v", q.MaxAge, err)
		}
		before = max(before, ageCutoff(age, now))
	}
	return countDeletedMessages(c, h, uint64(size), before, now), nil
}

// parseTrimTime returns Unix milliseconds. It refuses a future time: a mistyped year would delete everything.
func parseTrimTime(text string, now time.Time) (int64, error) {
	before, err := moment.Parse(text, now)
	if err != nil {
		return 0, fault.As(fault.Invalid, err)
	}
	if before.After(now.Add(time.Minute)) {
		return 0, fault.Errorf(fault.Invalid, "%s is in the future: use 0 to delete all messages recorded so far", text)
	}
	return before.UnixMilli(), nil
}

// TrimHistory deletes the messages that a history recorded before a time.
func (s *Service) TrimHistory(ctx context.Context, r api.HistoryTrim) (api.Change, error) {
	before, err := parseTrimTime(r.Before, time.Now())
	if err != nil {
		return api.Change{}, err
	}
	if err := s.Changes.CatchUp(ctx); err != nil {
		return api.Change{}, err
	}
	h, err := findHistory(s.Store.Catalogue(), r.Name)
	if err != nil {
		return api.Change{}, err
	}
	trim := &logpb.HistoryTrim{Stream: uint64(h.Messages), Before: before}
	return s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_HistoryTrim{HistoryTrim: trim}})
}

// RemoveHistory deletes a history. It returns a Conflict error if it holds messages and Force is not set.
func (s *Service) RemoveHistory(ctx context.Context, r api.HistoryRemoval) (api.Change, error) {
	return Kind(s.FreeSpace).Delete(ctx, s.Changes, resource.Request{Name: r.Name, Force: r.Force})
}
