//go:build linux

package servers

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// account is all that a client knows about its broker. It never changes.
type account struct {
	name, password string // Without a password, the certificate names the user.
	address        string
	tls            *tls.Config
}

var errRefused = errors.New("the login was refused")

// login connects, and reports whether the broker had a session.
func (a account) login(ctx context.Context, c rawmqtt.Connect) (*rawmqtt.Client, bool, error) {
	client, err := rawmqtt.Dial(ctx, a.address, a.tls, 4)
	if err != nil {
		return nil, false, err
	}
	c.ClientID, c.KeepAlive, client.Timeout = a.name, cmp.Or(c.KeepAlive, 60), 30*time.Second
	if a.password != "" {
		c.Username, c.Password = &a.name, &a.password
	}
	const serverUnavailable = 3
	ack, err := client.Connect(c)
	switch {
	case err != nil:
	case ack.Reason == 0:
		return client, ack.SessionPresent, nil
	case ack.Reason == serverUnavailable:
		err = errors.New("the server is unavailable")
	default:
		err = fmt.Errorf("%w: %v", errRefused, ack)
	}
	return nil, false, errors.Join(err, client.Close())
}

// meter is a client with a persistent session. It subscribes once in its life, so it depends on that session.
type meter struct {
	account
	filter   string
	sleeps   bool // It connects only while the meters are woken.
	readOnly bool

	subscribed bool
	online     atomic.Bool
	lastReport atomic.Int64 // the number of its last acknowledged reading
	lastError  atomic.Value // a string
}

// meters are the clients of a site, with a record of the messages that they must get.
type meters struct {
	*lab
	all           []*meter
	woken, paused atomic.Bool
	sequence      atomic.Int64
	wills         atomic.Int64
	publishing    atomic.Int64 // the number of readings that are being sent

	mu sync.Mutex
	// The keys are "RECEIVER TOPIC PAYLOAD".
	owed, received map[string]bool
}

func (f *meters) record(in map[string]bool, receiver, topic string, payload []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	in[fmt.Sprintf("%s %s %s", receiver, topic, payload)] = true
}

// start runs a meter until the test ends.
func (f *meters) start(m *meter) {
	f.all = append(f.all, m)
	var running sync.WaitGroup
	f.t.Cleanup(running.Wait)
	running.Go(func() {
		for {
			select {
			case <-f.t.Context().Done():
				return
			case <-time.After(rand.N(time.Second)):
			}
			if m.sleeps && !f.woken.Load() {
				continue
			}
			err := f.serve(m)
			m.lastError.Store(fmt.Sprint(err))
			if errors.Is(err, errRefused) {
				f.t.Errorf("%s: %v", m.name, err)
				return
			}
		}
	})
}

// serve is one connection of a meter.
func (f *meters) serve(m *meter) error {
	will := &rawmqtt.Will{Topic: "data/" + m.name, Payload: []byte("gone"), QoS: 1}
	client, resumed, err := m.login(f.t.Context(), rawmqtt.Connect{Will: will})
	if err != nil {
		return err
	}
	defer client.Close()
	defer context.AfterFunc(f.t.Context(), func() { _ = client.Close() })()
	if !m.subscribed {
		if _, err := client.Subscribe(1, rawmqtt.Sub(m.filter, 1)); err != nil {
			return err
		}
		m.subscribed = true
	} else if !resumed {
		f.t.Errorf("%s has lost its session", m.name)
	}
	m.online.Store(true)
	defer m.online.Store(false)
	for !m.sleeps || f.woken.Load() {
		if err := f.report(m, client); err != nil {
			return err
		}
		if err := f.receive(m, client, time.Now().Add(time.Second)); err != nil {
			return err
		}
	}
	return client.Disconnect(0)
}

func (f *meters) report(m *meter, client *rawmqtt.Client) error {
	f.publishing.Add(1)
	if m.readOnly || f.paused.Load() {
		f.publishing.Add(-1)
		return client.Ping()
	}
	defer f.publishing.Add(-1)
	n, err := f.publish(client, "backend", "data/"+m.name)
	if err == nil {
		m.lastReport.Store(n)
	}
	return err
}

// publish sends the next number. Once that is acknowledged, the receiver must get it.
func (f *meters) publish(client *rawmqtt.Client, receiver, topic string) (int64, error) {
	n := f.sequence.Add(1)
	p := rawmqtt.Publish{Topic: topic, Payload: fmt.Append(nil, n), QoS: 1, ID: uint16(n%65535 + 1)}
	_, err := client.PublishAcked(p)
	if err == nil {
		f.record(f.owed, receiver, topic, p.Payload)
	}
	return n, err
}

func (f *meters) receive(m *meter, client *rawmqtt.Client, until time.Time) error {
	for {
		p, err := client.Read(time.Until(until))
		if errors.Is(err, rawmqtt.ErrTimeout) {
			return nil
		}
		if err != nil {
			return err
		}
		if !m.readOnly && !strings.HasSuffix(p.Topic, "/"+m.name) {
			f.t.Errorf("%s got %v, which the ACL file does not allow", m.name, p)
		}
		if string(p.Payload) == "gone" {
			f.wills.Add(1)
		}
		f.record(f.received, m.name, p.Topic, p.Payload)
		if err := client.Ack(p); err != nil {
			return err
		}
	}
}

func (f *meters) awaitEach(what string, is func(*meter) bool) {
	f.t.Helper()
	f.await(what, func() error {
		if late := slices.DeleteFunc(slices.Clone(f.all), is); len(late) > 0 {
			return fmt.Errorf("not %d of %d, such as %s, whose last error is %v", len(late), len(f.all), late[0].name, late[0].lastError.Load())
		}
		return nil
	})
}

// awaitDelivery waits for every message that has been acknowledged so far, and returns their number.
func (f *meters) awaitDelivery(what string) int {
	f.t.Helper()
	f.mu.Lock()
	missing := slices.Collect(maps.Keys(f.owed))
	f.mu.Unlock()
	total := len(missing)
	f.await(what, func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		if missing = slices.DeleteFunc(missing, func(key string) bool { return f.received[key] }); len(missing) > 0 {
			return fmt.Errorf("%d of %d acknowledged messages are lost, such as %q", len(missing), total, missing[:min(5, len(missing))])
		}
		return nil
	})
	return total
}

// pause stops the readings until the next check.
func (f *meters) pause() {
	f.paused.Store(true)
	f.awaitEach("the readings stop", func(*meter) bool { return f.publishing.Load() == 0 })
}

// readingsSince returns the numbers of the acknowledged readings after a number.
func (f *meters) readingsSince(since int64) (numbers []int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for key := range f.owed {
		var topic string
		var n int64
		if _, err := fmt.Sscanf(key, "backend %s %d", &topic, &n); err == nil && n > since {
			numbers = append(numbers, n)
		}
	}
	return numbers
}
