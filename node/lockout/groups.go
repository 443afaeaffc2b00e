package lockout

import (
	"net/netip"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// IsRecent reports whether an offline device is expected to return. The time covers a meter that reports once a month.
func IsRecent(lastSeen time.Time) bool { return time.Since(lastSeen) <= 35*24*time.Hour }

const maxExamples = 3

// Groups merges the devices that every check treats alike, so that a large fleet gives a short list.
type Groups struct {
	All      []api.DeviceGroup
	networks []netip.Prefix
	index    map[groupKey]int
}

type groupKey struct {
	node, profile, listener                string
	anonymous, hasCertificate, unknownUser bool
	network                                netip.Prefix // the smallest that has the address
}

// NewGroups returns an empty set of groups.
func NewGroups(q api.ProfileRequest) (*Groups, error) {
	s := &Groups{All: []api.DeviceGroup{}, index: map[groupKey]int{}}
	for _, text := range q.Networks {
		network, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, fault.Errorf(fault.Invalid, "%q is not a network: use CIDR notation, such as 10.0.0.0/24", text)
		}
		s.networks = append(s.networks, network)
	}
	return s, nil
}

// Add adds the devices of g to their group.
func (s *Groups) Add(g api.DeviceGroup) {
	key := groupKey{g.Node, string(g.Profile), g.Listener, g.Anonymous, g.HasCertificate, g.UnknownUser, netip.Prefix{}}
	source := sourceOf(&g)
	for _, network := range s.networks {
		if network.Contains(source) && network.Bits() > key.network.Bits() {
			key.network = network
		}
	}
	if i, found := s.index[key]; found {
		addCount(&s.All[i].DeviceCount, g.DeviceCount)
		return
	}
	s.index[key] = len(s.All)
	s.All = append(s.All, g)
}

func sourceOf(g *api.DeviceGroup) netip.Addr {
	source, _ := netip.ParseAddrPort(g.Address) // An invalid address is in no network.
	return source.Addr()
}

// CountOne returns the count of a single device.
func CountOne(client string, connected bool) api.DeviceCount {
	count := api.DeviceCount{Devices: 1, Examples: []string{client}}
	if connected {
		count.Connected = 1
	}
	return count
}

// addCount keeps the first examples in byte order, so that every node names the same ones.
func addCount(sum *api.DeviceCount, more api.DeviceCount) {
	sum.Devices += more.Devices
	sum.Connected += more.Connected
	examples := slices.Compact(slices.Sorted(slices.Values(slices.Concat(sum.Examples, more.Examples))))
	sum.Examples = examples[:min(len(examples), maxExamples)]
}
