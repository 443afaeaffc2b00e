package transcript

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// DeviceConfig says what a Device does.
type DeviceConfig struct {
	Endpoint
	// Name is that of the transcript and the client id.
	Name string
	// State is the topic of "offline", the will, and of "online"; Value that of what
	// it measures, which it sends last before it leaves.
	State, Value string
	QoS          byte   // of the will; "online" has 0 and 1 in turn, values have 0
	Expiry       uint32 // of the session, in seconds
	// Stay is about how long a connection lasts; 0 means 300 ms.
	Stay time.Duration
	// Ends are taken in turn; none means all.
	Ends []End
}

// Device is a recorded client of the pattern that most fleets have: a retained will
// without a delay says "offline", a retained message after each CONNACK "online".
// Whatever ends its connection, it comes back at once.
type Device struct {
	driver
	cfg  DeviceConfig
	rec  *Recorder
	now  *client         // of the newest connection
	old  func(came bool) // tells a connection that the next one has come, or does not; nil for none
	seq  int
	kept sync.WaitGroup // connections that were taken over

	restless context.Context //nolint:containedctx // it ends with Settle
	settle   context.CancelFunc
	settled  chan struct{} // closed when it is there and stays
	there    sync.Once
}

// StartDevice starts a goroutine that comes and goes until Settle, Stop, which leaves
// with a DISCONNECT, or the end of ctx.
func StartDevice(ctx context.Context, rec *Recorder, cfg DeviceConfig) *Device {
	cfg.Stay = cmp.Or(cfg.Stay, 300*time.Millisecond)
	if len(cfg.Ends) == 0 {
		cfg.Ends = []End{EndTakeover, EndClean, EndCut, EndWithWill, EndWait}
	}
	d := &Device{cfg: cfg, rec: rec, settled: make(chan struct{})}
	d.restless, d.settle = context.WithCancel(ctx)
	d.now = newClient(rec, cfg.Endpoint, cfg.Name, "", cfg.Expiry)
	d.now.will = &will{topic: cfg.State, qos: cfg.QoS, retain: true}
	d.driver = drive(ctx, cfg.Name, d.run)
	return d
}

// Settle has it stay connected, and returns when it is and has said so.
func (d *Device) Settle(ctx context.Context) error {
	d.settle()
	select {
	case <-d.settled:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%s does not settle: %w", d.name, context.Cause(ctx))
	}
}

func (d *Device) run(ctx context.Context) {
	defer d.settle()
	defer d.kept.Wait()
	for n := 0; d.come(ctx); n++ {
		end := d.cfg.Ends[n%len(d.cfg.Ends)]
		err := d.greet()
		if err == nil {
			err = d.remain(ctx, end)
		}
		if err == nil && ctx.Err() != nil {
			d.now.leave()
			return
		}
		if err == nil {
			err = d.end(end)
		}
		if err != nil {
			d.now.hangUp(err)
		}
	}
}

// come connects, and takes over the connection that is there, if there is one.
func (d *Device) come(ctx context.Context) bool {
	_, err := d.now.connect(ctx)
	if d.old != nil {
		d.old(err == nil)
		d.old = nil
	}
	return err == nil
}

// keep has a connection wait for the next one, which takes it over or does not come. It is
// read meanwhile: the transcript has to tell when it ended.
func (d *Device) keep(old *client) (next func(came bool)) {
	ctx, cancel := context.WithCancel(context.Background())
	taken := false
	d.kept.Go(func() {
		switch err := old.idle(ctx, 1000*time.Hour); {
		case err != nil:
			old.hangUp(err)
		case taken:
			old.cut() // it lived on, as the transcript shows
		default:
			old.leave()
		}
	})
	return func(came bool) {
		if taken = came; came {
			time.AfterFunc(old.at.Timeout, cancel)
		} else {
			cancel()
		}
	}
}

// another is a client of the same name for a connection beside that of c.
func (c *client) another() *client {
	return &client{
		rec: c.rec, at: c.at, name: c.name, id: c.id, expiry: c.expiry, clean: c.clean, will: c.will,
		conn: c.conn, attempt: c.attempt, joined: c.joined,
	}
}

// greet says that it is online.
func (d *Device) greet() error {
	return d.say("online", d.cfg.State, byte(d.now.conn%2))
}

func (d *Device) say(what, topic string, qos byte) error {
	d.seq++
	id := fmt.Sprintf("%s/%s-%d", d.cfg.Name, what, d.now.conn)
	p := rawmqtt.Publish{Topic: topic, QoS: qos, Retain: true, Payload: payload(id, 0)}
	if qos > 0 {
		p.ID = uint16(d.seq%60000 + 1)
	}
	_, err := d.now.publish(Event{Message: id, Seq: d.seq}, p)
	return err
}

// remain keeps the connection for its time, or for good.
func (d *Device) remain(ctx context.Context, end End) error {
	stay := d.now.about(d.cfg.Stay)
	if end == EndWait {
		stay *= 10 // something else may end it
	}
	leaves, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.restless, cancel)()
	if err := d.now.idle(leaves, stay); err != nil || d.restless.Err() == nil || ctx.Err() != nil {
		return err
	}
	d.there.Do(func() { close(d.settled) })
	return d.now.idle(ctx, 1000*time.Hour)
}

// end ends the connection, or leaves it to the next one to do so.
func (d *Device) end(end End) error {
	switch {
	case end == EndTakeover:
		next := d.now.another()
		d.old, d.now = d.keep(d.now), next
	case end == EndWithWill && d.now.at.Version >= 5:
		d.now.leaveWith(WithWill)
	case end == EndCut, end == EndWithWill:
		d.now.cut()
	default:
		if err := d.say("value", d.cfg.Value, 0); err != nil {
			return err
		}
		d.now.leave()
	}
	return nil
}
