package tenantapi

import (
	"context"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

func (d Deps) addDevices(o *api.Operations) {
	park := d.Park
	o.ListDevices, o.CountDevices, o.DeviceTimeline = do(d, scope.listDevices), ask(d, scope.countDevices), do(d, scope.timeline)
	o.ShowDevice = ofClient(d, park.ShowDevice, scope.shortenDevice)
	o.DeviceSummary = ofClient(d, park.DeviceSummary, scope.shortenSummary)
	o.DeviceAccess = ofClient(d, park.DeviceAccess, scope.shortenAccess)
	o.ShowSession = ofClient(d, park.ShowSession, scope.shortenSession)
	o.ForgetDevice, o.KickClient = ofClient(d, park.ForgetDevice, nil), ofClient(d, park.KickClient, nil)
	o.EndSession, o.PurgeSession = ofClient(d, park.EndSession, nil), ofClient(d, park.PurgeSession, nil)
	o.SessionPage, o.EndSessions = do(d, scope.sessionPage), unchanged(d, park.EndSessions)
	o.QueuedMessages, o.Receipts = do(d, scope.queuedMessages), do(d, scope.receipts)
	o.Problems = do(d, scope.problems)
}

// ofClient adapts an operation whose request is a client ID. shorten is nil if the response has no names.
func ofClient[A any](d Deps, operation api.Do[string, A], shorten func(scope, *A)) api.Do[string, A] {
	return do(d, func(s scope, ctx context.Context, client string) (A, error) {
		answer, err := operation(ctx, tenancy.ClientID(s.Name, client))
		if shorten != nil {
			shorten(s, &answer)
		}
		return answer, err
	})
}

func (s scope) listDevices(ctx context.Context, q api.DeviceQuery) (api.DevicePage, error) {
	q.Tenant = s.Name
	page, err := s.Park.ListDevices(ctx, q)
	for i := range page.Items {
		s.shortenDevice(&page.Items[i])
	}
	return page, err
}

func (s scope) countDevices(ctx context.Context) (api.DeviceCounts, error) {
	page, err := s.listDevices(ctx, api.DeviceQuery{Limit: 1})
	return page.Counts, err
}

func (s scope) shortenDevice(d *api.Device) { d.Client = s.shortClient(d.Client) }

func (s scope) shortenSummary(d *api.DeviceSummary) {
	d.Bans = []api.Ban{} // They are the park's, and that of an address can be about a neighbour.
	if d.Refusal != nil && !s.shortenProblem(d.Refusal) {
		d.Refusal = nil
	}
	if d.Device != nil {
		s.shortenDevice(d.Device)
	}
	if d.Session != nil {
		s.shortenSession(d.Session)
	}
}

func (s scope) shortenAccess(a *api.DeviceAccess) {
	if !s.ownsUser(a.User) { // The device's last user was removed, and somebody else may have the name now.
		a.Account, a.Certificates = nil, []api.Cert{}
	}
}

func (s scope) shortenSession(d *api.SessionDetail) {
	shorten := func(sub *api.SessionSubscription) bool {
		sub.Filter = s.shortTopic(sub.Filter)
		return sub.Filter != ""
	}
	d.Client, d.WillTopic = s.shortClient(d.Client), s.shortTopic(d.WillTopic)
	d.Subs, d.Filters = keep(d.Subs, shorten), keep(d.Filters, shorten)
}

// timeline needs no translation of the response, because the service shortens the filters before it describes them.
func (s scope) timeline(ctx context.Context, q api.TimelineQuery) (api.Timeline, error) {
	q.Client = s.storedClient(q.Client)
	return s.Park.DeviceTimeline(ctx, q)
}

func (s scope) sessionPage(ctx context.Context, q api.SessionQuery) (api.Page[api.SessionState], error) {
	if q.Sort == "" { // The cursor is a client ID.
		q.Cursor = s.storedClient(q.Cursor)
	}
	page, err := s.Park.SessionPage(ctx, q)
	if q.Sort == "" {
		page.Next = s.shortClient(page.Next)
	}
	page.Items = keep(page.Items, func(one *api.SessionState) bool { return s.shortenListed(&one.Session) })
	return page, err
}

func (s scope) shortenListed(one *api.Session) (isOwn bool) {
	one.Client = s.shortClient(one.Client)
	return one.Client != ""
}

func (s scope) queuedMessages(ctx context.Context, q api.QueueQuery) (api.Page[api.QueuedMessage], error) {
	q.Client = tenancy.ClientID(s.Name, q.Client)
	page, err := s.Park.QueuedMessages(ctx, q)
	page.Items = keep(page.Items, func(m *api.QueuedMessage) bool { return s.shortenMessage(&m.Topic, &m.Publisher) })
	return page, err
}

// receipts needs no filter, because the service leaves out others' messages before it counts.
func (s scope) receipts(ctx context.Context, q api.ReceiptQuery) (api.ReceiptPage, error) {
	q.Client, q.Topic = s.storedClient(q.Client), s.Filter(q.Topic)
	page, err := s.Park.Receipts(ctx, q)
	switch kind := fault.KindOf(err); {
	case kind == fault.NotFound, kind == fault.Conflict, err == nil && q.At != "" && page.Counts == (api.ReceiptCounts{}):
		return api.ReceiptPage{}, fault.Errorf(fault.NotFound, "there are no receipts for these messages: check the position, or ask the park to keep receipts for the topic")
	case kind == fault.Unavailable:
		return api.ReceiptPage{}, fault.Errorf(kind, "this node cannot read the latest receipts now: try again, or use another node")
	case page.EmptyReason == "receipts_off", page.EmptyReason == "no_history":
		page.EmptyDetail = "the park keeps no receipts for the client's subscriptions: its administrator can turn them on"
	}
	page.EmptyDetail = strings.ReplaceAll(page.EmptyDetail, s.SystemPrefix, "")
	page.Items = keep(page.Items, func(r *api.Receipt) bool {
		if r.Member != "" {
			member := s.shortClient(r.Member)
			r.Member, r.Detail = member, strings.ReplaceAll(r.Detail, r.Member, member)
		}
		return s.shortenMessage(&r.Topic, &r.Publisher)
	})
	return page, err
}

func (s scope) problems(ctx context.Context, q problems.Query) (problems.List, error) {
	q.Prefix, q.Client = tenancy.ClientID(s.Name, q.Prefix), s.storedClient(q.Client)
	list, err := s.Park.Problems(ctx, q)
	list.Items = keep(list.Items, s.shortenProblem)
	for i := range list.Missing {
		list.Missing[i].Why = "it has not reported its problems"
	}
	return list, err
}

// shortenProblem keeps details only for denied topics. Those of a login or a ban can name other tenants and the park's backends.
func (s scope) shortenProblem(p *problems.Problem) (isOwn bool) {
	short := strings.NewReplacer(s.SystemPrefix, "", s.Prefix, "")
	p.Client, p.Detail, p.Topic = s.shortClient(p.Client), short.Replace(p.Detail), short.Replace(p.Topic)
	if p.Kind != problems.KindPermission && p.Reason != problems.QueueDenied && p.Reason != problems.QueueUnreadable {
		p.Detail = ""
	}
	return p.Client != ""
}
