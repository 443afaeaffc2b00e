package installer

import (
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/config"
)

// derivedKeys are the prefixes of the keys whose values follow from the hosts, whatever an administrator had set.
var derivedKeys = []string{"node.id", "mesh.", "bootstrap.", "admin.socket", "health.listen"}

// lostSettings lists what a node that was set up by hand would lose if its configuration were replaced by next. A value
// that the operator has set differently is not lost. ownListeners says whether the operator has set the listeners.
func lostSettings(old, next *config.Loaded, ownListeners bool) (lost []string) {
	for _, d := range old.Differences(&next.Config) {
		derived := slices.ContainsFunc(derivedKeys, func(prefix string) bool { return strings.HasPrefix(d.Name, prefix) })
		if !derived && !old.Derived(d.Name) && next.Derived(d.Name) {
			lost = append(lost, d.Name)
		}
	}
	if old.CA.PassFile != "" && old.CA.PassFile != passphraseFile && next.CA.PassFile == passphraseFile {
		lost = append(lost, "ca.pass_file")
	}
	if old.Node.Zone != "" && next.Node.Zone == "" {
		lost = append(lost, "the zone "+old.Node.Zone)
	}
	for _, name := range old.ServerNames {
		if !slices.Contains(next.ServerNames, name) {
			lost = append(lost, "the server name "+name)
		}
	}
	for _, was := range old.Listeners {
		i := slices.IndexFunc(next.Listeners, func(l config.Listener) bool { return portOf(l) == portOf(was) })
		if i < 0 || !ownListeners && !admitsAlike(was, next.Listeners[i]) {
			lost = append(lost, "the listener on port "+portOf(was))
			continue
		}
		for _, network := range was.ProxyFrom {
			if !coversNetwork(next.Listeners[i].ProxyFrom, network) {
				lost = append(lost, "the load balancer "+network.String())
			}
		}
	}
	return lost
}

// coversNetwork reports whether every address that a host of network can have is in one of the prefixes.
func coversNetwork(prefixes []netip.Prefix, network netip.Prefix) bool {
	network = network.Masked()
	if slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Bits() <= network.Bits() && p.Contains(network.Addr()) }) {
		return true
	}
	const mostHostBits = 8 // The prefixes of single hosts do not add up to more.
	hostBits, address := network.Addr().BitLen()-network.Bits(), network.Addr()
	if hostBits > 1 {
		address = address.Next() // The first address names the network.
	}
	for ; network.Contains(address); address = address.Next() {
		if hostBits > mostHostBits || !slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(address) }) {
			return false
		}
	}
	return true
}

func portOf(l config.Listener) string {
	_, port, _ := net.SplitHostPort(l.Address)
	return port
}

// admitsAlike reports whether two listeners differ only in what the module sets.
func admitsAlike(a, b config.Listener) bool {
	a.Name, a.Address, a.ProxyFrom = b.Name, b.Address, b.ProxyFrom
	return reflect.DeepEqual(a, b)
}
