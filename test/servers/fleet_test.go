//go:build linux

package servers

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/test/support/load"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// admit creates the user dev with a password and a certificate, and returns how it connects to the addresses.
func (l *lab) admit(addresses ...string) transcript.Endpoint {
	l.t.Helper()
	l.on("a", `umask 077; printf 'name,password\ndev,\n' >users.csv; mqcluster user import users.csv --generate-passwords --dir secrets
		mqcluster acl set user:dev 'allow both #'; mqcluster cert issue dev`)
	cert, err := tls.X509KeyPair([]byte(l.on("a", "cat dev.pem")), []byte(l.on("a", "cat dev.key")))
	require.NoError(l.t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(l.on("a", "cat ca.pem")))
	at := transcript.Endpoint{
		// Few devices have Go's default key exchange, which is post-quantum.
		TLS:      &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{cert}, CurvePreferences: []tls.CurveID{tls.X25519}},
		Username: "dev", Password: l.on("a", `tail -n 1 secrets/passwords.csv | cut -d , -f 2`),
	}
	for _, address := range addresses {
		at.Addresses = append(at.Addresses, address+":8883")
	}
	return at
}

// fleet is quiet devices with last wills. They have no keep alive and send nothing, so a device whose connection is lost
// without a reset never comes back.
type fleet struct {
	*lab
	at      transcript.Endpoint
	devices []device
	// firstAccepted is the time of the first CONNACK since it was 0, in Unix nanoseconds.
	firstAccepted atomic.Int64
}

type device struct {
	connections atomic.Int64
	connectedAt atomic.Int64 // in Unix nanoseconds
	lastCommand atomic.Value // a string
}

// startFleet connects devices to the first address of at. One that loses its connection tries again within two seconds.
func (l *lab) startFleet(at transcript.Endpoint, size int) *fleet {
	l.t.Helper()
	f := &fleet{lab: l, at: at, devices: make([]device, size)}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	l.t.Cleanup(func() { cancel(); running.Wait() })
	for i := range f.devices {
		running.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case <-time.After(rand.N(2 * time.Second)):
					_ = f.serve(ctx, i) // The device tries again, whatever has failed.
				}
			}
		})
	}
	f.awaitCommand()
	return f
}

func (f *fleet) connect(ctx context.Context, c rawmqtt.Connect) (*rawmqtt.Client, error) {
	client, err := rawmqtt.Dial(ctx, f.at.Addresses[0], f.at.TLS, 4)
	if err != nil {
		return nil, err
	}
	if deadline, ok := ctx.Deadline(); ok {
		client.Timeout = time.Until(deadline)
	}
	c.Username, c.Password = &f.at.Username, &f.at.Password
	ack, err := client.Connect(c)
	if err != nil || ack.Reason != 0 {
		return nil, errors.Join(fmt.Errorf("the answer to CONNECT is %v", ack), err, client.Close())
	}
	f.firstAccepted.CompareAndSwap(0, time.Now().UnixNano())
	client.AutoAck = true
	return client, nil
}

// serve is one connection of a device. Every other device has a persistent session.
func (f *fleet) serve(ctx context.Context, i int) error {
	id := fmt.Sprint("quiet-", i)
	client, err := f.connect(ctx, rawmqtt.Connect{ClientID: id, CleanStart: i%2 == 0, Will: &rawmqtt.Will{Topic: "will/" + id, Payload: []byte("gone"), QoS: 1}})
	if err != nil {
		return err
	}
	defer client.Close()
	defer context.AfterFunc(ctx, func() { _ = client.Close() })()
	if tcp, ok := client.Conn.(*tls.Conn).NetConn().(interface{ SetKeepAlive(bool) error }); !ok || tcp.SetKeepAlive(false) != nil {
		f.t.Error("the device cannot turn off Go's TCP probes, which would find a lost connection for it")
	}
	// A device cannot know whether its last subscription was completed.
	if _, err := client.Subscribe(1, rawmqtt.Sub("command", 1)); err != nil {
		return err
	}
	d := &f.devices[i]
	d.connections.Add(1)
	d.connectedAt.Store(time.Now().UnixNano())
	for {
		p, err := client.Read(time.Hour)
		if err != nil {
			return err
		}
		if p.Type == rawmqtt.PUBLISH {
			d.lastCommand.Store(string(p.Payload))
		}
	}
}

// awaitCommand publishes a new retained command, and waits until every device has it.
func (f *fleet) awaitCommand() {
	f.t.Helper()
	command := time.Now().String()
	f.await("a command is published", func() error {
		client, err := f.connect(f.t.Context(), rawmqtt.Connect{ClientID: "commander", CleanStart: true})
		if err != nil {
			return err
		}
		client.AutoAck = false
		_, err = client.PublishAcked(rawmqtt.Publish{Topic: "command", Payload: []byte(command), QoS: 1, ID: 1, Retain: true})
		return errors.Join(err, client.Disconnect(0))
	})
	f.awaitAll("have the command", func(d *device) bool { return d.lastCommand.Load() == command })
}

func (f *fleet) awaitAll(what string, is func(*device) bool) {
	f.t.Helper()
	f.await("the devices "+what, func() error {
		missing := 0
		for i := range f.devices {
			if !is(&f.devices[i]) {
				missing++
			}
		}
		if missing > 0 {
			return fmt.Errorf("%d of %d do not", missing, len(f.devices))
		}
		return nil
	})
}

func (f *fleet) connections() (sum int64) {
	for i := range f.devices {
		sum += f.devices[i].connections.Load()
	}
	return sum
}

// lastConnection returns when the last device has connected.
func (f *fleet) lastConnection() time.Time {
	var latest int64
	for i := range f.devices {
		latest = max(latest, f.devices[i].connectedAt.Load())
	}
	return time.Unix(0, latest)
}

// undisturbed checks that no device loses its connection while something is done.
func (f *fleet) undisturbed(what string, do func()) {
	f.t.Helper()
	f.awaitCommand()
	before := f.connections()
	do()
	f.awaitCommand()
	if n := f.connections() - before; n != 0 {
		f.t.Errorf("%s: %d devices have reconnected", what, n)
	}
}

// withoutWills checks that no last will is published while something is done.
func (f *fleet) withoutWills(what string, do func()) {
	f.t.Helper()
	recorder, err := transcript.Open("")
	require.NoError(f.t, err)
	watcher, err := transcript.StartSubscriber(f.t.Context(), recorder, transcript.SubscriberConfig{
		Endpoint: f.at, Name: fmt.Sprint("wills-", time.Now().UnixNano()), Expiry: 600, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("will/#", 1)},
	})
	require.NoError(f.t, err)
	defer watcher.Stop()
	do()
	f.awaitCommand()
	require.NoError(f.t, transcript.AwaitQuiet(f.t.Context(), time.Second, watcher))
	if n := watcher.Count(); n != 0 {
		f.t.Errorf("%s: %d last wills were published", what, n)
	}
}

// traffic is quiet devices beside busy clients whose messages are judged.
type traffic struct {
	*fleet
	*load.Load
}

func (l *lab) startTraffic(at transcript.Endpoint) traffic {
	l.t.Helper()
	const quietDevices = 20
	return traffic{l.startFleet(at, quietDevices), load.Start(l.t, at)}
}

// survives makes a fault, and waits until the busy clients work and every quiet device gets a command.
func (tr traffic) survives(what string, fault func()) {
	tr.t.Helper()
	tr.awaitCommand()
	start := time.Now()
	tr.Recorder.FaultBegin(what)
	fault()
	tr.awaitCommand()
	tr.t.Logf("%s: the last quiet device has connected after %v", what, max(0, tr.lastConnection().Sub(start)).Round(100*time.Millisecond))
	tr.More(2 * time.Second)
	tr.Recorder.FaultEnd(what)
}

// finish checks that no acknowledged message was lost.
func (tr traffic) finish() {
	tr.t.Helper()
	const minAcked = 500
	tr.More(3 * time.Second)
	tr.Finish(minAcked)
}
