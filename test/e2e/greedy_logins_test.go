//go:build linux

package e2e

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// Ways to take too much by connecting and logging in.

// again runs f from n goroutines, each over and over, until ctx ends. What fails costs a
// moment, lest the peer does nothing but fail.
func (p *greedyPeer) again(ctx context.Context, n int, f func(i, round int) error) {
	p.each(ctx, n, func(i int) {
		for round := 0; ctx.Err() == nil; round++ {
			if f(i, round) != nil {
				time.Sleep(10 * time.Millisecond)
			}
		}
	})
}

// deaf is a connection that hears nothing.
type deaf struct{ net.Conn }

func (deaf) Read([]byte) (int, error) { return 0, io.EOF }

// handshakesSilent begins handshakes and leaves the node's answer where it is. They are more
// than the node's 1,024 places and one source's half of the queue.
func handshakesSilent(ctx context.Context, p *greedyPeer) error {
	p.again(ctx, 5200, func(int, int) error {
		conn, err := p.dial(ctx, p.TLS)
		if err != nil {
			return err
		}
		_ = p.secure(deaf{conn}).Handshake() // returns once the ClientHello is sent
		_, err = io.Copy(io.Discard, conn)   // until the node has had enough
		conn.Close()
		return err
	})
	return nil
}

func handshakesFast(ctx context.Context, p *greedyPeer) error {
	p.again(ctx, 50, func(int, int) error {
		conn, err := p.dialTLS(ctx, p.TLS)
		if err != nil {
			return err
		}
		p.did("handshakes")
		return conn.Close()
	})
	return nil
}

func connectsFast(ctx context.Context, p *greedyPeer) error {
	p.again(ctx, 50, func(i, _ int) error {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", i)))
		if err != nil {
			return err
		}
		return raw.Disconnect(0)
	})
	return nil
}

// takeovers has many connections with one client id, each of which ends the one before.
func takeovers(ctx context.Context, p *greedyPeer) error {
	p.again(ctx, 50, func(int, int) error {
		_, err := p.connect(ctx, harness.Persistent("greedy-one", 3600))
		return err
	})
	return nil
}

// wrongPasswords tries another password each time, so that none is remembered.
func wrongPasswords(ctx context.Context, p *greedyPeer) error {
	p.again(ctx, 50, func(i, round int) error {
		conn, err := p.dial(ctx, p.Plain)
		if err != nil {
			return err
		}
		defer conn.Close()
		o, name, wrong := harness.Clean(""), fmt.Sprintf("greedy%d", round%100), fmt.Sprint("wrong", i, round)
		o.Username, o.Password = &name, &wrong
		ack, err := rawmqtt.New(conn, 5).Connect(o)
		if err == nil {
			p.did(fmt.Sprintf("clients refused with 0x%02x", ack.Reason))
		}
		return err
	})
	return nil
}

// upgrade is the request that begins MQTT over WebSocket.
const upgrade = "GET /mqtt HTTP/1.1\r\nHost: node\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n" +
	"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"

func upgradesSilent(ctx context.Context, p *greedyPeer) error {
	p.again(ctx, 1500, func(i, _ int) error {
		conn, err := p.dial(ctx, p.WS)
		if err != nil {
			return err
		}
		defer conn.Close()
		// Every other one completes the request and says no more after it.
		if _, err := io.WriteString(conn, upgrade[:len(upgrade)-2*(i%2)]); err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, conn)
		return err
	})
	return nil
}

// framesSlow logs in over WebSocket and sends a frame of 1 MB bit by bit.
func framesSlow(ctx context.Context, p *greedyPeer) error {
	const bit = 50_000
	message := rawmqtt.Publish{Topic: "greedy/web", Payload: harness.MegabytePayload}.Packet(5)
	p.each(ctx, 500, func(i int) {
		conn, err := p.dial(ctx, p.WS)
		if err != nil {
			return
		}
		login := greedyLogin(harness.Clean(fmt.Sprint("greedy-web-", i))).Packet()
		if _, err := conn.Write(append([]byte(upgrade), webFrame(login)...)); err != nil {
			return
		}
		go func() { _, _ = io.Copy(io.Discard, conn) }()
		for rest := webFrame(message); len(rest) > bit && ctx.Err() == nil; rest = rest[bit:] {
			if _, err := conn.Write(rest[:bit]); err != nil {
				p.did("clients cut")
				return
			}
			p.did("bits of 50 kB")
			time.Sleep(200 * time.Millisecond)
		}
	})
	return nil
}

// webFrame is a binary frame of a client, whose mask is zero.
func webFrame(payload []byte) []byte {
	frame := binary.BigEndian.AppendUint64([]byte{0x82, 0x80 | 127}, uint64(len(payload)))
	return append(append(frame, 0, 0, 0, 0), payload...)
}

// middlingWills has wills as large as a CONNECT may be before the login.
func middlingWills(ctx context.Context, p *greedyPeer) error {
	return connectWithWills(ctx, p, 4, strings.Repeat("w", 60_000))
}

// connectWithWills connects many clients whose wills have count user properties with this value.
func connectWithWills(ctx context.Context, p *greedyPeer, count int, value string) error {
	will := &rawmqtt.Will{Topic: "greedy/will", QoS: 1}
	for range count {
		will.Properties = append(will.Properties, rawmqtt.User("w", value))
	}
	p.each(ctx, 400, func(i int) {
		o := harness.Clean(fmt.Sprint("greedy-", i))
		o.Will = will
		_, _ = p.connect(ctx, o)
	})
	return nil
}

// willsAtOnce has many clients with wills, and cuts them all, again and again.
func willsAtOnce(ctx context.Context, p *greedyPeer) error {
	p.again(ctx, 200, func(i, _ int) error {
		o := harness.Clean(fmt.Sprint("greedy-", i))
		o.Will = &rawmqtt.Will{Topic: "greedy/will", QoS: 1, Retain: true, Payload: harness.MegabytePayload[:10_000]}
		raw, err := p.connect(ctx, o)
		if err != nil {
			return err
		}
		return raw.Close()
	})
	return nil
}

// manySessions has a user keep 2,000 sessions with subscriptions.
func manySessions(ctx context.Context, p *greedyPeer) error {
	tail := strings.Repeat("f", 1000)
	p.each(ctx, 20, func(c int) {
		for i := 0; i < 100 && ctx.Err() == nil; i++ {
			raw, err := p.connect(ctx, harness.Persistent(fmt.Sprintf("greedy-%d-%d", c, i), 3600))
			if err != nil {
				continue
			}
			var subs []rawmqtt.Subscription
			for j := range 100 {
				subs = append(subs, rawmqtt.Sub(fmt.Sprintf("greedy/%d/%d/%d/%s", c, i, j, tail), 1))
			}
			if _, err := raw.Subscribe(1, subs...); err == nil {
				p.did("sessions with 100 filters")
			}
			_ = raw.Disconnect(0)
		}
	})
	return nil
}
