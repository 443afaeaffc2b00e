//go:build linux

package postgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/connector/sink"
)

func TestValues(t *testing.T) {
	for sample, want := range map[string]string{"$1.50": "21.5", "1,50 €": "21,5", "￥2": ""} {
		if got, err := moneyText("21.5", parseMoneyPoint(sample)); got != want || (err != nil) != (want == "") {
			t.Errorf("a server that writes %s gets %q, %v", sample, got, err)
		}
	}
	subtests(t, map[string]func(*testing.T, *connector){
		"fields":         testFieldsTakeTheColumnsType,
		"columns":        testColumnsTakeTheColumnsType,
		"created":        testCreatedFromAMap,
		"required":       testRequiredField,
		"plant_payloads": testPlantPayloads,
	})
}

// Outcomes of a conversion other than a value.
const (
	unreadable = "unreadable"
	rejected   = "rejected"
)

type conversion struct{ kind, value, want string }

// commonConversions hold for a field of a map and for the key "columns".
func commonConversions() []conversion {
	return []conversion{
		{"integer", `3.0`, "3"},
		{"integer", `"ON"`, "1"},
		{"integer", `null`, "NULL"},
		{"integer", `""`, unreadable},
		{"bigint", `9007199254740993`, "9007199254740993"},
		{"real", `"21,5"`, "21.5"},
		{"real", `"21.5\u0000"`, "21.5"},
		{"real", `"nan"`, "NaN"},
		{"real", `1e-60`, "0"},
		{"double precision", `"-inf"`, "-Infinity"},
		{"numeric", `0.12345678901234567890123`, "0.12345678901234567890123"},
		{"numeric(3,1)", `1000`, rejected},
		{"boolean", `"OFF"`, "false"},
		{"text", `"a\tb\\N\n\\."`, "a\tb\\N\n\\."},
		{"text", `21.50`, "21.50"},
		{"text", `{"a": 1}`, `{"a": 1}`},
		{"jsonb", `"x"`, `"x"`},
		{"text", `"a\u0000b"`, unreadable + "a\uFFFDb"},
		{"varchar(3)", `"a\u0000b"`, unreadable + "a\uFFFDb"},
		{"text[]", `["a\u0000b"]`, unreadable + "{a\uFFFDb}"},
		{"jsonb", `"a\u0000b"`, unreadable + "\"a\uFFFDb\""},
		{"jsonb", `{"\u0000":[{"a":"\u0000"}]}`, unreadable + "{\"\uFFFD\": [{\"a\": \"\uFFFD\"}]}"},
		{"jsonb", `["\ud800","\uDC00x","\ud800\ud83d\ude00"]`, unreadable + "[\"\uFFFD\", \"\uFFFDx\", \"\uFFFD😀\"]"},
		{"jsonb", `["\\u0000","\ud83d\ude00","1e999999",true,1e2]`, `["\\u0000", "😀", "1e999999", true, 100]`},
		{"jsonb", `[1e131072,1e-16384,-1E+99999999999]`, unreadable + `["1e131072", "1e-16384", "-1E+99999999999"]`},
		{"jsonb[]", `[{"a":"\u0000"}]`, unreadable + "{\"{\\\"a\\\": \\\"\uFFFD\\\"}\"}"},
		{"json", `["\u0000","\ud800",1e999999]`, `["\u0000","\ud800",1e999999]`},
		{"bytea", `"\\x41"`, `\x5c783431`},
		{"timestamptz", `1766822400123`, "2025-12-27 08:00:00.123+00"},
		{"timestamptz", `1766822400`, "2025-12-27 08:00:00+00"},
		{"timestamptz", `"2026-04-03T10:00:00.000001+02:00"`, "2026-04-03 08:00:00.000001+00"},
		{"timestamp", `"2026-04-03 10:00:00"`, "2026-04-03 10:00:00"},
		{"date", `"2026-04-03T00:30:00+02:00"`, "2026-04-03"},
		{"uuid", `"00000000-0000-0000-0000-00000000000A"`, "00000000-0000-0000-0000-00000000000a"},
		{"uuid", `"none"`, rejected},
		{"real[]", `[1.5, null, 3]`, "{1.5,NULL,3}"},
		{"real[]", `["21,5", 3]`, "{21.5,3}"},
		{"real[]", `"{1,5}"`, "{1,5}"},
		{"real[]", `[]`, "{}"},
		{"amounts", `["21,5"]`, "{21.5}"},
		{"moment[]", `[1766822400]`, `{"2025-12-27 08:00:00+00"}`},
		{"bytea[]", `["A"]`, `{"\\x41"}`},
		{"jsonb[]", `["x", 1]`, `{"\"x\"",1}`},
		{"text[]", `["NULL", "", "\\N", "a\tb", null]`, "{\"NULL\",\"\",\"\\\\N\",\"a\tb\",NULL}"},
		{"money", `"21,5"`, "$21.50"},
		{"money", `-1.5e2`, "-$150.00"},
		{"money[]", `["21,5"]`, "{$21.50}"},
		{"interval", `"1.5 hours"`, "01:30:00"},
		{"time", `"10:00"`, "10:00:00"},
		{"timetz", `"10:00:00+02"`, "10:00:00+02"},
		{"int4range", `[1, 5]`, "[1,6)"},
		{"int4range", `"empty"`, "empty"},
		{"daterange", `"[2026-04-03,)"`, "[2026-04-03,)"},
		{"daterange[]", `["[2026-04-03,infinity)"]`, `{"[2026-04-03,infinity)"}`},
		{"nummultirange", `"{[1,\"2,5\"), [3,4]}"`, "{[1,2.5),[3,4]}"},
		{"text[]", `["a\"b\\", "c,d", {"e":1}]`, `{"a\"b\\","c,d","{\"e\":1}"}`},
	}
}

func testFieldsTakeTheColumnsType(_ *testing.T, c *connector) {
	c.more = "map: {fields: {v: payload.v}}"
	c.converts([]conversion{
		{"real", `"21.5 C"`, rejected}, {"smallint", `70000`, rejected}, {"integer", `3.5`, rejected}, {"real[]", `["1,234", 3]`, rejected},
		{"daterange", `"[03.04.2026,)"`, rejected}, {"integer", `null`, "NULL"}, {"integer", `""`, unreadable}, {"integer", `NaN`, unreadable},
	})
	c.more = "map: {fields: {v: {from: payload.v, required: false}}}"
	c.converts(append(commonConversions(), []conversion{
		{"integer", `3.5`, unreadable},
		{"integer", `2147483648`, unreadable},
		{"smallint", `-32769`, unreadable},
		{"numeric", `1e131072`, unreadable},
		{"uuid", `"a\u0000b"`, unreadable},
		{"real", `1e39`, unreadable},
		{"real", `"1,234"`, unreadable},
		{"timestamptz", `"03.04.2026 10:00:00"`, unreadable},
		{"timestamptz", `"2026-04-03 10:00:00"`, unreadable},
		{"timestamp", `"2026-04-03T10:00:00+02:00"`, "2026-04-03 08:00:00"},
		{"timestamptz[]", `["03.04.2026 10:00"]`, unreadable + "{NULL}"},
		{"timestamptz[]", `"{03.04.2026 10:00}"`, unreadable},
		{"moment[]", `["2026-04-03 10:00:00"]`, unreadable + "{NULL}"},
		{"real[]", `["1,234", 3]`, unreadable + "{NULL,3}"},
		{"daterange", `"[03.04.2026,05.04.2026)"`, unreadable},
		{"datemultirange", `"{[03.04.2026,)}"`, unreadable},
		{"money", `"1,234"`, unreadable},
		{"money", `"NaN"`, unreadable},
		{"interval", `"1,5 hours"`, unreadable},
		{"interval", `90`, unreadable},
		{"time", `"10:00:00+02"`, unreadable},
		{"timetz", `"10:00:00"`, unreadable},
	}...))
	c.more = `map: {fields: {v: {from: payload.v, type: json, format: "02.01.2006 15:04", zone: UTC, required: true}}}`
	c.converts([]conversion{{"timestamptz[]", `["03.04.2026 10:00"]`, `{"2026-04-03 10:00:00+00"}`}, {"timestamptz[]", `["x"]`, rejected}})
	c.more = `map: {fields: {v: {expr: string(payload.v) + " seconds"}}}`
	c.converts([]conversion{{"interval", `90`, "00:01:30"}})
}

// What the server took before it still takes, and what it rejected is not turned into NULL.
func testColumnsTakeTheColumnsType(_ *testing.T, c *connector) {
	c.more = "  columns: {v: payload.v}"
	c.converts(append(commonConversions(), []conversion{
		{"integer", `3.5`, rejected},
		{"integer", `2147483648`, rejected},
		{"real", `"1,234"`, rejected},
		{"text", "\"\xff\"", rejected},
		{"timestamptz", `"03.04.2026 10:00:00"`, rejected},
		{"timestamptz", `"10:00 3/4/26"`, rejected},
		{"timestamptz", `"04/13/2026 10:00:00+00"`, "2026-04-13 10:00:00+00"},
		{"timestamptz", `"Fri, 03 Apr 2026 10:00:00 GMT"`, "2026-04-03 10:00:00+00"},
		{"timestamp", `"2026-04-03T10:00:00+02:00"`, "2026-04-03 10:00:00"},
		{"date", `"2026/04/03"`, "2026-04-03"},
		{"date", `20260403`, "2026-04-03"},
		{"timestamptz[]", `["03.04.2026 10:00"]`, rejected},
		{"date[]", `"{2026-04-03,03.04.2026}"`, rejected},
		{"daterange", `"[03.04.2026,05.04.2026)"`, rejected},
		{"money", `"$1,234.50"`, "$1,234.50"},
		{"money", `"$21,5"`, rejected},
		{"interval", `"1,5 hours"`, rejected},
		{"interval", `90`, "00:01:30"},
	}...))
	c.SQL("CREATE USER berlin SUPERUSER PASSWORD 'secret'; ALTER USER berlin SET DateStyle = German")
	c.user = "berlin"
	c.converts([]conversion{{"date", `"03.04.2026"`, "2026-04-03"}, {"date", `"03/04/2026"`, rejected}})
}

// converts writes each value to the column v, whose type changes while the connector is open.
func (c *connector) converts(all []conversion) {
	c.t.Helper()
	c.SQL(fmt.Sprintf("DROP TABLE IF EXISTS %s; CREATE TABLE %[1]s (v text, %s)", c.table, keyColumns))
	c.SQL(fmt.Sprintf("DROP DOMAIN IF EXISTS %[1]s_amounts, %[1]s_moment; CREATE DOMAIN %[1]s_amounts AS real[]; CREATE DOMAIN %[1]s_moment AS timestamptz", c.table))
	domains := strings.NewReplacer("amounts", c.table+"_amounts", "moment", c.table+"_moment")
	table, admin := c.open(), c.open().conn
	for i, tt := range all {
		if _, err := admin.exec(c.t.Context(), "SET TimeZone = UTC", "SET DateStyle = ISO", "SET lc_monetary = 'C'", "DELETE FROM "+c.table, "ALTER TABLE "+c.table+" DROP v, ADD v "+domains.Replace(tt.kind)); err != nil {
			c.t.Fatal(err)
		}
		batch := c.mapped(message(i+1, `{"v":`+tt.value+`}`))
		refusal, got := table.Write(c.t.Context(), batch), rejected
		if !isRejected(refusal) {
			found, err := admin.query(c.t.Context(), "SELECT coalesce(v::text, 'NULL') FROM "+c.table)
			if refusal != nil || err != nil {
				c.t.Fatal(tt, refusal, err)
			}
			if got = string(found[0][0]); batch[0].Rows[0][0].Problem() != nil {
				got = strings.TrimSuffix(unreadable+got, "NULL")
			}
		}
		if got != tt.want {
			c.t.Errorf("%s as %s: %s (%v), want %s", tt.value, tt.kind, got, refusal, tt.want)
		}
	}
}

func testCreatedFromAMap(_ *testing.T, c *connector) {
	c.more = `map:
  fields:
    sensor: topic
    Motor Speed: payload["Motor Speed"] float
    n: payload.n int
    any: payload.n
    time: {from: payload.ts, format: "02.01.2006 15:04", zone: Europe/Berlin, required: false}`
	c.write(c.open(), message(1, `{"Motor Speed":"21,5","n":3,"ts":"03.04.2026 10:00"}`), message(2, `{}`))
	c.Wants("SELECT string_agg(attname || ' ' || format_type(atttypid, NULL), ', ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = 'created'::regclass AND attnum > 0",
		"time timestamp with time zone, source bigint, at bigint, sensor text, Motor Speed double precision, n bigint, any text")
	c.Wants(`SELECT time, sensor, "Motor Speed", n FROM created ORDER BY at`, "2026-04-03 08:00:00+00|plant/a|21.5|3\n2026-04-03 12:00:00+00|plant/a||")
}

func testRequiredField(_ *testing.T, c *connector) {
	c.SQL("CREATE TABLE required (v smallint, source bigint, at bigint, UNIQUE (source, at))") // it has no time
	c.more = "map: {fields: {v: {from: payload.v, required: true}}}"
	table := c.open()
	c.rejects(table, message(1, `{"v":70000}`), "out of range for smallint")
	c.rejects(table, message(2, `{"v":"x"}`), "not a number")
	c.write(table, message(3, `{"v":7}`))
	c.positions("3")
}

func testPlantPayloads(_ *testing.T, c *connector) {
	c.more = "  columns: {t: payload.t real, n: payload.n integer, ts: payload.ts timestamptz}"
	var batch []sink.Message
	for i, payload := range []string{`{"t":21.5,"ts":1766822400123}`, `{"t":21.5,"ts":1766822400}`, `{"t":21.5,"n":3.0}`, `{"t":21.5,"h":NaN}`, "{\"t\":21.5}\x00", "\xef\xbb\xbf{\"t\":21.5}", "offline"} {
		batch = append(batch, message(i+1, payload))
	}
	c.write(c.open(), batch...)
	c.Wants("SELECT count(*), count(*) FILTER (WHERE t = 21.5), count(ts), sum(n) FROM plant_payloads", "7|6|2|3")
	if batch[6].Rows[0][0].Problem() == nil {
		c.t.Error("the payload that is not JSON does not count as unreadable")
	}
}
