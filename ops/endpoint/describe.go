package endpoint

import (
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/floating"
)

// host is a host with an endpoint. If its node is silent, the report has only the address.
type host struct {
	floating.Report
	node   string
	silent bool
}

func (h host) state() string {
	switch {
	case h.Installing:
		return api.HostInstalling
	case h.Holds:
		return api.HostHolder
	case h.silent:
		return api.HostUnknown
	case h.State == "":
		return api.HostOutdated
	case h.State == floating.Backup:
		return api.HostStandby
	case h.State == floating.Stopped:
		return api.HostStopped
	}
	return api.HostFault
}

// describe combines the hosts' reports, and returns nil if there are none. answers means that the address accepts connections
// although no node reports holding it. The holder is then the previous one if that is silent, or else the only silent host.
func describe(hosts []host, answers bool, previous string) *api.FloatingAddress {
	if len(hosts) == 0 {
		return nil
	}
	silent := slices.DeleteFunc(slices.Clone(hosts), func(h host) bool { return !h.silent })
	e := &api.FloatingAddress{Address: hosts[0].Address.Addr().String(), Held: answers, Holders: []string{}, Standbys: []string{}}
	for _, h := range hosts {
		if h.silent {
			h.Holds = answers && (h.node == previous || len(silent) == 1)
		}
		if h.Holds {
			e.Held, e.Holders = true, append(e.Holders, h.node)
		} else if h.State == floating.Backup {
			e.Standbys = append(e.Standbys, h.node)
		}
		e.Hosts = append(e.Hosts, api.FloatingHost{Node: h.node, State: h.state()})
	}
	return e
}
