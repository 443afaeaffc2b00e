//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
)

func siteUsers() []string { return []string{"app", "fleet", "meters", "newcomer", "target"} }

// plainToTLS speaks plain MQTT to a TLS port, more often than abuse.scan_limit.
func plainToTLS(t *testing.T, address, to string) {
	t.Helper()
	for range 500 {
		harness.SiteDevice{Address: address, ID: "plain"}.Connect(t, to)
	}
}

// siteBroker is three nodes, or three times the same Mosquitto.
type siteBroker struct {
	plain [3]string
	tls   string // of the second
}

func newSiteCluster(t *testing.T) (*harness.Cluster, siteBroker) {
	t.Helper()
	// The test waits for stalled handshakes to time out.
	c := harness.NewCluster(t, harness.Options{Flags: append([]string{"--limits.connect-timeout", "10s"}, harness.CheapHashes...)})
	for _, name := range siteUsers() {
		c.AddUser(name, harness.SitePassword)
	}
	return c, siteBroker{[3]string{c.Nodes[0].Plain, c.Nodes[1].Plain, c.Nodes[2].Plain}, c.Nodes[1].TLS}
}

func newSiteMosquitto(t *testing.T, c *harness.Cluster) siteBroker {
	t.Helper()
	harness.Need(t, "mosquitto_passwd")
	cert, key, _ := c.Certificate("app")
	passwords, secure := c.File("passwd", strings.Join(siteUsers(), ":"+harness.SitePassword+"\n")+":"+harness.SitePassword+"\n"), harness.FreeAddress(t)
	if out, err := exec.CommandContext(t.Context(), "mosquitto_passwd", "-U", passwords).CombinedOutput(); err != nil {
		t.Fatalf("mosquitto_passwd: %v: %s", err, out)
	}
	m := startMosquitto(t, "password_file "+passwords+"\n"+listenerLine(secure)+"certfile "+cert+"\nkeyfile "+key+"\n")
	return siteBroker{[3]string{m.address, m.address, m.address}, secure}
}

// TestSitesAreServed has misconfigured devices beside correct ones, under the default abuse limits.
func TestSitesAreServed(t *testing.T) {
	t.Parallel()
	c, cluster := newSiteCluster(t)
	var stalled []net.Conn
	for range 400 {
		if conn := (harness.SiteDevice{Address: "127.23.6.1"}).Dial(t, cluster.tls); conn != nil {
			stalled = append(stalled, conn)
		}
	}
	for name, b := range map[string]siteBroker{"mqcluster": cluster, "mosquitto": newSiteMosquitto(t, c)} {
		t.Run(name+"/a working site has devices without TLS", b.workingSite)
		t.Run(name+"/a new site has one", b.newSite)
		t.Run(name+"/handshakes are given up", b.abandonedHandshakes)
		t.Run(name+"/a stale password", b.stalePassword)
		t.Run(name+"/many wrong credentials", b.manyWrong)
	}
	for _, conn := range stalled {
		_ = conn.SetReadDeadline(time.Now().Add(2 * harness.Patience))
		_, _ = io.Copy(io.Discard, conn) // until the node has had enough
	}
	harness.SiteDevice{Address: "127.23.6.1", ID: "after-the-stall", User: "app", Password: harness.SitePassword}.Enters(t, cluster.plain[1], 1)
	if out := c.Nodes[1].CLI("ban", "list"); strings.Count(out, "127.23.") != strings.Count(out, "127.23.8.1/32") {
		t.Errorf("only the new site may be listed:\n%s", out)
	}
}

func (b siteBroker) workingSite(t *testing.T) {
	for _, d := range []harness.SiteDevice{{Address: "127.23.7.1", ID: "named", User: "app", Password: harness.SitePassword}, {Address: "127.23.7.2", ID: "anonymous"}} {
		working := d.Enters(t, b.plain[0], 1)
		plainToTLS(t, d.Address, b.tls)
		for i, to := range b.plain {
			d.ID += fmt.Sprint(i)
			d.Enters(t, to, 1)
		}
		if err := working.Ping(); err != nil {
			t.Errorf("%v is disconnected: %v", d, err)
		}
	}
}

func (b siteBroker) newSite(t *testing.T) {
	plainToTLS(t, "127.23.8.1", b.tls)
	for i, to := range b.plain {
		harness.SiteDevice{Address: "127.23.8.1", ID: fmt.Sprint("first", i), User: "app", Password: harness.SitePassword}.Enters(t, to, 1)
	}
}

func (b siteBroker) abandonedHandshakes(t *testing.T) {
	d := harness.SiteDevice{Address: "127.23.5.1", ID: "modem", User: "app", Password: harness.SitePassword}
	for range 500 {
		if conn := d.Dial(t, b.tls); conn != nil {
			_, _ = conn.Write([]byte{22, 3, 1, 0, 200, 1}) // the start of a ClientHello
			_ = conn.(*net.TCPConn).CloseWrite()
			harness.AwaitClosed(t, conn, harness.Patience)
			conn.Close()
		}
	}
	d.Enters(t, b.plain[1], 1)
}

// stalePassword has devices with addresses of their own, and then all behind one.
func (b siteBroker) stalePassword(t *testing.T) {
	for _, addresses := range []int{50, 1} {
		for i := range 50 {
			for stale := range 5 {
				harness.SiteDevice{Address: fmt.Sprint("127.23.1.", 1+stale%addresses), ID: fmt.Sprint("stale", stale), User: "fleet", Password: "old"}.IsRefused(t, b.plain[0], 1)
			}
			harness.SiteDevice{Address: fmt.Sprint("127.23.1.", 1+i%addresses), ID: fmt.Sprint("good", addresses, i), User: "fleet", Password: harness.SitePassword}.Enters(t, b.plain[0], 1)
		}
	}
}

func (b siteBroker) manyWrong(t *testing.T) {
	var wrong sync.WaitGroup
	for i := range 60 {
		wrong.Go(func() {
			harness.SiteDevice{Address: "127.23.2.1", ID: fmt.Sprint("bad", i), User: "meters", Password: fmt.Sprint("old", i)}.IsRefused(t, b.plain[i%3], 2)
		})
	}
	for i := range 150 {
		wrong.Go(func() {
			harness.SiteDevice{Address: "127.23.3.1", ID: fmt.Sprint("lost", i), User: fmt.Sprint("nobody", i), Password: "x"}.IsRefused(t, b.plain[i%3], 2)
		})
	}
	wrong.Wait()
	for i := range 30 {
		harness.SiteDevice{Address: "127.23.2.1", ID: fmt.Sprint("meter", i), User: "meters", Password: harness.SitePassword}.Enters(t, b.plain[i%3], 2)
	}
	harness.SiteDevice{Address: "127.23.3.1", ID: "newcomer", User: "newcomer", Password: harness.SitePassword}.Enters(t, b.plain[0], 2)
}
