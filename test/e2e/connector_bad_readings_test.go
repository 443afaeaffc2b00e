//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestConnectorTDengine: the mock answers 500 as taosAdapter does, both during an outage and to a request with
// a line that is older than KEEP. Only that line is set aside.
func TestConnectorTDengine(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var requests, stored atomic.Int32
		s := startHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if requests.Add(1) <= 3 || strings.Contains(string(body), " 1262304000000000000\n") {
				http.Error(w, `{"code":"internal error","message":"Timestamp data out of range"}`, http.StatusInternalServerError)
				return
			}
			stored.Add(int32(strings.Count(string(body), "\n")))
			w.WriteHeader(http.StatusNoContent)
		}))
		c := NewCluster(t, Options{Nodes: 1})
		c.setConnector("td", "from: [tele/#]\nmap: {fields: {time: payload.ts, p: payload.p float}}\n"+
			"webhook: {url: '%s/influxdb/v1/write?db=plant', format: influx, batch: 1000}", s.URL)
		p, now := speaker(t, c.Nodes[0].Plain), time.Now().Unix()
		p.Pub("tele/old", 1, false, `{"ts":1262304000,"p":1}`)
		p.pubMany(0, 100, func(i int) (string, string) { return "tele/" + strconv.Itoa(i), fmt.Sprintf(`{"ts":%d,"p":1}`, now) })
		c.drained("td")
		if r := c.refused("td"); len(r) != 1 || r[0].Topic != "tele/old" || !strings.Contains(r[0].Reason, "out of range") || stored.Load() != 100 {
			t.Errorf("%d lines are stored, and these are rejected: %+v", stored.Load(), r)
		}
	})
}

// TestConnectorPostgresBadReadings: an unset clock and a NUL lose no row and are counted, and a row without a
// partition is set aside.
func TestConnectorPostgresBadReadings(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Nodes: 1})
	n, d := c.Nodes[0], startPostgres(t, c)
	d.psql(`CREATE TABLE t (time timestamptz, source bigint, at bigint, raw jsonb, payload jsonb, UNIQUE (source, at, time)) PARTITION BY RANGE (time);
		CREATE TABLE recent PARTITION OF t FOR VALUES FROM ('2020-01-01') TO (MAXVALUE)`)
	c.setConnector("t", "from: [tele/#]\nmap: {fields: {time: {from: payload.Time, zone: Europe/Berlin, required: false}, raw: payload json}}\n%s",
		d.section(d.address, "t"))
	p := speaker(t, n.Plain)
	for _, payload := range []string{`{"Time":"2010-01-01T00:00:00"}`, `{"Time":"1970-01-01T10:27:15"}`, `{"Time":37635}`, `{"dateCode":"1\u0000"}`} {
		p.Pub("tele/a", 1, false, payload)
	}
	p.pubMany(0, 10, func(int) (string, string) { return "tele/b", "{}" })
	if s := c.drained("t"); s.Refused != 1 {
		t.Errorf("the state is %+v", s)
	}
	d.wants("SELECT count(raw), count(payload), count(*) FILTER (WHERE time > now() - interval '1 day') FROM t", "13|13|13")
	if got := n.Metric(`mqcluster_connector_unreadable_values_total{connector="t"}`); got != 4 {
		t.Errorf("%v values are counted:\n%s", got, n.CLI("connector", "show", "t"))
	}
}
