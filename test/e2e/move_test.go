//go:build linux

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// mover is a device that publishes at QoS 2, at the broker that it is pointed to.
type mover struct {
	name string
	mu   sync.Mutex
	conn *harness.Client
	side int    // 0 at the old broker, 1 at the cluster
	sent [2]int // acknowledged, by side
}

func (d *mover) point(t *testing.T, side int, to harness.Login) {
	t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conn != nil {
		_ = d.conn.Disconnect(0)
	}
	o := harness.Clean(d.name)
	o.KeepAlive, to.User, to.Pass = 0, d.name, "pw-"+d.name
	conn, err := to.Insist(t, o)
	if err != nil {
		t.Error(err)
		return
	}
	d.conn, d.side = conn, side
	d.publish(t)
}

func (d *mover) publish(t *testing.T) {
	t.Helper()
	ack, err := d.conn.PublishAcked(rawmqtt.Publish{Topic: "plant/" + d.name, QoS: 2, ID: d.conn.Next(), Payload: fmt.Append(nil, d.sent[0]+d.sent[1])})
	if err != nil || ack.Reason >= 0x80 {
		t.Errorf("%s publishes on side %d: %v %v", d.name, d.side, ack, err)
	}
	d.sent[d.side]++
}

// speakInTurn has the devices publish so many messages a second in all, until stop is called.
func speakInTurn(t *testing.T, devices []mover, rate time.Duration) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	began := time.Now()
	for i := range devices {
		all.Go(func() {
			for turn := i; !t.Failed(); turn += len(devices) {
				select {
				case <-ctx.Done():
					return
				case <-time.After(time.Until(began.Add(time.Duration(turn) * time.Second / rate))):
					devices[i].mu.Lock()
					devices[i].publish(t)
					devices[i].mu.Unlock()
				}
			}
		})
	}
	t.Cleanup(all.Wait)
	return func() { cancel(); all.Wait() }
}

// countOnce counts the messages of all devices at a broker. One that comes twice fails the test.
func countOnce(t *testing.T, address string) *atomic.Int64 {
	t.Helper()
	o := harness.Clean("counts")
	o.Version, o.KeepAlive = 4, 0 // so that the broker bounds what is in flight
	c, count, seen := harness.Login{Address: address}.Must(t, o), &atomic.Int64{}, map[string]bool{}
	c.Sub(rawmqtt.Sub("plant/#", 2))
	var reads sync.WaitGroup
	t.Cleanup(func() { _ = c.Close(); reads.Wait() })
	reads.Go(func() {
		for p, err := c.Read(time.Hour); err == nil; p, err = c.Read(time.Hour) {
			if key := p.Topic + "=" + string(p.Payload); seen[key] {
				t.Errorf("%s came twice at %s", key, address)
			} else if p.Type == rawmqtt.PUBLISH {
				seen[key] = true
				count.Add(1)
			}
		}
	})
	return count
}

func awaitAllOf(t *testing.T, devices []mover, counts ...*atomic.Int64) (sent int64) {
	t.Helper()
	for i := range devices {
		sent += int64(devices[i].sent[0] + devices[i].sent[1])
	}
	for _, got := range counts {
		harness.Await(t, 4*harness.Patience, func() bool { return got.Load() == sent }, func() string { return fmt.Sprintf("%d of %d messages came", got.Load(), sent) })
	}
	return sent
}

type moveReport struct {
	Here, Away []string
	NotSeen    []string `json:"not_seen"`
	Topics     []struct {
		Old  int `json:"at_old"`
		Here int
	}
}

// TestMoveWithoutAStop follows docs/guides/migrate-live.md, with a Mosquitto whose passwords are not imported.
func TestMoveWithoutAStop(t *testing.T) {
	t.Parallel()
	harness.Need(t, "mosquitto_passwd")
	c, secure, devices := harness.NewCluster(t, harness.Options{}), harness.FreeAddress(t), make([]mover, harness.Sized(30, 5000))
	n, names, lines := c.Nodes[0], []string{}, []string{"bridge:pw-bridge\nspare:pw-spare\n"}
	for i := range devices {
		devices[i].name = fmt.Sprintf("dev%04d", i)
		names, lines = append(names, devices[i].name), append(lines, fmt.Sprintf("%s:pw-%[1]s\n", devices[i].name))
	}
	names = append(names, "spare")
	passwords, users := c.File("passwords", strings.Join(lines, "")), c.File("users", strings.Join(names, "\r\n"))
	_, err := harness.Shell(t, harness.Patience, "mosquitto_passwd", "-U", passwords)
	setup.Must(t, err)
	cert, key, ca := c.ServerCertificate()
	m := startMosquitto(t, fmt.Sprintf("set_tcp_nodelay true\nmax_inflight_messages 200\npassword_file %s\n%scertfile %s\nkeyfile %s\n", passwords, listenerLine(secure), cert, key))
	n.CLI("move", "start", "tls://"+secure, "--old-ca-file", ca, "--user", "bridge", "--password-file", c.File("pw", "pw-bridge"))
	harness.Login{Address: n.TLS, TLS: c.ClientTLS, User: "spare", Pass: "wrong"}.Hears(t, harness.BadLogin)
	there, here := countOnce(t, m.address), countOnce(t, n.Plain)
	back := func(i int) { devices[i].point(t, 0, harness.Login{Address: m.address}) }
	over := func(i int) { devices[i].point(t, 1, c.Nodes[i%3].As("")) }
	var r moveReport
	reports := func(away, come int) {
		t.Helper()
		harness.Await(t, harness.Patience, func() bool {
			c.Ask(&r, "move", "status", "--users", users)
			return slices.Equal(r.Away, names[:away]) && slices.Equal(r.Here, names[away:come]) && slices.Equal(r.NotSeen, names[come:])
		}, func() string {
			return fmt.Sprintf("%d are away, %d here, %d not seen", len(r.Away), len(r.Here), len(r.NotSeen))
		})
	}
	harness.InParallel(len(devices), 16, back)
	began, stop := time.Now(), speakInTurn(t, devices, harness.Sized[time.Duration](200, 1000))
	for group := range 3 {
		_, err := n.TryCLI("", "move", "finish")
		harness.Says(t, fmt.Sprint(err), "--force")
		from, to := group*len(devices)/3, (group+1)*len(devices)/3
		harness.InParallel(to-from, 16, func(i int) { over(from + i) })
		harness.InParallel(5, 5, back)
		reports(5, to)
		harness.InParallel(5, 5, over)
		t.Logf("%d have moved after %v: %d messages came there, %d here", to, time.Since(began), there.Load(), here.Load())
	}
	stop()
	t.Logf("%d devices moved in %v under %d messages, each once on each side", len(devices), time.Since(began), awaitAllOf(t, devices, there, here))
	c.AwaitDrained("move")
	reports(0, len(devices))
	for i := range devices {
		if got := r.Topics[i]; devices[i].sent != [2]int{got.Old, got.Here} {
			t.Fatalf("%s has sent %v, and the report says %v", names[i], devices[i].sent, got)
		}
	}
	t.Log(n.CLI("move", "status", "--users", users))
	_, err = n.TryCLI("", "move", "finish", "--users", users, "--quiet", "0s")
	harness.Says(t, fmt.Sprint(err), "spare", "--force")
	harness.Says(t, n.CLI("move", "finish", "--users", users, "--quiet", "0s", "--force"), "spare")
	n.As("spare").Hears(t, harness.BadLogin)
	m.stop()
	harness.InParallel(len(devices), 16, over)
	awaitAllOf(t, devices, here)
}
