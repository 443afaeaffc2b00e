//go:build linux

package messaging

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestConnectorTDengine: the mock answers 500 as taosAdapter does, both during an outage and to a request with
// a line that is older than KEEP. Only that line is set aside.
func TestConnectorTDengine(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var requests, stored atomic.Int32
		s := harness.StartHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if requests.Add(1) <= 3 || strings.Contains(string(body), " 1262304000000000000\n") {
				http.Error(w, `{"code":"internal error","message":"Timestamp data out of range"}`, http.StatusInternalServerError)
				return
			}
			stored.Add(int32(strings.Count(string(body), "\n")))
			w.WriteHeader(http.StatusNoContent)
		}))
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		c.SetConnector("td", "from: [tele/#]\nmap: {fields: {time: payload.ts, p: payload.p float}}\n"+
			"webhook: {url: '%s/influxdb/v1/write?db=plant', format: influx, batch: 1000}", s.URL)
		p, now := harness.ConnectPublisher(t, c.Nodes[0].Plain), time.Now().Unix()
		p.Pub("tele/old", 1, false, `{"ts":1262304000,"p":1}`)
		p.PubMany(0, 100, func(i int) (string, string) { return "tele/" + strconv.Itoa(i), fmt.Sprintf(`{"ts":%d,"p":1}`, now) })
		c.AwaitDrained("td")
		if r := c.RefusedMessages("td"); len(r) != 1 || r[0].Topic != "tele/old" || !strings.Contains(r[0].Reason, "out of range") || stored.Load() != 100 {
			t.Errorf("%d lines are stored, and these are rejected: %+v", stored.Load(), r)
		}
	})
}
