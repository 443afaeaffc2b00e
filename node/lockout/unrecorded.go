package lockout

import (
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// isImported reports whether the devices have only connected to another broker so far. A missing user name may then be unknown.
func isImported(g *api.DeviceGroup) bool { return g.Address == "" }

// checkUnrecorded judges devices whose last login is not recorded, such as one at another broker. It assumes that they need
// every listener that they can have used, and everything that it accepts today. A repaired listener, at which the change lets
// recorded devices in again, is wrong today and tells nothing of what devices need.
func (c *Change) checkUnrecorded(g *api.DeviceGroup, certsKnown bool, repaired map[*listener]bool) []obstacle {
	candidates := slices.DeleteFunc(slices.Clone(c.current), func(l *listener) bool {
		isLocalOnly := l.host.IsLoopback() && len(l.ProxyFrom) == 0
		return g.HasCertificate && !l.AsksForCertificate() || certsKnown && !g.HasCertificate && l.TLS.RequireClientCert ||
			!isImported(g) && (g.Anonymous && !l.AllowAnonymous || isLocalOnly && !sourceOf(g).IsLoopback())
	})
	if l := listenerNamed(c.current, g.Listener); l != nil {
		candidates = []*listener{l}
	}
	var found []obstacle
	for _, l := range candidates {
		if repaired[l] {
			continue
		}
		next := listenerAt(c.next, l.host, l.port, true)
		if next == nil {
			found = append(found, c.obstacles(g, nil, l, nil)...)
			continue
		}
		for _, p := range assumeProfiles(g, l, next, certsKnown) {
			if len(l.ProxyFrom) > 0 && len(c.Holders) > 0 {
				p.Destination = c.FloatingAddress.AsSlice()
			}
			added, _ := c.compare(g, p, l, next)
			found = append(found, added...)
		}
	}
	for i := range found {
		found[i].uncertain = true
	}
	return found
}

// assumeProfiles returns a profile for each way in which the devices can have logged in at l.
func assumeProfiles(g *api.DeviceGroup, l, next *listener, certsKnown bool) (all []*logpb.Profile) {
	anonymous := g.Anonymous && l.AllowAnonymous
	base := &logpb.Profile{
		Kind: l.Kind, Path: l.Path, ServerCa: l.rootCA(), ServerNames: hashNames(l.names), Tenant: l.Tenant,
		Anonymous: anonymous, HasUsername: !anonymous, OtherUsername: l.IgnoreUsername,
		UserInCn: l.Identity == config.IdentityCN, UserInSan: l.Identity == config.IdentitySAN,
	}
	if len(l.ProxyFrom) > 0 && !slices.ContainsFunc(l.ProxyFrom, next.overlapsProxies) {
		base.Proxy = l.ProxyFrom[0].Addr().AsSlice()
	}
	add := func(change func(p *logpb.Profile)) {
		p := proto.CloneOf(base)
		change(p)
		all = append(all, p)
	}
	mustHaveCert := g.HasCertificate || l.TLS.RequireClientCert
	if mustHaveCert || !certsKnown && l.AsksForCertificate() {
		for _, ca := range l.clientCAs {
			add(func(p *logpb.Profile) { p.ClientCas, p.CertificateOnly = []uint64{ca}, l.HasIdentity() })
		}
	}
	if mustHaveCert {
		base.ClientCas = l.clientCAs
	}
	if l.auth.JWT.On() && !anonymous {
		add(func(p *logpb.Profile) { p.Jwt = l.auth.JWT.ClaimsHash() })
	}
	for _, backend := range l.auth.Sources.Order {
		if backend != auth.FromBroker && !anonymous { // The cluster keeps the passwords that an old broker has accepted.
			add(func(p *logpb.Profile) { p.Backend = backend })
		}
	}
	return append(all, base)
}

func (l *listener) overlapsProxies(network netip.Prefix) bool {
	return slices.ContainsFunc(l.ProxyFrom, network.Overlaps)
}
