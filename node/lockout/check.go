package lockout

import (
	"cmp"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// Check returns the devices that could not log in to this node after the change. Those of other nodes count too, because
// they come here after a failover. It reads nothing but its arguments.
func (c *Change) Check(groups []api.DeviceGroup) api.LockoutReport {
	var report api.LockoutReport
	caused, existing := findings{}, findings{}
	// A stored record may not say whether its device has a certificate.
	certsKnown := slices.ContainsFunc(groups, func(g api.DeviceGroup) bool { return g.Profile == nil && g.HasCertificate })
	var unrecorded []*api.DeviceGroup
	repaired := map[*listener]bool{}
	for i := range groups {
		g, p := &groups[i], new(logpb.Profile)
		report.Checked += g.Devices
		if len(g.Profile) == 0 || proto.Unmarshal(g.Profile, p) != nil {
			report.Unrecorded += g.Devices
			unrecorded = append(unrecorded, g)
			continue
		}
		if current, next := c.listenersOf(g, p); current != nil {
			added, kept := c.compare(g, p, current, next)
			caused.add(g, added)
			if len(added)+len(kept) == 0 && len(c.obstacles(g, p, current, current)) > 0 {
				repaired[current] = true
			}
			if g.Node == c.node { // Another node may differ on purpose.
				existing.add(g, kept)
			}
		}
	}
	for _, g := range unrecorded {
		caused.add(g, c.checkUnrecorded(g, certsKnown && !isImported(g), repaired))
	}
	c.checkLimit(groups, caused)
	report.Lockouts, report.Existing = caused.list(), existing.list()
	return report
}

// checkLimit assumes that every node gets the same limit. It cannot tell which of the connected devices would be too many.
func (c *Change) checkLimit(groups []api.DeviceGroup, caused findings) {
	var all api.DeviceCount
	for _, g := range groups {
		addCount(&all, g.DeviceCount)
	}
	if room := c.limit * c.Nodes; room > 0 && all.Connected > room {
		all.Devices, all.Connected = all.Connected-room, all.Connected-room
		caused[possible("limit", "with this limits.max_connections on every node, the cluster takes %d clients", room)] = all
	}
}

// listenersOf returns the listener of this node that a device reaches before and after the change. Either may be nil.
func (c *Change) listenersOf(g *api.DeviceGroup, p *logpb.Profile) (current, next *listener) {
	local, isHere := addressOf(p.Local), g.Node == c.node
	if current = listenerAt(c.current, local, p.Port, isHere); current != nil || isHere {
		return current, listenerAt(c.next, local, p.Port, isHere)
	}
	// Nodes that share a machine have different ports for the same listener.
	if current = listenerNamed(c.current, p.Listener); current == nil {
		return nil, nil
	}
	return current, cmp.Or(listenerAt(c.next, local, current.port, false), listenerNamed(c.next, p.Listener))
}

// listenerAt returns the listener at an address. Unless exact is set, the address is another node's, and stands for the
// most similar one of this node.
func listenerAt(all []*listener, host netip.Addr, port uint32, exact bool) *listener {
	for bits := host.BitLen(); bits == host.BitLen() || !exact && bits >= 0; bits-- {
		for _, l := range all {
			isNear := netip.PrefixFrom(host, bits).Contains(l.host) && host.IsLoopback() == l.host.IsLoopback()
			if l.port == port && (isNear || !l.host.IsValid() || !host.IsValid() && !l.host.IsLoopback()) {
				return l
			}
		}
	}
	return nil
}

func listenerNamed(all []*listener, name string) *listener {
	if i := slices.IndexFunc(all, func(l *listener) bool { return l.Name == name }); i >= 0 {
		return all[i]
	}
	return nil
}

// compare returns the obstacles that the change adds for a device, and those that it leaves.
func (c *Change) compare(g *api.DeviceGroup, p *logpb.Profile, current, next *listener) (added, kept []obstacle) {
	before := c.obstacles(g, p, current, current)
	for _, o := range c.obstacles(g, p, current, next) {
		if slices.Contains(before, o) {
			kept = append(kept, o)
		} else {
			added = append(added, o)
		}
	}
	return added, kept
}

type findings map[obstacle]api.DeviceCount

func (f findings) add(g *api.DeviceGroup, obstacles []obstacle) {
	for i, o := range obstacles {
		if count := f[o]; slices.Index(obstacles, o) == i {
			addCount(&count, g.DeviceCount)
			f[o] = count
		}
	}
}

// list returns the findings with the most devices first.
func (f findings) list() []api.Lockout {
	all := []api.Lockout{}
	for o, count := range f {
		all = append(all, api.Lockout{DeviceCount: count, Kind: o.kind, Reason: o.reason, Uncertain: o.uncertain})
	}
	slices.SortFunc(all, func(a, b api.Lockout) int { return cmp.Or(b.Devices-a.Devices, cmp.Compare(a.String(), b.String())) })
	return all
}
