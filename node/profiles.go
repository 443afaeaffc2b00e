package node

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker/listener"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/node/lockout"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// newProfile describes how a connection has reached listener l. t is nil without TLS.
func newProfile(c net.Conn, info *listener.Info, l *config.Listener, t *mtls.Listener) *logpb.Profile {
	local, _ := netip.ParseAddrPort(c.LocalAddr().String()) // Every listener uses TCP.
	p := &logpb.Profile{
		Listener: l.Name, Kind: l.Kind, Path: l.Path, Port: uint32(local.Port()), Local: local.Addr().Unmap().AsSlice(),
		Proxy: info.Proxy.AsSlice(), Destination: info.Destination.AsSlice(), ForwardedFor: info.ForwardedFor,
	}
	if t != nil {
		lockout.DescribeTLS(p, info.TLS, t.Chain())
	}
	return p
}

// groupConnections groups the clients that are connected to this node.
func (n *Node) groupConnections(_ context.Context, q api.ProfileRequest) ([]api.DeviceGroup, error) {
	groups, err := lockout.NewGroups(q)
	if err != nil {
		return nil, err
	}
	n.access.EachProfile(func(d fsm.Device) { groups.Add(n.groupOf(d, true)) })
	return groups.All, nil
}

func (n *Node) groupOf(d fsm.Device, connected bool) api.DeviceGroup {
	_, known := n.store.Policy().User(d.User)
	return api.DeviceGroup{
		DeviceCount: lockout.CountOne(d.Client, connected), Node: d.Node, Address: d.Address, Profile: d.Profile,
		Anonymous: d.User == "", HasCertificate: d.Cert != nil, UnknownUser: !known,
	}
}

// groupDevices groups the connected and recently seen devices of the cluster. It asks the nodes as well as reading the
// records, which lack the clients without an ID.
func (n *Node) groupDevices(ctx context.Context, q api.ProfileRequest) ([]api.DeviceGroup, error) {
	groups, err := lockout.NewGroups(q)
	if err != nil {
		return nil, err
	}
	answered, inUse := map[string]bool{}, map[string]bool{}
	for _, r := range n.reload.connections.CallAll(ctx, q) {
		answered[r.Node] = r.Err == nil
		for _, g := range r.Out {
			groups.Add(g)
			inUse[string(g.Profile)] = true
		}
	}
	seen, earliest := map[string]bool{}, time.Now().UnixMilli()
	add := func(d fsm.Device) {
		seen[d.User], earliest = true, min(earliest, cmp.Or(d.FirstSeen, earliest))
		counted := d.Online() && answered[d.Node] && (d.Profile == nil || inUse[string(d.Profile)])
		connected := d.Online() && !answered[d.Node]
		// An imported session counts from its import.
		if !counted && (connected || lockout.IsRecent(time.UnixMilli(max(d.LastSeen(), d.FirstSeen)))) {
			groups.Add(n.groupOf(d, connected))
		}
	}
	if err := n.store.EachUserProfile(add); err != nil {
		return nil, err
	}
	err = n.store.EachDevice(func(d fsm.Device) bool {
		add(d)
		return true
	})
	// A sleeping device without a persistent session leaves only its password in an import. Its first login replaces that hash.
	if lockout.IsRecent(time.UnixMilli(earliest)) {
		for u := range n.store.Policy().EachUser {
			if !seen[u.Name] && !u.Disabled && auth.Foreign(u.Hash) {
				groups.Add(api.DeviceGroup{DeviceCount: lockout.CountOne(fsm.UserDevicePrefix+u.Name, false)})
			}
		}
	}
	return groups.All, err
}

// checkLockouts returns the devices that next would lock out. The caller holds listeners.mu.
func (n *Node) checkLockouts(ctx context.Context, next *config.Config) api.LockoutReport {
	current := *n.Config()
	current.Listeners = n.listeners.inEffect()
	own, _ := n.identity.Server()
	if own == nil {
		own = n.identity.Leaf()
	}
	change := lockout.ReadChange(&current, next, own, n.identity.CAs())
	for _, m := range n.cluster.Members() {
		if !m.Witness {
			change.Nodes++
		}
		floating, err := netip.ParseAddrPort(m.Endpoint)
		if host, hostErr := netip.ParseAddrPort(m.Address); err == nil && hostErr == nil {
			change.FloatingAddress, change.Holders = floating.Addr(), append(change.Holders, host.Addr())
		}
	}
	groups, err := n.groupDevices(ctx, change.Request())
	if err != nil { // This must not prevent a reload, which may be the repair.
		n.log.Warn("cannot check whether the configuration locks devices out", "err", err)
		return api.LockoutReport{Error: err.Error()}
	}
	return change.Check(groups)
}
