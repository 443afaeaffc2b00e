package tenantapi

import (
	"cmp"
	"context"
	"encoding/base64"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

func (d Deps) addMessages(o *api.Operations) {
	o.Publish, o.PublishReport = do(d, scope.publish), do(d, scope.publishReport)
	o.Retained, o.RetainedAt, o.ClearRetained = do(d, scope.retained), do(d, scope.retainedAt), do(d, scope.clearRetained)
	o.RecordedMessages, o.Tail = do(d, scope.recordedMessages), d.tail
	o.Request, o.ListDelayed, o.CancelDelayed = do(d, scope.request), do(d, scope.listDelayed), unchanged(d, d.Park.CancelDelayed)
	o.ClearOverdue, o.PublishOverdue = ofDelayed(d, d.Park.ClearOverdue), ofDelayed(d, d.Park.PublishOverdue)
	o.ClearDelayed, o.CountRetained = ofDelayed(d, d.Park.ClearDelayed), do(d, scope.countRetained)
	o.ClearOldRetained = do(d, scope.clearOldRetained)
}

// shortenMessage translates the names of a message, and reports whether the tenant may see it.
func (s scope) shortenMessage(topic, publisher *string) bool {
	*topic, *publisher = s.shortTopic(*topic), s.shortPublisher(*publisher)
	return *topic != ""
}

// shortPublisher returns the short name of the tenant's client or administrator that published a message, or "".
func (s scope) shortPublisher(stored string) string {
	actor, byAPI := strings.CutPrefix(stored, fsm.APIPublisherPrefix)
	if !byAPI {
		return s.shortClient(stored)
	}
	via, name, _ := strings.Cut(actor, " ")
	if tenant, short := tenancy.SplitSubject(name); tenant == s.Name {
		return fsm.APIPublisherPrefix + via + " " + short
	}
	return ""
}

// admit translates a message that the tenant publishes, and applies the tenant's quotas to it.
func (s scope) admit(ctx context.Context, m *api.Message) error {
	_, target, _ := topics.SplitDelayed(m.Topic)
	if target = cmp.Or(target, m.Topic); auth.Reserved(target) || tenancy.IsBroadcast(target) {
		return fault.Errorf(fault.Invalid, "topic %.80q has a prefix that is reserved for the server or the park: use another topic", m.Topic)
	}
	if m.Topic = string(s.AppendPublishTopic(nil, []byte(m.Topic))); m.Properties != nil {
		m.Properties = new(*m.Properties)
		m.Properties.ResponseTopic = s.Topic(m.Properties.ResponseTopic)
	}
	size := len(m.Payload) + len(m.Text)
	if forNewTopic, forReplacement := s.tenant.RetainedRoom(); m.Retain && size > 0 && !forNewTopic {
		if _, missing := s.Park.RetainedAt(ctx, s.Topic(target)); missing != nil || !forReplacement {
			s.CountRefusals(s.Name, fsm.QuotaRetainedBytes, 1)
			return fault.TenantQuota.New(s.Name, fsm.QuotaRetainedBytes, units.Size(s.tenant.Quotas.RetainedBytes))
		}
	}
	switch quota := s.Broker.ChargeTenant(s.tenant, len(m.Topic)+propertyBytes(m.Properties)+size); quota {
	case "":
		return nil
	case problems.TenantFlood:
		return fault.Errorf(fault.TooMany, "tenant %s is throttled for filling a shared queue or history, so nothing was published: publish more slowly", s.Name)
	default:
		return fault.Errorf(fault.TooMany, "tenant %s has reached its %s, so nothing was published: publish more slowly", s.Name, quota)
	}
}

func propertyBytes(p *api.MessageProperties) (n int) {
	if p == nil {
		return 0
	}
	for _, u := range p.UserProperties {
		n += len(u.Name) + len(u.Value)
	}
	return n + len(p.ContentType) + len(p.ResponseTopic) + len(p.CorrelationData)
}

// send publishes a tenant's message with an operation of the park, and counts it for the usage statement.
func send[A any](ctx context.Context, s scope, m api.Message, publish api.Do[api.Message, A]) (answer A, err error) {
	if err = s.admit(ctx, &m); err != nil {
		return answer, err
	}
	if answer, err = publish(ctx, m); err == nil {
		s.Broker.CountTenantMessage(s.Name, len(m.Payload)+len(m.Text))
	}
	return answer, err
}

func (s scope) publish(ctx context.Context, m api.Message) (api.Published, error) {
	return send(ctx, s, m, s.Park.Publish)
}

func (s scope) publishReport(ctx context.Context, m api.Message) (api.PublishReport, error) {
	report, err := send(ctx, s, m, s.Park.PublishReport)
	s.shortenReport(&report)
	return report, err
}

// shortenReport translates the recipients of a report, of which the nodes have counted only the tenant's.
func (s scope) shortenReport(report *api.PublishReport) {
	report.TenantOnly = true
	report.Recipients = keep(report.Recipients, func(r *api.Recipient) bool {
		r.Client, r.Shared = s.shortClient(r.Client), s.shortTopic(r.Shared)
		return r.Client+r.Shared != ""
	})
}

func (s scope) request(ctx context.Context, q api.DeviceRequest) (api.RequestResult, error) {
	if tenancy.IsBroadcast(q.ReplyTopic) {
		return api.RequestResult{}, fault.Errorf(fault.Invalid, "no device can reply under $park: use a reply topic of the tenant")
	}
	if topics.IsDelayed(q.ReplyTopic) {
		return api.RequestResult{}, fault.DelayUnsupported.New(q.ReplyTopic)
	}
	out, err := send(ctx, s, q.Message, func(ctx context.Context, stored api.Message) (api.RequestResult, error) {
		q.Message, q.ReplyTopic = stored, s.Topic(q.ReplyTopic)
		return s.Park.Request(ctx, q)
	})
	if s.shortenReport(&out.Report); out.Reply != nil {
		s.shortenMessage(&out.Reply.Topic, &out.Reply.Publisher)
		s.shortenProperties(out.Reply.Properties)
	}
	return out, err
}

func (s scope) shortenProperties(p *api.ShownProperties) {
	if p != nil {
		p.ResponseTopic = s.shortTopic(p.ResponseTopic)
	}
}

// listDelayed lists what the tenant has published, and not what the park has scheduled for it.
func (s scope) listDelayed(ctx context.Context, q api.DelayedQuery) (api.Page[api.DelayedMessage], error) {
	q.Filter = s.delayedFilter(q.Filter)
	page, err := s.Park.ListDelayed(ctx, q)
	page.Items = keep(page.Items, func(m *api.DelayedMessage) bool { return s.shortenMessage(&m.Topic, &m.Publisher) })
	return page, err
}

// ofDelayed adapts an operation whose request is a filter for delayed messages.
func ofDelayed[A any](d Deps, operation api.Do[string, A]) api.Do[string, A] {
	return do(d, func(s scope, ctx context.Context, filter string) (A, error) {
		return operation(ctx, s.delayedFilter(filter))
	})
}

func (s scope) delayedFilter(short string) string {
	if topics.IsDelayed(short) { // The service explains that mistake.
		return short
	}
	return s.Filter(short)
}

// checkClearable refuses a filter for retained messages that the caller must not clear.
func checkClearable(ctx context.Context, filter string) error {
	if tenancy.IsBroadcast(filter) {
		return fault.Errorf(fault.Denied, "the messages under $park are the park's, and cannot be cleared for a tenant")
	}
	if auth.Reserved(filter) {
		return api.PrincipalFrom(ctx).Require(api.RoleAdmin, "clearing the server's own topics")
	}
	return nil
}

func (s scope) clearRetained(ctx context.Context, filter string) (none api.RetainedCleared, _ error) {
	if err := checkClearable(ctx, filter); err != nil {
		return none, err
	}
	return s.Park.ClearRetained(ctx, s.Topic(filter))
}

func (s scope) clearOldRetained(ctx context.Context, q api.OldRetained) (none api.RetainedCleared, _ error) {
	if err := checkClearable(ctx, q.Filter); err != nil {
		return none, err
	}
	q.Filter = s.Topic(q.Filter)
	return s.Park.ClearOldRetained(ctx, q)
}

func (s scope) retained(ctx context.Context, q api.RetainedQuery) (page api.Page[api.RetainedMessage], err error) {
	q.Filter, q.Cursor = s.Filter(cmp.Or(q.Filter, "#")), translateCursor(q.Cursor, s.Filter)
	page, err = s.Park.Retained(ctx, q)
	page.Next = translateCursor(page.Next, s.shortTopic)
	page.Items = keep(page.Items, func(m *api.RetainedMessage) bool { return s.shortenMessage(&m.Topic, &m.Publisher) })
	return page, err
}

func (s scope) countRetained(ctx context.Context, q api.RetainedCountQuery) (api.RetainedCount, error) {
	q.Filter = s.Filter(cmp.Or(q.Filter, "#"))
	found, err := s.Park.CountRetained(ctx, q)
	found.Examples = keep(found.Examples, func(topic *string) bool { *topic = s.shortTopic(*topic); return *topic != "" })
	return found, err
}

// translateCursor translates the topic in a cursor of retained messages. The service refuses an invalid cursor.
func translateCursor(cursor string, translate func(topic string) string) string {
	key, encodingErr := base64.RawURLEncoding.DecodeString(cursor)
	topic, keyErr := topics.TopicFromKey(key)
	if encodingErr != nil || keyErr != nil {
		return cursor
	}
	return api.RetainedCursor(translate(topic))
}

func (s scope) retainedAt(ctx context.Context, topic string) (api.RetainedMessage, error) {
	if !tenancy.IsBroadcast(topic) {
		topic = s.Topic(topic)
	}
	m, err := s.Park.RetainedAt(ctx, topic)
	s.shortenMessage(&m.Topic, &m.Publisher)
	return m, err
}

func (s scope) recordedMessages(ctx context.Context, q api.RecordedQuery) (api.RecordedPage, error) {
	q.Filter = s.Filter(cmp.Or(q.Filter, "#"))
	page, err := s.Park.RecordedMessages(ctx, q)
	page.Items = keep(page.Items, func(m *api.RecordedMessage) bool {
		isOwn := s.shortenMessage(&m.Topic, &m.Publisher)
		if m.ResponseTopic = s.shortTopic(m.ResponseTopic); m.Publisher == "" {
			m.User = ""
		}
		return isOwn
	})
	return page, err
}

func (d Deps) tail(ctx context.Context, q api.TailQuery, yield func(api.TailEvent) error) error {
	s, err := d.scopeOf(ctx)
	if err != nil {
		return err
	}
	if q.Filter = s.Filter(cmp.Or(q.Filter, "#")); topics.ValidFilter(q.Filter) != nil {
		return fault.Errorf(fault.Invalid, "the filter is not valid, or is too long with the tenant's prefix")
	}
	return d.Park.Tail(ctx, q, func(e api.TailEvent) error {
		if _, err := d.scopeOf(ctx); err != nil { // A suspension also ends the streams.
			return err
		}
		if !s.shortenMessage(&e.Topic, &e.Publisher) && e.Missed == 0 {
			return nil
		}
		s.shortenProperties(e.Properties)
		return yield(chosenFields(e))
	})
}
