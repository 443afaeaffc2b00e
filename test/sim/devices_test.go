package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// withDevices adds devices to half of the plans. They are drawn from a source of their
// own, so that a seed keeps the rest of its plan.
func (p *plan) withDevices() {
	r := rand.New(rand.NewPCG(p.seed, 3))
	if r.IntN(2) == 0 {
		w := crew{Rand: r, load: p.load}
		w.devices()
		p.load = w.load
	}
}

// devices say that they are online, and a will says that they are not. Somebody hears
// both in the order of the log: who takes everything with QoS 0.
func (w *crew) devices() {
	for i := range 1 + w.IntN(3) {
		d := transcript.DeviceConfig{
			Endpoint: w.endpoint(), Name: fmt.Sprintf("d%d", i), State: fmt.Sprintf("device/%d/state", i), Value: fmt.Sprintf("device/%d/value", i),
			QoS: byte(w.IntN(2)), Expiry: []uint32{0, 0, 3600}[w.IntN(3)], Stay: between(w.Rand, 50*time.Millisecond, 500*time.Millisecond),
		}
		d.Roam = w.IntN(2) == 0
		for range 5 {
			d.Ends = append(d.Ends, transcript.End(w.IntN(5)))
		}
		w.load.devices = append(w.load.devices, d)
	}
	for qos := range byte(2) {
		w.listen(transcript.SubscriberConfig{
			Endpoint: w.endpoint(), Name: fmt.Sprintf("viewer%d", qos), Expiry: 3600, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("device/#", qos)},
		}, act(w.IntN(2)))
	}
}

// calm is for how long devices come and go after the last fault has left no trace.
const calm = time.Second

// settle has the devices stay, reads what is retained of them, and sends them home.
func (w *crowd) settle() error {
	time.Sleep(faultGrace + calm)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var errs []error
	for _, d := range w.devices {
		errs = append(errs, d.Settle(ctx))
	}
	time.Sleep(willLate) // wills that are due, and those that must not come
	errs = append(errs, w.readStates())
	ctx, gone := context.WithTimeout(context.Background(), patience)
	defer gone()
	for _, d := range w.devices {
		errs = append(errs, d.Stop(ctx))
	}
	return errors.Join(errs...)
}

// readStates reads on every node what is retained of the devices.
func (w *crowd) readStates() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	errs := make([]error, len(nodes()))
	var all sync.WaitGroup
	for i, n := range nodes() {
		cfg := transcript.RetainedReaderConfig{Endpoint: transcript.Endpoint{Addresses: []string{n}, Timeout: 2 * time.Second, Dial: w.c.dial}, Name: "last-" + n, QoS: 1}
		for _, d := range w.c.plan.load.devices {
			cfg.Topics = append(cfg.Topics, d.State, d.Value)
		}
		all.Go(func() { errs[i] = transcript.ReadRetained(ctx, w.c.rec, cfg) })
	}
	all.Wait()
	return errors.Join(errs...)
}
