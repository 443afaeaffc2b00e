package devices

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// findRefusal asks the nodes for the newest refusal of a device since its last login, and names those that do not respond.
func (s *Service) findRefusal(ctx context.Context, d api.Device) (_ *problems.Problem, unasked []string) {
	queries := []problems.Query{{Client: d.Client}}
	if d.Client == fsm.UserDevicePrefix+d.User {
		queries[0] = problems.Query{Search: d.User}
	}
	// A failed handshake has only an address, which a tenant may share with its neighbours.
	if source := sourceOf(d); source != "" && d.State == api.DeviceOffline && api.TenantFrom(ctx) == "" {
		queries = append(queries, problems.Query{Search: source})
	}
	for _, q := range queries {
		q.Limit, unasked = maxListItems, nil
		list, _ := s.Clients.Problems(ctx, q) // It fails only if the request has ended.
		for _, m := range list.Missing {
			unasked = append(unasked, m.Node)
		}
		if i := slices.IndexFunc(list.Items, func(p problems.Problem) bool { return refuses(p.Entry, d) }); i >= 0 {
			return &list.Items[i], unasked
		}
	}
	return nil, unasked
}

func sourceOf(d api.Device) string {
	at, err := netip.ParseAddrPort(d.Address)
	if err != nil {
		return ""
	}
	return problems.Source(at.Addr()).String()
}

// refuses reports whether a problem is a refused connection of d that is newer than its last login.
func refuses(p problems.Entry, d api.Device) bool {
	whileOffline := d.State != api.DeviceOnline && (d.Disconnect == nil || p.Last.After(d.Disconnect.At))
	isOwn := p.Client == d.Client || d.Client == fsm.UserDevicePrefix+p.User
	switch {
	case p.Last.UnixMilli() <= d.ConnectedAt.UnixMilli():
		return false
	case !isOwn:
		isHandshake := p.Kind == problems.KindTLS || p.Kind == problems.KindWebSocket || strings.HasPrefix(p.Reason, "listener_")
		return isHandshake && whileOffline && p.Client == "" && p.Source == sourceOf(d)
	case slices.Contains([]string{"unavailable", "protocol", "timeout", "memory", "tenant_quota"}, p.Reason):
		return whileOffline // These also occur during a connection.
	}
	return p.Kind == problems.KindLogin || p.Kind == problems.KindBan || slices.Contains([]string{"busy", "will", "user_connections"}, p.Reason)
}
