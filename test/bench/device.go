package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const readingSize = 100

// devicesPerGenerator keeps a load process below a limit of 20,000 open files.
const devicesPerGenerator = 15_000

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

// accounts are the logins of a fleet's devices, which are anonymous without them.
type accounts struct {
	Users  [][]string // the name and the password of each device
	Prefix string     // what the collector's filter needs in front of the devices' topics
	// TLS gives every client a certificate. The collector then logs in too, as the first device's user.
	TLS *authorities
}

// quietShare is one load process's part of a quiet fleet.
type quietShare struct {
	Devices  int
	Habits   habits
	Accounts accounts
}

// quietShares divides the devices among as many load processes as they need.
func quietShares(devices int, addrs []string, h habits, a accounts) (all []share) {
	n := (devices + devicesPerGenerator - 1) / devicesPerGenerator
	for i := range n {
		part := &quietShare{Devices: (devices + i) / n, Habits: h, Accounts: a}
		if a.Users != nil {
			part.Accounts.Users, a.Users = a.Users[:part.Devices], a.Users[part.Devices:]
		}
		all = append(all, share{Number: i, Addrs: addrs, Quiet: part})
	}
	return all
}

// quietPopulation is the devices of a load process, without their collector.
type quietPopulation []*quietDevice

// newQuietPopulation creates the devices and starts their collector.
func newQuietPopulation(ctx context.Context, g *generator) (all quietPopulation, err error) {
	// The collectors' indexes are beyond those of the devices, and differ so that they start on different nodes.
	collector := newQuietDevice(g, devicesPerGenerator+g.Number, fmt.Sprint("collector-", g.Number),
		fmt.Sprintf("%sreadings/%d/+", g.Quiet.Accounts.Prefix, g.Number), 64<<10)
	collector.collector = true
	collector.inbox = &inbox{Name: collector.login.ClientID, Persistent: true, Streams: map[stream]*arrivals{}}
	for i := range g.Quiet.Devices {
		id, s := fmt.Sprintf("device-%d-%d", g.Number, i), stream(g.Number*devicesPerGenerator+i)
		d := newQuietDevice(g, i, id, "commands/"+id, 64)
		if users := g.Quiet.Accounts.Users; users != nil {
			d.login.Username, d.login.Password = &users[i][0], &users[i][1]
		}
		d.outbox = g.ledger.publishTo(s, fmt.Sprintf("readings/%d/%d", g.Number, i))
		collector.inbox.Streams[s] = new(arrivals)
		all = append(all, d)
	}
	if a := g.Quiet.Accounts.TLS; a != nil {
		collector.login.Username, collector.login.Password = all[0].login.Username, all[0].login.Password
		if err := issueCertificates(a, append(all, collector)); err != nil {
			return nil, err
		}
	}
	g.ledger.subscribe(collector.inbox)
	go collector.run(ctx, 0)
	return all, nil
}

func issueCertificates(a *authorities, devices []*quietDevice) error {
	certificates, err := a.issuer()
	for i := 0; i < len(devices) && err == nil; i++ {
		devices[i].tls, err = certificates.config(*devices[i].login.Username)
	}
	return err
}

func (all quietPopulation) follow(ctx context.Context, o order) error {
	if o.Start {
		for _, d := range all {
			d.due = time.Now().Add(rand.N(d.g.Quiet.Habits.Interval))
			go d.run(ctx, rand.N(d.g.Quiet.Habits.Arrival))
		}
	}
	if o.Drop {
		for _, d := range all {
			d.drop()
		}
	}
	return nil
}

// quietDevice is a client with a persistent session, a will and one subscription. It either sends
// readings, or is the collector, which receives those of its load process.
type quietDevice struct {
	client
	index          int
	outbox         *outbox
	due            time.Time
	sequence       uint32
	unacknowledged *rawmqtt.Publish
}

func newQuietDevice(g *generator, index int, id, filter string, bufferSize int) *quietDevice {
	will := &rawmqtt.Will{Topic: "status/" + id, Payload: []byte("offline"), QoS: 1}
	return &quietDevice{index: index, client: client{
		g:     g,
		login: rawmqtt.Connect{Version: 4, ClientID: id, KeepAlive: uint16(keepAlive / time.Second), Will: will},
		// Each device has its own source address, so the ephemeral ports do not run out.
		source:           net.IPv4(127, byte(1+g.Number), byte(index/250), byte(1+index%250)),
		filters:          []string{filter},
		subscribeTimeout: keepAlive,
		buffer:           make([]byte, bufferSize),
	}}
}

// run keeps the device connected until the context ends.
func (d *quietDevice) run(ctx context.Context, delay time.Duration) {
	h := d.g.Quiet.Habits
	for node := d.index % len(d.g.Addrs); pause(ctx, delay) == nil; node = rand.N(len(d.g.Addrs)) {
		d.visit(ctx, node, d.serve)
		delay = h.RetryMin + rand.N(h.RetryMax-h.RetryMin)
	}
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
			d.g.ledger.acknowledge(d.outbox)
			d.unacknowledged = nil
		}
		// A reading that falls due while the device is offline or waiting is not taken.
		for now := time.Now(); !d.collector && d.due.Before(now); {
			d.due = d.due.Add(d.g.Quiet.Habits.Interval)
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
	if payload := d.g.ledger.newMessage(d.outbox, time.Now()); payload != nil {
		d.sequence++
		d.unacknowledged = &rawmqtt.Publish{Topic: d.outbox.Topic, Payload: payload, QoS: 1, ID: uint16(2 + d.sequence%60000)}
	}
}
