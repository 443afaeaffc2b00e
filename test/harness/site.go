//go:build linux

package harness

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// SiteOptions is the size of a Site.
type SiteOptions struct {
	// Devices stay connected, have a last will, and send a reading every Period. Every third takes a new client ID for each
	// connection.
	Devices int
	Period  time.Duration
	// Sleepers all wake within the same second, every ten, to send one message.
	Sleepers int
	// ScriptPause is the pause of a script that connects, publishes and disconnects in a loop.
	ScriptPause time.Duration
	// Balancer puts a load balancer before the nodes. Without it, the clients try the nodes in turn.
	Balancer bool
}

// SmallSite is cheap enough for the background of any test.
var SmallSite = SiteOptions{Devices: 9, Period: 2 * time.Second, Sleepers: 10, ScriptPause: time.Second}

// Site is the ordinary traffic of a site, as the background of a fault. Besides the clients of SiteOptions, it has concurrent
// workers that process each device's readings in order, and a monitor of the wills. Its topics begin with site/.
type Site struct {
	Workers *Workers
	options SiteOptions
	clients *clientGroup

	mu      sync.Mutex
	devices []siteDevice
	harm    SiteHarm
}

type siteDevice struct {
	acked int       // how many readings were acknowledged
	due   time.Time // when the next one is due
}

// SiteHarm is what the devices of a Site have suffered.
type SiteHarm struct {
	Wait        time.Duration  // the longest time from when a reading was due to its acknowledgement
	Disconnects map[string]int // by node
	Wills       int
}

// StartSite starts a Site on the present nodes, and returns when each device has had a reading acknowledged.
func (c *Cluster) StartSite(o SiteOptions) *Site {
	c.Running()[0].CLI("share", "set", "site", "--strategy", "topic")
	g := newClientGroup(c)
	s := &Site{options: o, clients: g, devices: make([]siteDevice, o.Devices), harm: SiteHarm{Disconnects: map[string]int{}}}
	if o.Balancer {
		g.startBalancer()
	}
	s.Workers = g.startWorkers(WorkerOptions{Filter: "$share/site/site/readings/#", Count: 3, Window: 10, Parallel: 10,
		Work: func(string) (time.Duration, JobEnd) { return 200 * time.Millisecond, JobDone }})
	g.keepRunning(0, time.Second, s.watchWills)
	for i := range o.Devices {
		s.devices[i].due = time.Now().Add(o.Period * time.Duration(i) / time.Duration(o.Devices))
		g.keepRunning(i, time.Second, func(turn int) { s.runDevice(i, turn) })
	}
	for i := range o.Sleepers {
		wake := time.Now().Add(time.Second * time.Duration(i) / time.Duration(o.Sleepers))
		g.keepRunning(i, 0, func(turn int) {
			if g.sleep(time.Until(wake)) {
				s.sendOne(fmt.Sprint("site-sleeper", i), turn)
			}
			wake = wake.Add(time.Since(wake).Truncate(10*time.Second) + 10*time.Second)
		})
	}
	g.keepRunning(0, o.ScriptPause, func(turn int) { s.sendOne("site-script", turn) })
	Await(c.T, Patience+o.Period, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return !slices.ContainsFunc(s.devices, func(d siteDevice) bool { return d.acked == 0 })
	}, func() string { return "the site does not start" })
	s.TakeHarm()
	return s
}

func (s *Site) sendOne(client string, turn int) {
	s.clients.session(turn, Clean(client), func(_ *Node, conn *rawmqtt.Client) {
		if _, err := conn.PublishAcked(rawmqtt.Publish{Topic: "site/" + client, QoS: 1, ID: 1, Payload: []byte("1")}); err == nil {
			_ = conn.Disconnect(0) // The connection ends in any case.
		}
	})
}

// runDevice is one connection of a device. A reading is "DEVICE.NUMBER", and is repeated until it is acknowledged.
func (s *Site) runDevice(i, turn int) {
	o := Persistent(fmt.Sprint("site-device", i), 3600)
	if i%3 == 2 {
		o = Clean(fmt.Sprint("site-device", i, "-", turn))
	}
	o.KeepAlive, o.Will = 300, &rawmqtt.Will{Topic: fmt.Sprint("site/state/", i), Payload: []byte("offline"), QoS: 1}
	s.clients.session(turn, o, func(n *Node, conn *rawmqtt.Client) {
		for s.sendReading(i, conn) {
			continue
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.harm.Disconnects[n.ID]++
	})
}

func readingOf(device, number int) string { return fmt.Sprintf("%d.%06d", device, number) }

// sendReading waits until the device's next reading is due, and sends it. It returns false if the connection has ended.
func (s *Site) sendReading(i int, conn *rawmqtt.Client) bool {
	s.mu.Lock()
	d := s.devices[i]
	s.mu.Unlock()
	if wait := time.Until(d.due); wait > 0 {
		if _, err := conn.Read(wait); !errors.Is(err, rawmqtt.ErrTimeout) { // The only packet that can come is DISCONNECT.
			return false
		}
	}
	ack, err := conn.PublishAcked(rawmqtt.Publish{Topic: fmt.Sprint("site/readings/", i), QoS: 1, ID: 1, Payload: []byte(readingOf(i, d.acked))})
	if err != nil || ack.Reason >= 0x80 {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	waited, period := time.Since(d.due), s.options.Period
	s.harm.Wait, s.devices[i] = max(s.harm.Wait, waited), siteDevice{d.acked + 1, d.due.Add(waited.Truncate(period) + period)}
	return true
}

// watchWills is one connection of the monitor, whose persistent session misses no will.
func (s *Site) watchWills(turn int) {
	o := Persistent("site-monitor", 3600)
	o.KeepAlive = 0
	s.clients.session(turn, o, func(_ *Node, conn *rawmqtt.Client) {
		conn.AutoAck = true
		for _, err := conn.Subscribe(1, rawmqtt.Sub("site/state/#", 1)); err == nil || errors.Is(err, rawmqtt.ErrTimeout); {
			var packet *rawmqtt.Packet
			if packet, err = conn.Read(time.Minute); err == nil && packet.Type == rawmqtt.PUBLISH {
				s.mu.Lock()
				s.harm.Wills++
				s.mu.Unlock()
			}
		}
	})
}

// TakeHarm returns what the devices have suffered since the last call, including the waits that are not over.
func (s *Site) TakeHarm() SiteHarm {
	s.mu.Lock()
	defer s.mu.Unlock()
	harm := s.harm
	for _, d := range s.devices {
		harm.Wait = max(harm.Wait, time.Since(d.due))
	}
	s.harm = SiteHarm{Disconnects: map[string]int{}}
	return harm
}

// SetCutOff sets whether the clients are kept from all nodes, as by a dead load balancer.
func (s *Site) SetCutOff(isCutOff bool) { s.clients.setCutOff(isCutOff) }

// Finish fails the test unless the workers do every reading that is acknowledged by now, each device's in order. It then
// stops the site.
func (s *Site) Finish() {
	t := s.clients.t
	t.Helper()
	defer s.clients.stop()
	missing := map[string]bool{}
	s.mu.Lock()
	for i, d := range s.devices {
		for number := range d.acked {
			missing[readingOf(i, number)] = true
		}
	}
	s.mu.Unlock()
	var done []string
	Await(t, 2*Patience, func() bool {
		done, _ = s.Workers.Result()
		for _, job := range done {
			delete(missing, job)
		}
		return len(missing) == 0
	}, func() string {
		return fmt.Sprintf("the site's workers have not done %v", slices.Sorted(maps.Keys(missing)))
	})
	if overtaken := OvertakenJobs(done); len(overtaken) > 0 {
		t.Errorf("the site's readings %v were done after later ones", overtaken)
	}
}

// OvertakenJobs returns the jobs that come after a later one of their key. A job is "KEY.NUMBER", with numbers of one width.
func OvertakenJobs(done []string) (overtaken []string) {
	last := map[string]string{}
	for _, job := range done {
		key, _, _ := strings.Cut(job, ".")
		if job < last[key] {
			overtaken = append(overtaken, job)
		}
		last[key] = max(last[key], job)
	}
	return overtaken
}
