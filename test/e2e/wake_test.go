//go:build linux

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// wakingFleet is a number of devices, each of which has count messages of size bytes waiting.
type wakingFleet struct {
	devices, count, size int
	isOwn, isRetained    bool // isOwn gives each device other messages, so that sharing cannot help.
}

// TestFleetWakesUp checks that a node with limits.memory of 256 MiB fits the container for which that is the default while
// its devices fetch firmware. make proof NAME=wake runs the full size.
func TestFleetWakesUp(t *testing.T) {
	t.Parallel()
	for name, f := range harness.Sized(map[string]wakingFleet{
		"one image": {devices: 150, count: 4, size: 2_000_000},
	}, map[string]wakingFleet{
		"one image":      {devices: 3000, count: 20, size: 250_000},
		"large parts":    {devices: 400, count: 4, size: 2_000_000},
		"small parts":    {devices: 3000, count: 1000, size: 2000},
		"own images":     {devices: 3000, count: 2, size: 250_000, isOwn: true},
		"retained":       {devices: 3000, count: 4, size: 250_000, isRetained: true},
		"large retained": {devices: 300, count: 1, size: 3_000_000, isRetained: true},
	}) {
		t.Run(name, f.run)
	}
}

func (f wakingFleet) run(t *testing.T) {
	const container = 341 << 20
	n := harness.NewCluster(t, harness.Options{Nodes: 1, RealDisk: f.isOwn, Flags: []string{"--limits.memory", "256MiB"}}).Nodes[0]
	noise := harness.NewBulkNoise()
	f.prepare(t, n, noise)

	ctx, stop := context.WithCancel(t.Context())
	var watchers sync.WaitGroup
	peak, logins := 0, 0
	every := func(interval time.Duration, do func()) {
		watchers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(interval) {
				do()
			}
		})
	}
	every(10*time.Millisecond, func() {
		if peak = max(peak, memoryOf(n.PID()).anon); peak >= container {
			stop()
		}
	})
	every(200*time.Millisecond, func() {
		c, err := harness.DialBulk(n, harness.Clean("other"))
		if logins++; err != nil {
			t.Errorf("another device cannot log in: %v", err)
			stop()
			return
		}
		c.Close()
	})

	// No device reads before all have connected, as on thin links.
	began := time.Now()
	var connected sync.WaitGroup
	connected.Add(f.devices)
	devices, devicesCtx := errgroup.WithContext(ctx)
	// The devices share an address, from which a node accepts only so many logins at once.
	loggingIn := make(chan struct{}, 100)
	for d := range f.devices {
		loggingIn <- struct{}{}
		isConnected := sync.OnceFunc(func() {
			<-loggingIn
			connected.Done()
		})
		devices.Go(func() error {
			defer isConnected()
			return f.fetch(devicesCtx, n, d, noise, func() {
				isConnected()
				connected.Wait()
				time.Sleep(time.Second)
			})
		})
	}
	err := devices.Wait()
	stop()
	watchers.Wait()
	t.Logf("peak of anonymous memory %d MiB, %d other logins, %v", peak>>20, logins, time.Since(began).Round(time.Second))
	if peak == 0 || peak >= container {
		t.Fatalf("want a peak below %d MiB", container>>20)
	}
	setup.Must(t, err)
}

func (f wakingFleet) image(device int) int {
	if f.isOwn {
		return device
	}
	return 0
}

func (f wakingFleet) subscribePacket(device int) []byte {
	return rawmqtt.SubscribePacket(5, 1, nil, rawmqtt.Sub(fmt.Sprintf("firmware/%d/#", f.image(device)), 1))
}

// prepare makes the sessions, and publishes while their devices are away.
func (f wakingFleet) prepare(t *testing.T, n *harness.Node, noise harness.BulkNoise) {
	var sessions errgroup.Group
	sessions.SetLimit(50)
	for d := 0; d < f.devices && !f.isRetained; d++ {
		sessions.Go(func() error {
			c, err := harness.DialBulk(n, harness.Persistent(fmt.Sprint("d", d), 3600))
			if err != nil {
				return err
			}
			defer c.Close()
			c.Send(f.subscribePacket(d))
			return errors.Join(c.Skip(1), c.Disconnect())
		})
	}
	setup.Must(t, sessions.Wait())
	c, err := harness.DialBulk(n, harness.Clean("server"))
	setup.Must(t, err)
	defer c.Close()
	first := rawmqtt.PUBLISH<<4 | 2
	if f.isRetained {
		first |= 1
	}
	for number := range (f.image(f.devices-1) + 1) * f.count {
		head := rawmqtt.AppendString(nil, fmt.Sprintf("firmware/%d/%04d", number/f.count, number%f.count))
		head = append(head, 0, 1, 0) // the packet ID, and no properties
		part := noise.Rest(number, f.size+4)
		c.Send(rawmqtt.FrameLen(first, len(head)+len(part), head), part)
		setup.Must(t, c.Skip(1))
	}
}

// fetch connects one device, and checks and acknowledges its messages.
func (f wakingFleet) fetch(ctx context.Context, n *harness.Node, device int, noise harness.BulkNoise, afterConnack func()) error {
	conn, err := (&net.Dialer{Control: useEthernetSegments}).DialContext(ctx, "tcp", n.Plain)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	login := harness.Persistent(fmt.Sprint("d", device), 3600)
	login.KeepAlive = 1200
	request := login.Packet()
	if f.isRetained {
		request = append(request, f.subscribePacket(device)...)
	}
	_, err = conn.Write(request)
	in := bufio.NewReaderSize(conn, 32<<10)
	for got := 0; got < f.count && err == nil; {
		var kind byte
		var id []byte
		if err = conn.SetDeadline(time.Now().Add(10 * harness.Patience)); err == nil {
			kind, id, err = readFirmwarePacket(in, noise.Rest(f.image(device)*f.count+got, f.size+4))
		}
		switch {
		case err != nil:
		case kind == rawmqtt.CONNACK:
			afterConnack()
		case kind == rawmqtt.PUBLISH:
			got++
			_, err = conn.Write(append([]byte{rawmqtt.PUBACK << 4, 2}, id...))
		case kind != rawmqtt.SUBACK:
			err = fmt.Errorf("a packet of type %d", kind)
		}
	}
	if err != nil {
		return fmt.Errorf("device %d: %w", device, err)
	}
	return nil
}

// useEthernetSegments sets the segment size of a real network. With that of the loopback device, the kernel would buffer
// megabytes for each device, and hide the node's own memory use.
func useEthernetSegments(_, _ string, c syscall.RawConn) (err error) {
	failed := c.Control(func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1400) })
	return errors.Join(failed, err)
}

// readFirmwarePacket reads a packet. If it is a PUBLISH, it returns the packet ID, and compares the payload with want piece
// by piece, because thousands of whole payloads would take gigabytes.
func readFirmwarePacket(in *bufio.Reader, want []byte) (kind byte, id []byte, err error) {
	first, err := in.ReadByte()
	if err != nil {
		return 0, nil, err
	}
	size, err := binary.ReadUvarint(in)
	if kind = first >> 4; kind != rawmqtt.PUBLISH {
		want = nil
	}
	if err != nil || int(size) < len(want) {
		return 0, nil, errors.Join(err, errors.New("a short packet"))
	}
	head := make([]byte, int(size)-len(want))
	if _, err := io.ReadFull(in, head); err != nil || kind != rawmqtt.PUBLISH {
		return kind, nil, err
	}
	for len(want) > 0 {
		piece, err := in.Peek(min(len(want), in.Size()))
		if err != nil || !bytes.HasPrefix(want, piece) {
			return 0, nil, errors.Join(err, errors.New("the payload is not the next one"))
		}
		want = want[len(piece):]
		_, _ = in.Discard(len(piece)) // It cannot fail after Peek.
	}
	return kind, head[2+binary.BigEndian.Uint16(head):][:2], nil
}
