package installer

import (
	"fmt"
	"net"
	"net/netip"
	"time"
)

// findInterface returns the network interface that has an address, and its network.
func findInterface(addr netip.Addr) (name string, network netip.Prefix, found bool) {
	return findInterfaceFunc(func(p netip.Prefix) bool { return p.Addr() == addr })
}

func findInterfaceFunc(matches func(netip.Prefix) bool) (name string, network netip.Prefix, found bool) {
	interfaces, _ := net.Interfaces() // After an error, the address is not found.
	for _, i := range interfaces {
		addresses, _ := i.Addrs()
		for _, a := range addresses {
			if p, err := netip.ParsePrefix(a.String()); err == nil && matches(p) {
				return i.Name, p.Masked(), true
			}
		}
	}
	return "", netip.Prefix{}, false
}

// floatingInterface returns the interface whose network contains the floating address. It prefers that of the host's own address.
func (e *endpoint) floatingInterface() (string, error) {
	name, network, _ := findInterface(e.own.addr)
	if network.Contains(e.address) {
		return name, nil
	}
	name, _, found := findInterfaceFunc(func(p netip.Prefix) bool { return p.Contains(e.address) && !p.IsSingleIP() })
	if !found {
		return "", fmt.Errorf("the floating address %s is not in this host's network %s, nor in that of another interface: "+
			"all hosts must share one layer 2 network with it, and have an address there", e.address, network)
	}
	return name, nil
}

// holds reports whether this host has the address.
func holds(addr netip.Addr) bool {
	_, _, found := findInterface(addr)
	return found
}

// advertisementTimeout is how long a host listens for the holder of the address. It exceeds the longest interval of advertisements.
const advertisementTimeout = maxPause/2 + time.Second

// hearsVRRP reports whether a VRRP advertisement for this host's own address passes its firewall.
func hearsVRRP(own netip.Addr) (bool, error) {
	conn, err := net.ListenIP("ip4:112", &net.IPAddr{IP: own.AsSlice()})
	if err != nil {
		return false, fmt.Errorf("listen for VRRP: %w", err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(advertisementTimeout)); err != nil {
		return false, err
	}
	_, _, err = conn.ReadFrom(make([]byte, 1500))
	return err == nil, nil
}
