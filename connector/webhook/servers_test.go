//go:build linux

package webhook

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/sink/sinktest"
	"github.com/mqcluster/mqcluster/test/support/daemon"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

func TestTinyproxy(t *testing.T) {
	t.Parallel()
	plain, secure := serve(t, nil), serveTLS(t, nil)
	_, tlsPort, _ := net.SplitHostPort(secure.Listener.Addr().String())
	proxy := daemon.Start(t, "tinyproxy", "Listen HOST\nPort PORT\nTimeout 60\nBasicAuth plant hush\nConnectPort "+tlsPort+"\n", "-d", "-c")
	files := sinktest.Files{"ca": sinktest.CA(secure.Server), "right": "hush", "wrong": "other"}
	const file = "webhook: {url: '%s/in', timeout: 1m, proxy: 'http://plant@%s', proxy_password_file: %s}"

	_ = write(t, sinktest.Spec(t, files, file, plain.URL, proxy, "right"), "dd", "a", "1", "a", "2")
	if r := plain.requests(); len(r) != 2 || !strings.Contains(r[0].Header.Get("Via"), "tinyproxy") {
		t.Errorf("not by the proxy: %+v", r)
	}
	_ = write(t, sinktest.Spec(t, files, file, secure.URL, proxy, "right, ca_file: ca"), "d", "a", "1")
	if r := secure.requests(); len(r) != 1 || r[0].Header.Get("Proxy-Authorization") != "" {
		t.Errorf("through the tunnel: %+v", r)
	}

	_ = write(t, sinktest.Spec(t, files, file, plain.URL, proxy, "wrong"), "f", "a", "1")
	if _, err := Open(t.Context(), sinktest.Spec(t, files, file, secure.URL, proxy, "wrong, ca_file: ca"), source); err == nil || !strings.Contains(err.Error(), "proxy_password_file") {
		t.Errorf("a tunnel with a wrong password: %v", err)
	}
}

func TestInfluxDB(t *testing.T) {
	t.Parallel()
	address := daemon.InfluxDB(t)
	check := func(t *testing.T, mapping, influx, fates string, pairs []string, q string, want ...string) error {
		t.Helper()
		s := sinktest.Spec(t, nil, "map: %s\nwebhook: {url: 'http://%s/write?db=plant', timeout: 1m, format: influx, batch: 100, influx: %s}", mapping, address, influx)
		err := write(t, s, fates, pairs...)
		if q == "" {
			return err
		}
		if diff := cmp.Diff(want, daemon.InfluxQL(t, address, q)); diff != "" {
			t.Error(diff)
		}
		return err
	}
	if err := check(t, "{fields: {v: payload}}", "{}", "f", []string{"a", "1"}, ""); !strings.Contains(err.Error(), "database not found") {
		t.Errorf("without the database: %v", err)
	}
	daemon.InfluxQL(t, address, "CREATE DATABASE plant")

	t.Run("readings of one millisecond, sent twice", func(t *testing.T) {
		for range 2 {
			_ = check(t, "{fields: {v: payload}}", "{}", "ddd", []string{"p/a", "21", "p/a", "21.5", "p/b", "1e21"}, "SELECT topic, v FROM test",
				`["2026-04-03T10:00:00.000000001Z","p/a",21]`, `["2026-04-03T10:00:00.000000002Z","p/a",21.5]`, `["2026-04-03T10:00:00.000000003Z","p/b",1e+21]`)
		}
	})
	t.Run("a burst with time: received, sent twice", func(t *testing.T) {
		var pairs []string
		for i := range 2000 {
			pairs = append(pairs, "a", fmt.Sprint(i+1))
		}
		for range 2 {
			_ = check(t, "{fields: {time: received, v: payload float}}", "{measurement: burst}", strings.Repeat("d", 2000), pairs,
				"SELECT count(v), sum(v) FROM burst", `["1970-01-01T00:00:00Z",2000,2001000]`)
		}
	})
	t.Run("rows of one message", func(t *testing.T) {
		_ = check(t, "{each: payload, fields: {t: item.t}}", "{measurement: each}", "d", []string{"a", `[{"t":1},{},{"t":2}]`}, "SELECT count(t), sum(t) FROM each", `["1970-01-01T00:00:00Z",2,3]`)
	})
	t.Run("rows that would overwrite each other", func(t *testing.T) {
		const mapping = "{each: payload, fields: {time: {from: item.ts, unit: s}, name: item.name, v: item.v}}"
		pairs := []string{"a", `[{"ts":1766822400,"name":"x","v":1},{"ts":1766822400,"name":"y","v":2}]`}
		_ = check(t, mapping, "{measurement: twins}", "r", pairs, "SELECT v FROM twins")
		_ = check(t, mapping, "{measurement: twins, tags: [name]}", "d", pairs, "SELECT sum(v) FROM twins", `["1970-01-01T00:00:00Z",3]`)
	})
	t.Run("metrics of Sparkplug", func(t *testing.T) {
		const topic, tags = "spBv1.0/g/NDATA/n", "tags: [group_id, edge_node, device, metric]"
		metric := func(name string, value []byte) []byte { return sp.Metric(sp.Name(name), sp.Type(3), value) }
		pairs := []string{topic, string(sp.Payload(1766822400000, metric("a", sp.Int(7)), metric("b", sp.Int(5)), metric("a", sp.Int(8)), metric("a", sp.Int(8)), metric("a", sp.Int(7))))}
		for range 2 {
			_ = check(t, "{sparkplug: true}", "{measurement: twice, "+tags+"}", "d", pairs, "SELECT metric, value FROM twice WHERE metric = 'a'",
				`["2025-12-27T08:00:00Z","a",7]`, `["2025-12-27T08:00:00.000000001Z","a",8]`, `["2025-12-27T08:00:00.000000002Z","a",7]`)
		}
		_ = check(t, "{sparkplug: true}", "{measurement: twice, "+tags+"}", "d", pairs, "SELECT value FROM twice WHERE metric = 'b'", `["2025-12-27T08:00:00Z",5]`)
		_ = check(t, "{sparkplug: true}", "{measurement: untagged}", "r", pairs, "")
		_ = check(t, "{sparkplug: true, fields: {v: item.misspelt}}", "{measurement: misspelt}", "r", pairs, "")
		err := check(t, "{sparkplug: true, fields: {v: {from: item.number, required: false}}}", "{}", "r", []string{topic, string(sp.Payload(1766822400000, metric("a", sp.Long(1<<40))))}, "")
		if each, _ := errors.AsType[sink.Outcomes](err); len(each) != 1 {
			t.Error(err)
		} else if unfit, is := errors.AsType[*sink.RejectedError](each[0]); !is || !unfit.Final {
			t.Errorf("a broken sensor could stop the connector: %v", err)
		}

		bad := sp.Quality(0)
		pairs = []string{topic, string(sp.Payload(1766822400000, metric("a", sp.Int(7)), metric("a", append(sp.Int(7), bad...)),
			metric("b", append(sp.Varint(7, 1), bad...)), metric("c", append(sp.Int(1), sp.Transient()...))))}
		_ = check(t, "{sparkplug: true}", "{measurement: graded, "+tags+"}", "d", pairs, "SELECT metric, value, quality FROM graded WHERE metric != 'b'",
			`["2025-12-27T08:00:00Z","a",7,192]`, `["2025-12-27T08:00:00.000000001Z","a",7,0]`)
		_ = check(t, "{sparkplug: true}", "{measurement: graded, "+tags+"}", "d", pairs, "SELECT quality FROM graded WHERE metric = 'b'", `["2025-12-27T08:00:00Z",0]`)

		null := []string{topic, string(sp.Payload(1766822400000, metric("a", sp.Varint(7, 1))))}
		for config, want := range map[string]int{"{sparkplug: true}": 0, "{sparkplug: true, fields: {group_id: topic.2, edge_node: topic.4, device: topic.5, metric: item.name, type: item.type}}": 1} {
			s := sinktest.Spec(t, nil, "map: %s\nwebhook: {url: 'http://%s/write', format: influx, influx: {%s}}", config, address, tags)
			if rows := sinktest.Messages(t, s, null...)[0].Rows; len(rows) != want {
				t.Errorf("%s: a null metric gives %d rows", config, len(rows))
			}
		}
	})
	t.Run("types and device time", func(t *testing.T) {
		_ = check(t, "{fields: {time: {from: payload.ts, unit: s}, n: payload.n int, run: payload.run bool, t: payload.t float, doc: payload.doc}}", "{measurement: types}", "ddr", []string{
			"a", `{"ts":1766822400,"n":9007199254740993,"run":"ON","t":"21,5","doc":{"a":"b"}}`, "a", `{"ts":1766822401,"n":3.0,"t":NaN}`,
			"a", `{"ts":1766822402,"t":NaN}`,
		}, "SELECT n, run, t, doc FROM types", `["2025-12-27T08:00:00Z",9007199254740993,true,21.5,"{\"a\":\"b\"}"]`, `["2025-12-27T08:00:01Z",3,null,null,null]`)
	})
	t.Run("a conflict of types rejects one message", func(t *testing.T) {
		_ = check(t, "{fields: {v: payload}}", "{measurement: conflict}", "d", []string{"a", "1"}, "")
		err := check(t, "{fields: {v: payload}}", "{measurement: conflict}", "ddrd", []string{"a", "1", "a", "2", "a", "broken", "a", "4"}, "SELECT count(v), sum(v) FROM conflict", `["1970-01-01T00:00:00Z",3,7]`)
		if !strings.Contains(err.Error(), "field type conflict") {
			t.Error(err)
		}
	})
	t.Run("text stays text", func(t *testing.T) {
		var pairs, want []string
		for i, text := range []string{`a b,c=d`, `say "x`, `c:\dir\\x`, `ü€#`, "x v=1\nother v=2", `end\`, `a\,b`} {
			quoted, _ := json.Marshal(text)
			pairs = append(pairs, "a", fmt.Sprintf(`{"tag":%s,"text":%[1]s}`, quoted), "a", fmt.Sprintf(`{"text":%s}`, quoted))
			stored, _ := json.Marshal(strings.ReplaceAll(text, "\n", `\n`))
			if i < 5 {
				want = append(want, fmt.Sprintf(`["2026-04-03T10:00:00.%09dZ",%s,%[2]s]`, 2*i+1, stored))
			}
			want = append(want, fmt.Sprintf(`["2026-04-03T10:00:00.%sZ",null,%s]`, strings.TrimRight(fmt.Sprintf("%09d", 2*i+2), "0"), stored))
		}
		_ = check(t, "{fields: {'a tag': payload.tag, 'x,y=z': payload.text}}", "{measurement: 'odd, name', tags: [a tag]}", "ddddddddddrdrd", pairs, `SELECT "a tag", "x,y=z" FROM "odd, name"`, want...)
		if got := daemon.InfluxQL(t, address, "SHOW MEASUREMENTS WITH MEASUREMENT =~ /other/"); got != nil {
			t.Errorf("a value became a point: %v", got)
		}
	})
}
