package devices

import (
	"context"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// findRefusal asks the nodes for the newest refusal of a device since its last login, and names those that do not respond.
// cert is the certificate of its last connection, or nil.
func (s *Service) findRefusal(ctx context.Context, d api.Device, cert *logpb.PresentedCert) (_ *problems.Problem, unasked []string) {
	m := refusalMatcher{device: d}
	// A failed handshake proves nothing about its client, which may be a tenant's neighbour.
	if api.TenantFrom(ctx) == "" {
		m = newRefusalMatcher(d, cert, s.Store.Cert(cert.GetSerial()).GetSubject())
	}
	queries := m.queries()
	lists := make([]problems.List, len(queries))
	var wg sync.WaitGroup
	for i, q := range queries {
		q.Limit = maxListItems
		wg.Go(func() { lists[i], _ = s.Clients.Problems(ctx, q) }) // It fails only if the request has ended.
	}
	wg.Wait()
	var all problems.List
	for _, list := range lists {
		all.Add(list, math.MaxInt)
		for _, missing := range list.Missing {
			unasked = append(unasked, missing.Node)
		}
	}
	slices.Sort(unasked)
	return m.choose(all.Items), slices.Compact(unasked)
}

// refusalMatcher finds the refusals of a device. With only device set, it matches no failed handshake.
type refusalMatcher struct {
	device    api.Device
	certNames []string             // the names that its certificate may have
	cert      *logpb.PresentedCert // the certificate of its last connection, or nil
	source    string               // its last address, if it is offline
}

// newRefusalMatcher returns a matcher that includes failed handshakes. certName is the name in cert, or "" if that is not
// known: the cluster records it only for the certificates that it has issued.
func newRefusalMatcher(d api.Device, cert *logpb.PresentedCert, certName string) refusalMatcher {
	m := refusalMatcher{device: d, cert: cert}
	for _, name := range []string{d.Client, d.User, certName} {
		if name != "" && !slices.Contains(m.certNames, name) {
			m.certNames = append(m.certNames, name)
		}
	}
	if d.State == api.DeviceOffline {
		m.source = sourceOf(d)
	}
	return m
}

// queries returns queries whose results together include the device's refusals.
func (m refusalMatcher) queries() []problems.Query {
	queries := []problems.Query{{Client: m.device.Client}}
	if m.device.Client == fsm.UserDevicePrefix+m.device.User {
		queries[0] = problems.Query{Search: m.device.User}
	}
	for _, text := range append([]string{m.source, m.cert.GetSerial()}, m.certNames...) {
		if q := (problems.Query{Search: text}); text != "" && !slices.Contains(queries, q) {
			queries = append(queries, q)
		}
	}
	return queries
}

// choose returns the device's own newest refusal since its last login, or else the newest one without any name from its
// address, or nil. all is sorted newest first.
func (m refusalMatcher) choose(all []problems.Problem) *problems.Problem {
	for _, matches := range []func(problems.Entry) bool{m.isOwn, m.isFromAddress} {
		for i, p := range all {
			if p.Last.UnixMilli() > m.device.ConnectedAt.UnixMilli() && matches(p.Entry) {
				return &all[i]
			}
		}
	}
	return nil
}

// isOwn reports whether p is a refused connection that names the device or its certificate.
func (m refusalMatcher) isOwn(p problems.Entry) bool {
	switch c := p.Certificate; {
	case c.Serial != "": // Two CAs can use the same serial number, so the expiry is compared too.
		return slices.Contains(m.certNames, c.Name) || c.Serial == m.cert.GetSerial() && c.NotAfter == m.cert.GetNotAfter()
	case p.Client != m.device.Client && m.device.Client != fsm.UserDevicePrefix+p.User:
		return false
	case slices.Contains([]string{"unavailable", "protocol", "timeout", "memory", "tenant_quota"}, p.Reason):
		return m.wasOffline(p) // These also occur during a connection.
	}
	return p.Kind == problems.KindLogin || p.Kind == problems.KindBan || slices.Contains([]string{"busy", "will", "user_connections"}, p.Reason)
}

// isFromAddress reports whether p is a failed handshake without any name from the device's last address.
func (m refusalMatcher) isFromAddress(p problems.Entry) bool {
	isHandshake := p.Kind == problems.KindTLS || p.Kind == problems.KindWebSocket || strings.HasPrefix(p.Reason, "listener_")
	return isHandshake && p.Client == "" && p.Certificate.Name == "" && m.source != "" && p.Source == m.source && m.wasOffline(p)
}

func (m refusalMatcher) wasOffline(p problems.Entry) bool {
	d := m.device
	return d.State != api.DeviceOnline && (d.Disconnect == nil || p.Last.After(d.Disconnect.At))
}

func sourceOf(d api.Device) string {
	at, err := netip.ParseAddrPort(d.Address)
	if err != nil {
		return ""
	}
	return problems.Source(at.Addr()).String()
}
