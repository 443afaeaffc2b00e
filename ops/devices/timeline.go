package devices

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/ops/listing"
)

const (
	maxFiltersPerEvent = 100
	// takeoverWindow is how soon after a session takeover the next connect must come to count as its cause.
	// A later one may be unrelated, because the connection that caused it can have failed to get the session.
	takeoverWindow = 30 * time.Second
)

// DeviceTimeline returns a page of a client ID's events, newest first, even if it has no device record.
func (s *Service) DeviceTimeline(ctx context.Context, q api.TimelineQuery) (api.Timeline, error) {
	query, until, err := timelineQuery(q, time.Now())
	if err != nil {
		return api.Timeline{}, err
	}
	p := timelinePage{limit: q.Limit, bytesLeft: api.PageBytes(ctx, api.ListBytes), until: until}
	p.namespace = listing.Namespace(ctx, s.Store.Policy())
	_, gap, err := s.History.Scan(ctx, query, p.add)
	if err = cmp.Or(err, p.err); err != nil {
		return api.Timeline{}, err
	}
	out := p.timeline()
	out.Gap = out.Gap || gap.Found
	return out, nil
}

// timelineQuery converts an API query to a read of the device event stream. It returns the upper time limit
// separately, because the read must see any later event that says that the device was forgotten.
func timelineQuery(q api.TimelineQuery, now time.Time) (query fsm.StreamQuery, until time.Time, err error) {
	query = fsm.StreamQuery{Streams: []fsm.StreamID{fsm.DeviceStream}, Topic: q.Client, Backward: true}
	if q.Client == "" || strings.Contains(q.Client, "\x00") {
		return query, until, fault.Errorf(fault.Invalid, "the client ID is empty or contains a NUL character")
	}
	if q.Since != "" {
		since, err := moment.Parse(q.Since, now)
		if err != nil {
			return query, until, fault.Errorf(fault.Invalid, "invalid since: %v", err)
		}
		query.Since = since.UnixMilli()
	}
	if q.Until != "" {
		if until, err = moment.Parse(q.Until, now); err != nil {
			return query, until, fault.Errorf(fault.Invalid, "invalid until: %v", err)
		}
	}
	if q.Cursor != "" {
		if query.Before, err = fsm.ParseOffset(q.Cursor); err != nil {
			return query, until, listing.InvalidCursor()
		}
	}
	return query, until, nil
}

// timelinePage collects events, newest first, up to one more than a page.
type timelinePage struct {
	limit, bytesLeft int
	namespace        *tenancy.Namespace // in which filters are shown
	until            time.Time
	events           []api.DeviceEvent
	offsets          []fsm.Offset
	nextConnect      *api.DeviceEvent // the earliest connect so far, which is later than the next event added
	full, gap        bool
	err              error
}

// add decodes the next older event, adds it if it is shown, and reports whether the scan should continue.
func (p *timelinePage) add(r fsm.StreamRecord) bool {
	e := new(logpb.DeviceEvent)
	if p.err = proto.Unmarshal(r.Body, e); p.err != nil || fsm.DeviceEventKind(e.Kind) == fsm.DeviceForgotten {
		return false
	}
	for _, sub := range e.Subscriptions {
		sub.Filter, _ = p.namespace.Short(sub.Filter)
	}
	out := toAPIDeviceEvent(e, moment.FromMillis(r.Time))
	if r.Gap {
		p.gap, p.nextConnect = true, nil
	}
	switch by := p.nextConnect; {
	case out.Kind == api.EventConnected:
		p.nextConnect = &out
	case isTakeover(out) && by != nil && by.At.Sub(out.At) < takeoverWindow:
		out.TakenOverBy = &by.Peer
	}
	if out.Kind == "" || !p.until.IsZero() && !out.At.Before(p.until) {
		return true
	}
	out.Text = describeEvent(out, e)
	p.full = len(p.events) == p.limit || p.bytesLeft <= 0
	p.events, p.offsets = append(p.events, out), append(p.offsets, r.Offset)
	p.bytesLeft -= 2 * len(r.Body)
	return !p.full
}

func isTakeover(e api.DeviceEvent) bool {
	return e.Kind == api.EventDisconnected && e.Reason == fsm.ReasonTakenOver.String()
}

func (p *timelinePage) timeline() api.Timeline {
	out := api.Timeline{Items: append([]api.DeviceEvent{}, p.events...), Gap: p.gap}
	if !p.full {
		return out
	}
	// A takeover gets its cause from the connect that follows it, so both must be on the same page.
	end := len(p.events) - 1
	for end > 1 && (isTakeover(p.events[end]) || p.events[end].Kind == api.EventSessionEnded) {
		end--
	}
	out.Items, out.Next = out.Items[:end], p.offsets[end-1].String()
	return out
}

// toAPIDeviceEvent converts an event, except for its text. Kind is empty for one that is not shown.
func toAPIDeviceEvent(e *logpb.DeviceEvent, at time.Time) api.DeviceEvent {
	out := api.DeviceEvent{
		At: at, Detail: e.Detail, Peer: api.Peer{User: e.User, Address: e.Address, Node: e.Node}, Protocol: int(e.Protocol), Resumed: e.Resumed,
		More: e.Truncated || len(e.Subscriptions) > maxFiltersPerEvent,
	}
	for _, s := range e.Subscriptions[:min(len(e.Subscriptions), maxFiltersPerEvent)] {
		out.Filters = append(out.Filters, s.Filter)
	}
	switch fsm.DeviceEventKind(e.Kind) {
	case fsm.DeviceConnected:
		out.Kind = api.EventConnected
	case fsm.DeviceDisconnected:
		reason := fsm.DisconnectReason(e.Reason)
		out.Kind, out.Reason, out.ConnectedAt = api.EventDisconnected, reason.String(), moment.FromMillis(e.Since)
		if reason.Observed() {
			out.LastSeen = moment.FromMillis(max(at.UnixMilli()-int64(e.QuietMs), e.Since))
		}
	case fsm.DeviceSubscribed:
		out.Kind = api.EventSubscribed
	case fsm.DeviceUnsubscribed:
		out.Kind = api.EventUnsubscribed
	case fsm.DeviceTrimmed:
		if out.Kind, out.Reason = api.EventTrimmed, queueLimitSetting(e.Reason); e.Reason == 0 {
			out.Kind = api.EventPurged
		}
	case fsm.DeviceSessionEnded:
		out.Kind = api.EventSessionEnded
		out.Reason, _ = sessionEndNames(fsm.SessionEndCause(e.Reason))
	case fsm.DeviceExisting:
		out.Kind = api.EventExisting
	}
	return out
}

// queueLimitSetting returns the name of the setting that caused a queue to be trimmed, or "".
func queueLimitSetting(reason uint32) string {
	return map[uint32]string{
		fsm.TrimMessages: "queue.max_messages", fsm.TrimBytes: "queue.max_bytes", fsm.TrimAge: "queue.max_age",
		fsm.TrimTotalMessages: "queue.total_messages", fsm.TrimTotalBytes: "queue.total_bytes",
		fsm.TrimTenantBytes: fsm.QuotaQueueBytes,
	}[reason]
}

func sessionEndNames(cause fsm.SessionEndCause) (code, text string) {
	switch cause {
	case fsm.SessionExpired:
		return "expired", "the session expired"
	case fsm.SessionCleanStart:
		return "clean_start", "the client asked for a new session"
	case fsm.SessionEndedByOperator:
		return "operator", "an operator ended the session"
	case fsm.SessionEndedWithConnection:
		return "disconnect", "the session ended with its connection"
	}
	return "unknown", "the session ended"
}

func describeEvent(out api.DeviceEvent, e *logpb.DeviceEvent) string {
	switch out.Kind {
	case api.EventConnected:
		return describePeer(out.Peer) + ", " + describeSession(e)
	case api.EventDisconnected:
		return describeDisconnect(out, fsm.DisconnectReason(e.Reason))
	case api.EventSubscribed, api.EventUnsubscribed:
		var parts []string
		for i, filter := range out.Filters {
			parts = append(parts, fmt.Sprintf("%s (QoS %d)", filter, e.Subscriptions[i].Qos))
		}
		if out.More {
			parts = append(parts, fmt.Sprintf("and %d more", len(e.Subscriptions)-len(parts)))
		}
		return strings.Join(parts, ", ")
	case api.EventTrimmed:
		return fmt.Sprintf("%s dropped the queued messages up to position %s", cmp.Or(out.Reason, "a limit"), fsm.Offset{Pos: session.Pos(e.To)})
	case api.EventPurged:
		return "an operator discarded the queued messages"
	case api.EventSessionEnded:
		_, text := sessionEndNames(fsm.SessionEndCause(e.Reason))
		return text
	}
	switch since := moment.FromMillis(e.Since).Format(time.RFC3339); {
	case e.Node != "":
		return "recording began; online since " + since + " " + describePeer(out.Peer)
	case e.Epoch != 0:
		return "recording began; offline since " + since
	}
	return "the session was imported from another broker"
}

func describePeer(p api.Peer) string {
	user := "without a user"
	if p.User != "" {
		user = "as " + p.User
	}
	return fmt.Sprintf("from %s %s on node %s", p.Address, user, p.Node)
}

func describeSession(connect *logpb.DeviceEvent) string {
	switch {
	case connect.Resumed:
		return "session resumed"
	case connect.Expiry > 0:
		return "new persistent session"
	}
	return "clean session"
}

func describeDisconnect(e api.DeviceEvent, reason fsm.DisconnectReason) string {
	text := reason.Text()
	if e.TakenOverBy != nil {
		text += " " + describePeer(*e.TakenOverBy)
	}
	if e.Detail != "" {
		text += " (" + e.Detail + ")"
	}
	text += fmt.Sprintf("; connected for %s", max(e.At.Sub(e.ConnectedAt), 0).Round(time.Second))
	if quiet := e.At.Sub(e.LastSeen); !e.LastSeen.IsZero() && quiet >= time.Second {
		text += fmt.Sprintf(", last packet %s earlier", quiet.Round(time.Second))
	}
	return text
}
