package installer

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/poll"
)

// A client that sends nothing does not notice that the floating address has moved, and gets no messages until its next
// ping. So the new holder sends it an empty TCP acknowledgement with wrong sequence numbers, known as a tickle ACK. The
// client's TCP answers with the right numbers, and this host, which does not know the connection, resets it. A connection
// that this host does know is not affected.

const (
	// NodeTimeout is how long a takeover waits for the local node, which after a power cut starts at the same time.
	NodeTimeout = 5 * time.Minute
	// A burst of packets is followed by a pause, so that the clients' answers fit into the receive queue.
	burstSize  = 200
	burstPause = 10 * time.Millisecond
	// sendBufferBytes has room for the packets to absent devices, which wait three seconds for an answer to ARP.
	sendBufferBytes = 64 << 20
	// soSndbufForce is Linux's SO_SNDBUFFORCE, with which root may exceed net.core.wmem_max.
	soSndbufForce = 32
)

// repeatPauses precede the repetitions. A packet may be lost, or be answered before the client's ARP cache has changed. The
// late ones outlast the stale sockets that discardStaleSockets cannot remove: each packet renews TIME-WAIT for a minute.
var repeatPauses = []time.Duration{time.Second, 3 * time.Second, 10 * time.Second, 30 * time.Second, 70 * time.Second, 2 * time.Minute}

// discardStaleSockets removes the closed connections that remain if this host held the address a few minutes ago. A client
// that has used the same port again would get no reset while such a socket exists. Not every kernel allows this.
func discardStaleSockets(ctx context.Context, address netip.Addr) {
	_, _ = run(ctx, "ss", "--kill", "--tcp", "--numeric", "exclude", "listening", "exclude", "established", "exclude", "syn-recv", "src", address.String())
}

// TakeOver makes the clients of the previous holder of the address reconnect.
func TakeOver(ctx context.Context, out io.Writer, c *api.Client, address netip.Addr, ports []uint16) error {
	conn, err := net.ListenIP("ip4:tcp", &net.IPAddr{IP: address.AsSlice()})
	if err != nil {
		return fmt.Errorf("open a raw socket on %s, which needs root and the address: %w", address, err)
	}
	defer conn.Close()
	if raw, err := conn.SyscallConn(); err == nil {
		// With the default buffer, the packets only take longer.
		_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, soSndbufForce, sendBufferBytes) })
	}
	clients := map[netip.AddrPort]bool{}
	var sent int
	tickle := func(client netip.AddrPort) {
		for _, port := range ports {
			// One client that cannot be reached must not stop the others from being told.
			_, _ = conn.WriteToIP(tickleACK(netip.AddrPortFrom(address, port), client), &net.IPAddr{IP: client.Addr().AsSlice()})
			if sent++; sent%burstSize == 0 {
				time.Sleep(burstPause)
			}
		}
	}
	discardStaleSockets(ctx, address)
	add := func(client netip.AddrPort) {
		if !clients[client] {
			clients[client] = true
			tickle(client)
		}
	}
	err = await(ctx, out, NodeTimeout, func() error {
		if !holds(address) {
			return nil // The loop below ends at once too.
		}
		return cmp.Or(eachConnected(ctx, c, add), eachOrphaned(ctx, c, add))
	})
	fmt.Fprintf(out, "telling %d clients that %s has moved\n", len(clients), address)
	for i, pause := range repeatPauses {
		// If the address moves on, this process ends, so that the next takeover on this host can begin.
		if poll.Until(pause, pollInterval, func() bool { return !holds(address) || ctx.Err() != nil }) {
			break
		}
		for client := range clients {
			tickle(client)
		}
		if i == 0 { // After a short partition, the node has only now learnt of the clients of the other holder.
			err = errors.Join(err, eachConnected(ctx, c, add))
		}
	}
	return err
}

// visitor is called with the address of a client. The lists that it gets are in the node's own state, so they need no leader.
type visitor func(netip.AddrPort)

func (visit visitor) ifIPv4(address string) {
	if client, err := netip.ParseAddrPort(address); err == nil && client.Addr().Is4() {
		visit(client)
	}
}

// eachConnected visits the clients that the cluster knows as connected.
func eachConnected(ctx context.Context, c *api.Client, visit visitor) error {
	for q := (api.SessionQuery{State: api.SessionConnected, Limit: api.MaxPageSize}); ; {
		page, err := c.SessionPage(ctx, q)
		for _, s := range page.Items {
			visit.ifIPv4(s.Address)
		}
		if q.Cursor = page.Next; err != nil || q.Cursor == "" {
			return err
		}
	}
}

// eachOrphaned visits the clients whose node has died, which after a power cut are all of them.
func eachOrphaned(ctx context.Context, c *api.Client, visit visitor) error {
	for q := (api.DeviceQuery{State: api.DeviceOffline, Reason: "node_died", Limit: api.MaxPageSize}); ; {
		page, err := c.ListDevices(ctx, q)
		for _, d := range page.Items {
			visit.ifIPv4(d.Address)
		}
		if q.Cursor = page.Next; err != nil || q.Cursor == "" {
			return err
		}
	}
}

// tickleACK returns a TCP header (RFC 9293) that has only the ACK flag, and zero for both sequence numbers.
func tickleACK(from, to netip.AddrPort) []byte {
	const headerBytes, flagACK, window = 20, 0x10, 1024
	header := make([]byte, headerBytes)
	binary.BigEndian.PutUint16(header[0:], from.Port())
	binary.BigEndian.PutUint16(header[2:], to.Port())
	header[12], header[13] = headerBytes/4<<4, flagACK
	binary.BigEndian.PutUint16(header[14:], window)

	summed := append(from.Addr().AsSlice(), to.Addr().AsSlice()...)
	summed = append(append(summed, 0, unix.IPPROTO_TCP, 0, headerBytes), header...)
	var sum uint32
	for i := 0; i < len(summed); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(summed[i:]))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(header[16:], ^uint16(sum))
	return header
}
