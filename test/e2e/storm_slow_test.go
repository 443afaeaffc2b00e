//go:build linux

package e2e

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// modem is a device that is slow to connect.
type modem struct {
	id       string
	from     net.IP
	password string      // of the shared user; "": anonymous
	tls      *tls.Config // nil: plain TCP
	session  bool        // uses MQTT 5 and a persistent session
}

// natAddress is one of the four addresses that modems are behind.
func natAddress(i int) net.IP { return net.IPv4(127, 0, 12, byte(1+i%4)) }

// connect tries once, and pauses for half of slow before the TLS handshake and again before
// CONNECT.
func (m modem) connect(ctx context.Context, address string, slow time.Duration) (_ *rawmqtt.Client, err error) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: m.from}, KeepAlive: -1}
	socket, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	defer func() {
		if err != nil {
			socket.Close()
		}
	}()
	conn := socket
	modemPause(ctx, slow/2)
	if m.tls != nil {
		config := m.tls.Clone()
		config.ServerName, _, _ = net.SplitHostPort(address)
		secure := tls.Client(socket, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			return nil, err
		}
		conn = secure
	}
	modemPause(ctx, slow/2)
	o := rawmqtt.Connect{Version: 4, ClientID: m.id, CleanStart: true}
	if m.session {
		o = harness.Persistent(m.id, 3600)
	}
	o.KeepAlive = 1200
	if name := harness.User; m.password != "" {
		o.Username, o.Password = &name, &m.password
	}
	raw := rawmqtt.New(conn, o.Version)
	raw.Timeout = harness.Patience
	ack, err := raw.Connect(o)
	if err == nil && ack.Reason != 0 {
		err = fmt.Errorf("refused with %d", ack.Reason)
	}
	return raw, err
}

// modemPause waits as a device does, and reports whether ctx goes on.
func modemPause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// modems are devices that connect at the same time, and retry about a second after a failure.
type modems struct {
	all   []modem
	conns []*rawmqtt.Client
}

// connect brings all of them in. to says where and how slowly one makes its next attempt.
func (f *modems) connect(t *testing.T, to func(i int) (string, time.Duration)) {
	t.Helper()
	f.close()
	t.Cleanup(f.close)
	f.conns = make([]*rawmqtt.Client, len(f.all))
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute+time.Duration(len(f.all))*20*time.Millisecond)
	defer cancel()
	var all sync.WaitGroup
	var in, failures atomic.Int64
	var why atomic.Value
	start := time.Now()
	for i, m := range f.all {
		all.Go(func() {
			for again := true; again; again = modemPause(ctx, time.Second/2+rand.N(time.Second)) {
				address, slow := to(i)
				raw, err := m.connect(ctx, address, slow)
				if err == nil {
					f.conns[i] = raw
					in.Add(1)
					return
				}
				failures.Add(1)
				why.Store(err.Error())
			}
		})
	}
	all.Wait()
	t.Logf("%d of %d devices are in after %v; %d attempts failed, the last with: %v", in.Load(), len(f.all), time.Since(start).Round(time.Millisecond), failures.Load(), why.Load())
	if in.Load() != int64(len(f.all)) {
		t.FailNow()
	}
}

func (f *modems) close() {
	for _, c := range f.conns {
		if c != nil {
			c.Close()
		}
	}
}

// fewPlaces has a node run out of places for logins: with E2E_LONG by its memory, which gives
// it 2,048, else by the key.
func fewPlaces() []string {
	if harness.Long() {
		return []string{"--limits.memory", "1GiB"}
	}
	return []string{"--limits.unauthenticated-connections", "100"}
}

// reconnectBesideTraffic has 1,000 sessions (10,000 with E2E_LONG) reconnect to a node at once, as after a load
// balancer's restart. All get back in, and 50 other clients lose no message and no connection.
func reconnectBesideTraffic(t *testing.T, n *harness.Node) {
	resuming := n.Cluster.ClientTLS.Clone()
	resuming.ClientSessionCache = tls.NewLRUClientSessionCache(0)
	var fleet modems
	for i := range harness.Scaled(1000) {
		fleet.all = append(fleet.all, modem{fmt.Sprint("storm", i), natAddress(i), harness.Password, resuming, true})
	}
	atOnce := func(int) (string, time.Duration) { return n.TLS, 0 }
	fleet.connect(t, atOnce)
	defer fleet.close()
	w := work(n, t, 25)
	harness.Await(t, harness.Patience, func() bool { return w.received.Load() > 500 }, func() string { return "the other clients receive nothing" })
	before := w.cut()
	fleet.connect(t, atOnce)
	during := w.cut()
	w.end(t)
	t.Logf("p99 of %d messages meanwhile %v (max %v), before %v; %.0f connections closed to make room", len(during),
		quantile(during, .99), quantile(during, 1), quantile(before, .99), n.Metric("mqcluster_listener_refused_total"))
}

// TestStormAfterFailover begins with a reconnect storm on a healthy node. Then 400 devices (10,000 with E2E_LONG) lose
// that node. They are behind four addresses, share a user and take 1 to 8 s to connect, and 1% have a wrong password.
// All others get back in, and no address is banned.
func TestStormAfterFailover(t *testing.T) {
	t.Parallel()
	size, staleTries := 400, 1
	if harness.Long() {
		size, staleTries = 10_000, 15 // longer than abuse.window
	}
	c := harness.NewCluster(t, harness.Options{Flags: fewPlaces()})
	lost, others := c.Nodes[0], c.Nodes[1:]
	reconnectBesideTraffic(t, lost)
	slowly := func(int) (string, time.Duration) {
		return others[rand.N(len(others))].TLS, time.Second + rand.N(7*time.Second)
	}
	var fleet modems
	for i := range size - size/100 {
		fleet.all = append(fleet.all, modem{fmt.Sprint("modem", i), natAddress(i), harness.Password, c.ClientTLS, false})
	}
	fleet.connect(t, func(int) (string, time.Duration) { return lost.TLS, 0 })

	lost.Kill()
	ctx, stop := context.WithCancel(t.Context())
	var stale sync.WaitGroup
	defer stale.Wait()
	defer stop()
	var refused atomic.Int64
	for i := range size / 100 {
		m := modem{fmt.Sprint("stale", i), natAddress(i), fmt.Sprint("old password ", i%3), c.ClientTLS, false}
		stale.Go(func() {
			for again := true; again; again = modemPause(ctx, time.Second) {
				address, slow := slowly(i)
				if raw, err := m.connect(ctx, address, slow); err == nil {
					t.Errorf("%s got in with a wrong password", m.id)
					raw.Close()
				}
				refused.Add(1)
			}
		})
	}
	fleet.connect(t, slowly)
	harness.Await(t, 5*time.Minute, func() bool { return refused.Load() >= int64(staleTries*size/100) }, func() string { return "the stale devices get no answer" })

	for i, raw := range fleet.conns {
		if err := raw.Ping(); err != nil {
			t.Fatalf("%s did not stay in: %v", fleet.all[i].id, err)
		}
	}
	for _, n := range others {
		if bans := n.CLI("ban", "list"); strings.Contains(bans, "127.0.12.") {
			t.Errorf("node %s has bans:\n%s", n.ID, bans)
		}
		t.Logf("node %s: %.0f MiB resident", n.ID, n.Metric("process_resident_memory_bytes")/(1<<20))
	}
}

// TestSlowDevices has devices do at a node what they can do at Mosquitto.
func TestSlowDevices(t *testing.T) {
	t.Parallel()
	n := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: fewPlaces()}).Nodes[0]
	brokers := map[string]string{"mqcluster": n.Plain, "mosquitto": startMosquitto(t, "").address}
	// Not parallel subtests: of those only as many run as there are cores.
	var all sync.WaitGroup
	for name, address := range brokers {
		all.Go(func() { t.Run(name+" takes a late CONNECT", func(t *testing.T) { lateConnect(t, address) }) })
		all.Go(func() { t.Run(name+" takes a slow site", func(t *testing.T) { slowSite(t, address) }) })
	}
	all.Wait()
	for name, address := range brokers {
		t.Run(name+" leaves a sleeper alone", func(t *testing.T) { sleeperGetsNoProbes(t, address) })
	}
}

func lateConnect(t *testing.T, address string) {
	late := 12 * time.Second
	if harness.Long() {
		late = time.Minute
	}
	f := modems{all: []modem{{id: "late", from: natAddress(1)}}}
	f.connect(t, func(int) (string, time.Duration) { return address, late })
}

// slowSite is more devices than the node has places, which each need 3 s for their CONNECT.
func slowSite(t *testing.T, address string) {
	var f modems
	for i := range harness.Scaled(300) {
		f.all = append(f.all, modem{id: fmt.Sprint("slow", i), from: natAddress(0)})
	}
	f.connect(t, func(int) (string, time.Duration) { return address, 3 * time.Second })
}

// sleeperGetsNoProbes checks that the kernel has no timer running on the broker's end of an
// idle connection, so that nothing is sent to the device.
func sleeperGetsNoProbes(t *testing.T, address string) {
	raw, err := modem{id: "sleeper", from: natAddress(2)}.connect(t.Context(), address, 0)
	setup.Must(t, err)
	defer raw.Close()
	hex := func(address string) string {
		a := netip.MustParseAddrPort(address)
		ip := a.Addr().As4()
		return fmt.Sprintf("%02X%02X%02X%02X:%04X", ip[3], ip[2], ip[1], ip[0], a.Port())
	}
	ends, timer := hex(address)+" "+hex(raw.Conn.LocalAddr().String()), "not found"
	harness.Await(t, harness.Patience, func() bool {
		table := harness.FileContent(t, "/proc/net/tcp")
		for line := range strings.Lines(string(table)) {
			if strings.Contains(line, ends) {
				timer = strings.Fields(line)[5]
			}
		}
		return strings.HasPrefix(timer, "00:")
	}, func() string { return "the timer of the broker's socket is " + timer + "; 02 is TCP keep-alive" })
}
