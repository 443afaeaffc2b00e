package explore

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/connector/sparkplug"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
)

const (
	maxPoints = 600
	// seriesReadTimeout is how long a request reads before it returns a cursor.
	seriesReadTimeout = 3 * time.Second
	// maxParsedPayload is the size in bytes of the largest payload whose numeric fields are extracted.
	maxParsedPayload = 1 << 20
)

// TopicSeries returns chart points for a numeric field of a topic. It reads every recorded message of the
// period, so no peak is lost.
func (s *Service) TopicSeries(ctx context.Context, r api.SeriesQuery) (out api.Series, err error) {
	now := time.Now()
	q, err := s.parseSeriesQuery(r, now)
	if err != nil {
		return out, err
	}
	if err := s.seriesSlots.Acquire(ctx, 1); err != nil {
		return out, err
	}
	defer s.seriesSlots.Release(1)
	valueOf, err := s.fieldReader(ctx, r.Topic, r.Field)
	if err != nil {
		return out, err
	}
	// If the period takes several pages, they use a step that gives them maxPoints in total.
	var sum downsampler
	pagedStep := (cmp.Or(q.Until, now.UnixMilli())-q.Since)/maxPoints + 1
	if r.Cursor != "" {
		sum.step = pagedStep
	}
	end, err := readBackward(ctx, s.deps.History, q, seriesReadTimeout, func(r *fsm.StreamRecord) (bool, error) {
		if r.Gap {
			sum.markGap()
		}
		m, err := decodeRecord(r)
		if err != nil || m.Size > maxParsedPayload {
			return true, err
		}
		value, found, err := valueOf(&m)
		if found {
			sum.add(r.Time, value)
		}
		return true, err
	})
	if !end.Done {
		sum.resample(max(sum.step, pagedStep))
		out.Next = end.Next.String()
	}
	out.Points, out.Step, out.Since, out.Gap = sum.oldestFirst(), sum.step, time.UnixMilli(q.Since).UTC(), end.Gap
	return out, err
}

func (s *Service) parseSeriesQuery(r api.SeriesQuery, now time.Time) (q fsm.StreamQuery, err error) {
	if err := checkTopic(r.Topic); err != nil {
		return q, err
	}
	q = fsm.StreamQuery{Streams: s.historyStreams(r.Topic), Topic: r.Topic}
	if q.Since, q.Until, err = parsePeriod(r, now); err != nil {
		return q, err
	}
	if len(q.Streams) == 0 {
		return q, fault.Errorf(fault.NotFound, "no history records the topic %.80q: see mqcluster history list", r.Topic)
	}
	if r.Cursor != "" {
		if q.Before, err = fsm.ParseOffset(r.Cursor); err != nil {
			return q, fault.Errorf(fault.Invalid, "the cursor does not belong to this series: start again without a cursor")
		}
	}
	return q, nil
}

// parsePeriod returns the period of a query in Unix milliseconds. until is 0 if it ends now or later.
func parsePeriod(r api.SeriesQuery, now time.Time) (since, until int64, err error) {
	start, err := moment.Parse(cmp.Or(r.Since, "1h"), now)
	if err != nil {
		return 0, 0, fault.Errorf(fault.Invalid, "invalid since: %w", err)
	}
	if start.After(now) {
		return 0, 0, fault.Errorf(fault.Invalid, "since is in the future: specify an earlier time")
	}
	since = max(start.UnixMilli(), 1)
	if r.Until == "" {
		return since, 0, nil
	}
	end, err := moment.Parse(r.Until, now)
	switch {
	case err != nil:
		return 0, 0, fault.Errorf(fault.Invalid, "invalid until: %w", err)
	case end.UnixMilli() <= since:
		return 0, 0, fault.Errorf(fault.Invalid, "until is not after since, which is 1h by default: specify an earlier since")
	case end.After(now):
		return since, 0, nil
	}
	return since, end.UnixMilli(), nil
}

// fieldReader returns a function that extracts a JSON field or Sparkplug metric from a message of topic.
func (s *Service) fieldReader(ctx context.Context, topic, field string) (func(*message) (float64, bool, error), error) {
	birthTopic, _, ok := sparkplug.DeviceTopics(topic)
	if !ok {
		return func(m *message) (float64, bool, error) {
			value, found := numericField(m.Payload, field)
			return value, found, nil
		}, nil
	}
	known, err := s.newBirthFinder(ctx, birthTopic)
	return func(m *message) (float64, bool, error) {
		from, err := known.lastBefore(m)
		if err != nil {
			return 0, false, err
		}
		value, found := metricValue(topic, m.Payload, from, field)
		return value, found, nil
	}, err
}

// downsampler reduces values, which arrive newest first, to at most maxPoints. The step grows only as far as
// that requires, so a short burst in a long period keeps its detail.
type downsampler struct {
	step   int64 // ms; 0: each value is a point
	points []api.SeriesPoint
}

func (s *downsampler) add(at int64, value float64) {
	s.mergePoint(api.SeriesPoint{At: at, Mean: value, Min: value, Max: value, Count: 1})
	for len(s.points) > maxPoints {
		s.resample(max(2*s.step, 1))
	}
}

// markGap notes that messages may be missing before the value that was added last.
func (s *downsampler) markGap() {
	if n := len(s.points); n > 0 {
		s.points[n-1].Gap = true
	}
}

// mergePoint combines p with the last point if both are in the same step, and appends it otherwise.
func (s *downsampler) mergePoint(p api.SeriesPoint) {
	n := len(s.points)
	if n == 0 || s.step == 0 || s.points[n-1].At/s.step != p.At/s.step {
		s.points = append(s.points, p)
		return
	}
	to := &s.points[n-1]
	to.At, to.Count, to.Min, to.Max = max(to.At, p.At), to.Count+p.Count, min(to.Min, p.Min), max(to.Max, p.Max)
	to.Gap = p.Gap // p is the older one, and a gap within one point cannot be drawn.
	// Weighted, because a sum could overflow. Rounding must not take the mean out of its range.
	weight := float64(p.Count) / float64(to.Count)
	to.Mean = min(max(to.Mean*(1-weight)+p.Mean*weight, to.Min), to.Max)
}

func (s *downsampler) resample(step int64) {
	old := s.points
	s.step, s.points = step, nil
	for _, p := range old {
		s.mergePoint(p)
	}
}

func (s *downsampler) oldestFirst() []api.SeriesPoint {
	points := append([]api.SeriesPoint{}, s.points...)
	slices.Reverse(points)
	slices.SortStableFunc(points, func(a, b api.SeriesPoint) int { return cmp.Compare(a.At, b.At) }) // the clock may have been set back
	return points
}
