package histories

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/dutycycle"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/listing"
)

const (
	// maxPageSearchTime is how long a request searches before it returns a short page.
	maxPageSearchTime   = 5 * time.Second
	segmentPollInterval = 100 * time.Millisecond
)

// RecordedMessages returns a page of the messages that the histories have recorded for a topic filter.
func (s *Service) RecordedMessages(ctx context.Context, q api.RecordedQuery) (api.RecordedPage, error) {
	q.Filter = cmp.Or(q.Filter, "#")
	if err := checkRecordedFilter(s.Recorded, q.Filter); err != nil {
		return api.RecordedPage{}, err
	}
	// A new query sees every message that was acknowledged before it, on whichever node.
	if q.Cursor == "" && s.Changes.Barrier(ctx) != nil {
		return api.RecordedPage{}, fault.Errorf(fault.Unavailable, "without a leader, this node cannot confirm that it has all recorded messages: try again, or use a node that has quorum")
	}
	return readRecordedPage(ctx, s.Recorded, q)
}

func checkRecordedFilter(source playback.Source, filter string) error {
	if err := topics.ValidFilter(filter); err != nil {
		return fault.Errorf(fault.Invalid, "the filter %.80q cannot be used: the %w", filter, err)
	}
	if _, _, shared := topics.SplitShared(filter); shared || playback.HasHistoryPrefix(filter) {
		return fault.Errorf(fault.Invalid, "the filter %.80q cannot be used: specify only the original topics, without $share or $history", filter)
	}
	switch err := source.Check(filter); {
	case errors.Is(err, playback.ErrNotRecorded):
		return fault.Errorf(fault.NotFound, "no history records the topics of %.80q: see mqcluster history list", filter)
	case err != nil:
		return fault.Errorf(fault.Conflict, "%w: see mqcluster status", err)
	}
	return nil
}

func readRecordedPage(ctx context.Context, source playback.Source, q api.RecordedQuery) (api.RecordedPage, error) {
	out := api.RecordedPage{Items: []api.RecordedMessage{}}
	read, err := locateRange(ctx, source, q)
	if err != nil {
		return out, err
	}
	read.Limit, read.Bytes = q.Limit, api.PageBytes(ctx, listing.MaxPayloadBytes)
	pace := dutycycle.New(ctx, func() {})
	for began := time.Now(); read.From.After < read.UpTo; {
		page, err := source.Read(read)
		if err != nil {
			return out, err
		}
		for i := range page.Records {
			out.Items = append(out.Items, toAPIMessage(&page.Records[i]))
			read.Limit, read.Bytes = read.Limit-1, read.Bytes-page.Records[i].Message.Size()
		}
		if read.From = page.Next; read.From.After >= read.UpTo {
			break
		}
		page.Waiting = page.Waiting || page.Done // the cursor is from a node that is ahead of this one
		late := time.Since(began) > maxPageSearchTime
		if late && page.Waiting && len(out.Items) == 0 {
			return out, fault.Errorf(fault.Unavailable, "this node does not have the next part of the history yet: try again, or see mqcluster status")
		}
		if late || read.Limit <= 0 || read.Bytes <= 0 || page.Waiting && len(out.Items) > 0 {
			out.Next = formatRecordedCursor(read)
			return out, nil
		}
		if page.Waiting {
			time.Sleep(segmentPollInterval)
		}
		if err := cmp.Or(pace.PauseIfDue(), ctx.Err()); err != nil {
			return out, err
		}
	}
	out.Gap, out.GapReason, out.Follow = read.From.Gap, read.From.GapReason, formatRecordedCursor(playback.Query{From: read.From})
	return out, nil
}

// locateRange finds the first and the last position of a query. The last one is fixed by the first
// request, so that paging ends even if messages arrive faster than they are read.
func locateRange(ctx context.Context, source playback.Source, q api.RecordedQuery) (read playback.Query, err error) {
	read.Filters = []string{q.Filter}
	start, end := playback.From{Kind: playback.Earliest}, playback.From{Kind: playback.Latest}
	if q.Cursor != "" {
		err = parseRecordedCursor(q.Cursor, &read)
	} else {
		start, end, err = parseRange(q, time.Now())
	}
	if err != nil || read.UpTo != 0 {
		return read, err
	}
	last, err := source.Locate(ctx, read.Filters, end, 0)
	// After a wrong clock, messages from before until can follow later ones.
	if read.UpTo, read.Until = max(last.After, last.Skip.Through), last.Skip.Before; err != nil || q.Cursor != "" {
		return read, err
	}
	if read.From, err = source.Locate(ctx, read.Filters, start, 0); err != nil || q.Last == 0 || read.UpTo == 0 {
		return read, err
	}
	newest, err := source.Locate(ctx, read.Filters, playback.From{Kind: playback.Last, Count: q.Last, Since: read.From.Skip.Before, Until: read.Until}, read.UpTo)
	if newest.After > read.From.After {
		read.From.After, read.From.Gap, read.From.GapReason, read.From.Earliest = newest.After, false, "", false
	}
	return read, err
}

func parseRange(q api.RecordedQuery, now time.Time) (start, end playback.From, err error) {
	if q.Last < 0 || q.Last > playback.MaxLast {
		return start, end, fault.Errorf(fault.Invalid, "invalid last: %d is out of range: use 1 to %d", q.Last, playback.MaxLast)
	}
	if start, err = playback.ParseFrom(cmp.Or(q.Since, "earliest"), now); err != nil {
		return start, end, fault.Errorf(fault.Invalid, "invalid since: %w", err)
	}
	if end.Kind = playback.Latest; q.Until == "" {
		return start, end, nil
	}
	end.Kind = playback.Since
	if end.Time, err = moment.Parse(q.Until, now); err != nil {
		return start, end, fault.Errorf(fault.Invalid, "invalid until: %w", err)
	}
	if start.Kind == playback.Since && end.Time.Before(start.Time) {
		return start, end, fault.Errorf(fault.Invalid, "until (%s) is before since (%s): swap them", q.Until, q.Since)
	}
	return start, end, nil
}

const recordedCursorFormat = "%x-%x-%t-%x-%x-%x-%x"

func formatRecordedCursor(q playback.Query) string {
	from := q.From
	return fmt.Sprintf(recordedCursorFormat, from.After, q.UpTo, from.Gap, from.Removal, from.Skip.Before, from.Skip.Through, q.Until)
}

func parseRecordedCursor(text string, q *playback.Query) error {
	from := &q.From
	_, err := fmt.Sscanf(text, recordedCursorFormat, &from.After, &q.UpTo, &from.Gap, &from.Removal, &from.Skip.Before, &from.Skip.Through, &q.Until)
	if err != nil || formatRecordedCursor(*q) != text || from.After.Retained() || q.UpTo.Retained() {
		return fault.Errorf(fault.Invalid, "the cursor %.60s does not belong to this list: start again without a cursor", strconv.Quote(text))
	}
	return nil
}

func toAPIMessage(r *playback.Record) api.RecordedMessage {
	m := r.Message
	out := api.RecordedMessage{
		Time: time.UnixMilli(r.Millis).UTC(), Offset: r.String(), Gap: r.Gap, GapReason: r.GapReason, Topic: m.Topic, Payload: m.Payload,
		QoS: int(m.QoS), Retain: m.Retain, Publisher: m.Publisher, User: r.User,
		ContentType: codec.ContentType(m.Properties), ResponseTopic: codec.ResponseTopic(m.Properties), CorrelationData: codec.CorrelationData(m.Properties),
	}
	if out.Payload == nil {
		out.Payload = []byte{}
	}
	for name, value := range codec.UserProperties(m.Properties) {
		out.UserProperties = append(out.UserProperties, api.UserProperty{Name: string(name), Value: string(value)})
	}
	return out
}
