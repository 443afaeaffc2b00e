package installer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// An ARP probe is repeated, because one may be lost.
const (
	arpProbes  = 3
	arpTimeout = 300 * time.Millisecond
)

// findOwner returns the MAC address of another machine that has the address, or "". It sends ARP probes (RFC 5227) on the
// named interface, which a machine answers whatever its firewall does. It also works while this host has the address.
func findOwner(interfaceName string, addr netip.Addr) (string, error) {
	own, err := net.Interfaces()
	i := slices.IndexFunc(own, func(i net.Interface) bool { return i.Name == interfaceName && len(i.HardwareAddr) == 6 })
	if i < 0 {
		return "", errors.Join(fmt.Errorf("a floating address needs Ethernet, which the interface %s is not", interfaceName), err)
	}
	protocol := binary.NativeEndian.Uint16([]byte{0x08, 0x06}) // ARP, in network byte order
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, int(protocol))
	if err != nil {
		return "", fmt.Errorf("open a socket for ARP: %w", err)
	}
	socket := os.NewFile(uintptr(fd), "arp")
	defer socket.Close()
	broadcast := &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: own[i].Index, Halen: 6, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}}
	// Ethernet and IPv4, their lengths, and a request; then the sender's two addresses, and the target's.
	probe := slices.Concat([]byte{0, 1, 8, 0, 6, 4, 0, 1}, own[i].HardwareAddr, make([]byte, 4), make([]byte, 6), addr.AsSlice())
	packet := make([]byte, len(probe))
	for range arpProbes {
		if err := errors.Join(unix.Bind(fd, broadcast), unix.Sendto(fd, probe, 0, broadcast), socket.SetReadDeadline(time.Now().Add(arpTimeout))); err != nil {
			return "", fmt.Errorf("send an ARP probe: %w", err)
		}
		for n, err := socket.Read(packet); err == nil; n, err = socket.Read(packet) {
			mac, sender := net.HardwareAddr(packet[8:14]), packet[14:18]
			isOwn := slices.ContainsFunc(own, func(i net.Interface) bool { return bytes.Equal(i.HardwareAddr, mac) })
			if n == len(packet) && bytes.Equal(sender, addr.AsSlice()) && !isOwn {
				return mac.String(), nil
			}
		}
	}
	return "", nil
}
