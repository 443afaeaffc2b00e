//go:build linux

package dashboard

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestSiteScreenshot runs a small plant for as long as README_SCREENSHOT says, and saves its overview.
func TestSiteScreenshot(t *testing.T) {
	period, err := time.ParseDuration(os.Getenv("README_SCREENSHOT"))
	if err != nil {
		t.Skip("set README_SCREENSHOT to a duration to renew the picture")
	}
	erp := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer erp.Close()
	c := startCluster(t)
	c.cli(c.nodes[0], "acl", "set", "*", "allow both #")
	c.api(c.token("admin")).want(200, c.nodes[0], "PUT", "connectors/erp", `{"text":`+js("name: erp\nfrom: [plant/0/#]\nwebhook:\n  url: "+erp.URL)+`}`)
	devices := c.devices(480)
	setup.Must(t, devices[1].subscribe("plant/#"))
	setup.Must(t, devices[2].subscribe("plant/1/#"))

	// The plant keeps running while the browser starts, or the charts would end in a dip.
	end := time.Now().Add(period)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- runPlant(ctx, c, devices, end) }()
	defer func() {
		stop()
		setup.Must(t, <-done)
	}()
	time.Sleep(time.Until(end) - 30*time.Second)
	b := c.open(t)
	b.goTo("overview?range=10m")
	time.Sleep(time.Until(end))
	b.see(".verdict", "All 480 devices are online.")
	b.until("the chart to agree with the tile", `Math.abs(document.querySelector('[data-tile=messages] .figure').innerText
		- document.querySelector('[data-chart=messages] strong').innerText) <= 2`)
	b.shot("dashboard")
}

// runPlant publishes about 120 readings a second, and lets a device roam now and then. The load is level at end.
func runPlant(ctx context.Context, c *cluster, devices []*device, end time.Time) (err error) {
	due, sent, last := 0.0, 0, time.Now()
	for roamed := 0; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		now := time.Now()
		minutes := max(end.Sub(now).Minutes()-0.5, 0)
		due += (114 + 10*math.Cos(minutes*0.9) + 4*math.Cos(minutes*4.3)) * now.Sub(last).Seconds()
		for last = now; sent < int(due); sent++ {
			if err := devices[sent%len(devices)].publish(fmt.Sprintf("plant/%d/temperature", sent%12), `{"celsius":21.5,"humidity":48}`, false); err != nil {
				return err
			}
		}
		if roamed < sent/800 {
			roamed++
			i := 3 + roamed%(len(devices)-3) // The first ones are the subscribers.
			old := devices[i]
			if _, err := old.conn.Write(packet(0xe0)); err != nil {
				return err
			}
			_ = old.conn.Close()
			if devices[i], err = connect(c.nodes[i%3].Clients, fmt.Sprintf("dev-%05d", i), i%4 != 0); err != nil {
				devices[i] = old
				return err
			}
		}
	}
	return nil
}
