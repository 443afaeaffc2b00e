package installer

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
)

// InstallEndpoint gives this host the floating address of its node's cluster, without Terraform. It returns the ports
// that the address serves, and whether this host holds it.
func InstallEndpoint(ctx context.Context, progress io.Writer, address netip.Addr, pause time.Duration, cfg *config.Config, members []api.Member) (ports []string, holder bool, err error) {
	all, err := resolveServers(ctx, members)
	if err != nil {
		return nil, false, err
	}
	e, err := newEndpoint(address, all, cfg)
	if err != nil {
		return nil, false, err
	}
	e.pause = pause
	program, err := os.Executable()
	if err != nil {
		return nil, false, err
	}
	if err := e.check(ctx); err != nil {
		return nil, false, err
	}
	err = e.install(ctx, progress, program)
	return e.ports, holds(address), err
}

// resolveServers returns the members that serve clients, in the order of their names.
func resolveServers(ctx context.Context, members []api.Member) (all []server, err error) {
	for _, m := range members {
		if m.Witness {
			continue
		}
		host, _, _ := net.SplitHostPort(m.Address)
		addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip4", host)
		if err != nil {
			return nil, fmt.Errorf("node %s needs an IPv4 address in mesh.advertise: %w", m.Node, err)
		}
		all = append(all, server{m.Node, addrs[0].Unmap()})
	}
	slices.SortFunc(all, func(a, b server) int { return strings.Compare(a.name, b.name) })
	return all, nil
}

// ParseIPv4 parses the address of a machine.
func ParseIPv4(text string) (netip.Addr, error) {
	addr, err := netip.ParseAddr(text)
	if err != nil || !addr.Is4() || !addr.IsGlobalUnicast() {
		return addr, fmt.Errorf("%q is not the IPv4 address of a machine, such as 10.0.0.10", text)
	}
	return addr, nil
}
