package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const (
	keepAlive      = 60 * time.Second
	connectTimeout = 30 * time.Second // from dialling until the CONNACK
)

// habits are the intervals of a fleet's devices.
type habits struct {
	Arrival            time.Duration // all devices first connect within it
	Interval           time.Duration // between two readings of a device
	RetryMin, RetryMax time.Duration // the wait before another attempt to connect
}

// usualHabits are those of a real site if speed is 1.
func usualHabits(speed int) habits {
	second := time.Second / time.Duration(speed)
	return habits{Arrival: 10 * second, Interval: 60 * second, RetryMin: second, RetryMax: 5 * second}
}

// quietDevice is a client with a persistent session, a will and one subscription. It either sends
// readings, or is the collector, which receives those of its load process. It has one goroutine,
// and a smaller buffer than rawmqtt.Client, because a hundred thousand share the broker's machine.
type quietDevice struct {
	g          *generator
	index      int
	id, filter string
	collector  bool

	accepted, subscribed bool // at any time so far
	due                  time.Time
	sequence             uint32
	unacknowledged       *rawmqtt.Publish

	conn     net.Conn
	shared   atomic.Value // conn, for other goroutines
	buffer   []byte
	unread   []byte // the part of buffer that is not yet parsed
	acks     []byte // sent before the next read
	lastSent time.Time
}

// run keeps the device connected until the context ends.
func (d *quietDevice) run(ctx context.Context, delay time.Duration) {
	h := d.g.Habits
	for node := d.index % len(d.g.Addrs); pause(ctx, delay) == nil; node = rand.N(len(d.g.Addrs)) {
		d.visit(ctx, node)
		delay = h.RetryMin + rand.N(h.RetryMax-h.RetryMin)
	}
}

// visit connects to a node, and returns when the connection has failed.
func (d *quietDevice) visit(ctx context.Context, node int) {
	d.g.ledger.countAttempt()
	deadline := time.Now().Add(connectTimeout)
	// Each device has its own source address, so the ephemeral ports do not run out.
	source := &net.TCPAddr{IP: net.IPv4(127, byte(1+d.g.Number), byte(d.index/250), byte(1+d.index%250))}
	dialer := net.Dialer{Deadline: deadline, LocalAddr: source, KeepAlive: -1, Control: sharePorts}
	conn, err := dialer.DialContext(ctx, "tcp", d.g.Addrs[node])
	if err != nil {
		d.g.ledger.fail(err)
		return
	}
	defer conn.Close()
	attempt := d.g.ledger.attempt(node, d.collector)
	d.conn, d.unread, d.acks = conn, nil, nil
	d.shared.Store(conn)
	if err := d.logIn(deadline); err != nil {
		d.g.ledger.fail(err)
		return
	}
	d.g.ledger.connect(attempt)
	_ = d.serve() // the device connects again whatever the cause
	d.g.ledger.disconnect(attempt)
}

// drop closes the device's connection without a DISCONNECT, so that its will is published.
func (d *quietDevice) drop() {
	if conn, ok := d.shared.Load().(net.Conn); ok {
		_ = conn.Close() // It may have ended already.
	}
}

// logIn sends the CONNECT, and subscribes unless the session has the subscription.
func (d *quietDevice) logIn(deadline time.Time) error {
	will := &rawmqtt.Will{Topic: "status/" + d.id, Payload: []byte("offline"), QoS: 1}
	connect := rawmqtt.Connect{ClientID: d.id, KeepAlive: uint16(keepAlive / time.Second), Will: will}
	if users := d.g.Accounts.Users; users != nil && !d.collector {
		connect.Username, connect.Password = &users[d.index][0], &users[d.index][1]
	}
	ack, err := d.request(connect.Packet(), rawmqtt.CONNACK, deadline)
	if err != nil {
		return err
	}
	if ack.Reason != 0 {
		return fmt.Errorf("refused with code %d", ack.Reason)
	}
	if d.accepted && !ack.SessionPresent {
		d.g.ledger.loseSession()
		d.subscribed = false
	}
	if d.accepted = true; d.subscribed {
		return nil
	}
	subscribe := rawmqtt.SubscribePacket(4, 1, nil, rawmqtt.Sub(d.filter, 1))
	if ack, err = d.request(subscribe, rawmqtt.SUBACK, time.Now().Add(keepAlive)); err != nil {
		return err
	}
	if d.subscribed = len(ack.Reasons) == 1 && ack.Reasons[0] == 1; !d.subscribed {
		return fmt.Errorf("the subscription was answered with %v", ack.Reasons)
	}
	return nil
}

// serve sends readings and pings until the connection fails, or an answer takes a whole keep alive.
func (d *quietDevice) serve() error {
	for {
		if d.unacknowledged != nil {
			packet := d.unacknowledged.Packet(4)
			d.unacknowledged.Dup = true
			if _, err := d.request(packet, rawmqtt.PUBACK, time.Now().Add(keepAlive)); err != nil {
				return err
			}
			d.g.ledger.acknowledge(d.index)
			d.unacknowledged = nil
		}
		// A reading that falls due while the device is offline or waiting is not taken.
		for now := time.Now(); !d.collector && d.due.Before(now); {
			d.due = d.due.Add(d.g.Habits.Interval)
		}
		wake := d.lastSent.Add(keepAlive)
		reading := !d.collector && !d.due.After(wake)
		if reading {
			wake = d.due
		}
		_, err := d.await(0, wake)
		switch {
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return err
		case reading:
			d.takeReading()
		default:
			if _, err := d.request([]byte{rawmqtt.PINGREQ << 4, 0}, rawmqtt.PINGRESP, time.Now().Add(keepAlive)); err != nil {
				return err
			}
		}
	}
}

func (d *quietDevice) takeReading() {
	if payload := d.g.ledger.newReading(d.index, time.Now()); payload != nil {
		d.sequence++
		d.unacknowledged = &rawmqtt.Publish{Topic: fmt.Sprintf("readings/%d/%d", d.g.Number, d.index), Payload: payload,
			QoS: 1, ID: uint16(2 + d.sequence%60000)}
	}
}

func (d *quietDevice) send(packets []byte) error {
	d.lastSent = time.Now()
	_, err := d.conn.Write(packets)
	return err
}

func (d *quietDevice) request(packet []byte, answer byte, deadline time.Time) (*rawmqtt.Packet, error) {
	if err := d.send(packet); err != nil {
		return nil, err
	}
	return d.await(answer, deadline)
}

// await reads until a packet of the given type arrives. It records and acknowledges messages meanwhile.
func (d *quietDevice) await(kind byte, deadline time.Time) (*rawmqtt.Packet, error) {
	if err := d.conn.SetReadDeadline(deadline); err != nil {
		return nil, err
	}
	for {
		frame, err := d.nextFrame()
		if err != nil {
			return nil, err
		}
		p, err := rawmqtt.Parse(frame, 4)
		if err != nil || p.Type == kind {
			return p, err
		}
		if p.Type == rawmqtt.PUBLISH {
			d.g.ledger.receive(p.Payload, time.Now())
			d.acks = append(d.acks, rawmqtt.AckPacket(4, rawmqtt.PUBACK, p.ID, 0)...)
		}
	}
}

// nextFrame returns a packet that is valid until the next call.
func (d *quietDevice) nextFrame() ([]byte, error) {
	for {
		if frame, err := rawmqtt.SplitFrame(d.unread); frame != nil || err != nil {
			d.unread = d.unread[len(frame):]
			return frame, err
		}
		if len(d.acks) > 0 {
			if err := d.send(d.acks); err != nil {
				return nil, err
			}
			d.acks = d.acks[:0]
		}
		kept := copy(d.buffer, d.unread)
		if kept == len(d.buffer) {
			return nil, errors.New("a packet is larger than any that the device expects")
		}
		n, err := d.conn.Read(d.buffer[kept:])
		if d.unread = d.buffer[:kept+n]; err != nil {
			return nil, err
		}
	}
}
