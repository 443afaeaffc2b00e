package mapping

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/connector/sparkplug"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

var received = time.Date(2026, 12, 28, 12, 0, 0, 0, time.UTC)

func compile(text string) (*Mapper, error) {
	var c Config
	if err := yaml.Unmarshal([]byte(text), &c); err != nil {
		return nil, err
	}
	// A node runs the JSON form, which the Raft log stores.
	var stored Config
	data, err := json.Marshal(c)
	if err = errors.Join(err, json.Unmarshal(data, &stored)); err != nil {
		return nil, err
	}
	return Compile(&stored)
}

func mustCompile(t testing.TB, text string) *Mapper {
	t.Helper()
	m, err := compile(text)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return m
}

func input(payload string) Input {
	properties := codec.AppendUserProperty(codec.AppendUserProperty(codec.AppendContentType(nil, "text/x"), "unit", "°C"), "a.b", "c")
	properties = append(properties, "\x08\x00\x02re\x09\x00\x02\xff\x00"...)
	return Input{Received: received, Message: &session.Message{
		Topic: "plant/m7/temp", Payload: []byte(payload), Properties: properties, QoS: 1, Publisher: "dev1",
	}}
}

// result has the rows as JSON, each followed by what was unreadable in it.
func result(m *Mapper, payload string) string {
	out, rejected := m.Map(input(payload))
	switch {
	case rejected != nil:
		return "rejected: " + rejected.Error()
	case out.Filtered:
		return "filtered"
	case out.Rows == nil:
		return "passed"
	}
	var parts []string
	for _, row := range out.Rows {
		parts = append(parts, string(row.AppendJSON(nil)))
		for i := range row {
			if u := row[i].Problem(); u != nil {
				parts = append(parts, "! "+u.Error())
			}
		}
	}
	return strings.Join(parts, " ")
}

func TestRows(t *testing.T) {
	for _, tt := range []struct{ config, payload, want string }{
		{`fields: {z: topic, m: topic.2, last: topic.-1, no: topic.4, nor: topic.-4, c: client, q: qos, r: retain, at: received}`, "",
			`{"z":"plant/m7/temp","m":"m7","last":"temp","no":null,"nor":null,"c":"dev1","q":1,"r":false,"at":"2026-12-28T12:00:00Z"}`},
		{`fields: {u: properties.unit, d: 'properties["a.b"]', no: properties.x, t: content_type, r: response_topic, c: correlation_data}`, "",
			`{"u":"°C","d":"c","no":null,"t":"text/x","r":"re","c":"/wA="}`},
		{`fields: {a: 'payload["PM2.5"]', b: 'payload["Motor Speed"] float', c: 'payload.v[1]', d: payload.v.0, e: payload.PM2\.5, f: {from: payload.Motor Speed}}`,
			`{"PM2.5":9,"Motor Speed":"7,5","v":[1,2]}`, `{"a":9,"b":7.5,"c":2,"d":1,"e":9,"f":"7,5"}`},
		{`fields: {a: payload.@timestamp, b: payload.@this, c: payload.T(C), d: "payload['a|b'].c"}`, `{"@timestamp":1,"T(C)":2,"a|b":{"c":3}}`, `{"a":1,"b":null,"c":2,"d":3}`},
		{`fields: {a: 'payload.v.#(id=="a b").x float', n: payload.v.#}`, `{"v":[{"id":"c","x":1},{"id":"a b","x":2}]}`, `{"a":2,"n":2}`},
		{`fields: {a: payload.a}`, `"{\"a\":1}"`, `{"a":null}`},
		{`fields: {n: payload.n, s: payload.s, o: payload.o, j: payload.s json}`, `{"n":18446744073709551615,"s":"a\"\n\u0000\u0000","o":{"x":[NaN,"NaN"]}}`,
			`{"n":18446744073709551615,"s":"a\"\u000a","o":{"x":[null,"NaN"]},"j":"a\"\u000a"}`},

		// What devices send around and within JSON.
		{`fields: {t: payload.t float}`, "{\"t\":21.5}\x00", `{"t":21.5}`},
		{`fields: {t: payload.t float}`, "\xef\xbb\xbf{\"t\":21.5}\r\n\x00\x00", `{"t":21.5}`},
		{`fields: {t: payload.t float, h: payload.h string, i: payload.i string}`, `{"h":nan,"i":-inf,"t":21.5}`, `{"t":21.5,"h":"NaN","i":"-Infinity"}`},
		{`fields: {t: payload.t float, u: {from: payload.u, required: false}}`, "{\"t\":21.5,\"u\":\"\xb0C\"}", `{"t":21.5,"u":null} ! u: "\"\xb0C\"": not UTF-8`},
		{`fields: {t: payload.t}`, `{"t":21.5`, `rejected: payload: "{\"t\":21.5": not JSON`},
		{`fields: {t: payload.t, all: payload}`, `t=1`, `{"t":null,"all":"t=1"} ! t: "t=1": not JSON`},
		{`fields: {j: payload json}`, `t=1`, `rejected: j: "t=1": not JSON`},
		{`fields: {v: payload, f: payload float, s: payload string, b: payload bytes}`, "21.5\x00", `{"v":21.5,"f":21.5,"s":"21.5","b":"MjEuNQA="}`},
		{`fields: {v: payload}`, "\xff", `{"v":"/w=="}`},
		{`fields: {v: {from: payload, decimal: ","}}`, `1.234`, `{"v":1234}`},
		{`fields: {v: {from: payload.v, decimal: ","}}`, `{"v":1.234}`, `{"v":1.234}`},

		{`fields: {v: payload.v json}`, `{"v":[NaN,"Infinity"],"w":Infinity}`, `{"v":[null,"Infinity"]}`},
		{`fields: {v: payload.v json}`, `{"v":[1,-Infinity]}`, `rejected: v: "[1,-Infinity]": JSON has no infinity`},
		{`fields: {v: payload.v json}`, `{"v":Infinity}`, `rejected: v: "Infinity": JSON has no infinity`},
		{`fields: {v: payload json}`, `[inf]`, `rejected: v: "[inf]": JSON has no infinity`},
		{`fields: {v: {from: payload.v, required: false}}`, `{"v":[inf]}`, `{"v":null} ! v: "[Infinity]": JSON has no infinity`},
		{`fields: {v: payload}`, `[inf]`, `{"v":"[inf]"}`},

		{`fields: {v: {from: payload.v, required: true}}`, `{}`, `rejected: v: the value is missing`},
		{`fields: {time: payload.ts}`, `{"ts":"noon"}`, `rejected: time: "noon": ` + errNotTime.Error()},
		{`fields: {time: {from: payload.ts, required: false}}`, `{}`, `{"time":null}`},

		{`{each: payload, fields: {i: index, t: item.t, m: topic.2}}`, `[{"t":1},{"t":2}]`, `{"i":0,"t":1,"m":"m7"} {"i":1,"t":2,"m":"m7"}`},
		{`{each: payload.v, fields: {k: key, v: {from: item, type: float, required: false}, id: payload.id}}`, `{"id":4,"v":{"a":"ON","b":"x"}}`, `{"k":"a","v":1,"id":4} {"k":"b","v":null,"id":4} ! v: "x": not a number`},
		{`{each: payload.v, fields: {v: item}}`, `{"v":[]}`, `filtered`},
		{`{each: payload.v, fields: {v: item}}`, `{"v":3}`, `rejected: each: "{\"v\":3}": the payload has no array or object at that path`},

		{`{when: payload.h != payload.h, fields: {i: {expr: payload.i < 0}}}`, `{"h":NaN,"i":-Infinity}`, `{"i":true}`},
		{`when: payload != "" && any(payload.alarms, .level >= 2)`, ``, `filtered`},
		{`when: payload != "" && any(payload.alarms, .level >= 2)`, `{"alarms":[{"level":1},{"level":2}]}`, `passed`},
		{`when: payload.t > 20`, `{"t":21}`, `passed`},
		{`when: payload.t > 20`, `{"t":19.5}`, `filtered`},
		{`when: (payload.t ?? 0) > 20`, `{}`, `filtered`},
		{`when: payload.alarm`, `{}`, `filtered`},
		{`when: payload.alarm`, `{"alarm":"x"}`, `rejected: when: "{\"alarm\":\"x\"}": ` + errNotCondition.Error()},
		{`when: payload.t > 20`, `{}`, `rejected: when: "{}": invalid operation: <nil> > int (line 1, column 11)`},
		{`when: payload == "ON" && level(2) == "m7" && level(9) == nil && properties.unit == "°C" && topic matches "^pl.*p$"`, "ON\x00", `passed`},
		{`when: number(payload.t) > 20 && number("1,500", ",") == 1.5 && payload?.a?.b == nil`, `{"t":"21,5"}`, `passed`},
		{`{when: 'level(3) == "json"', each: payload, fields: {v: item}}`, `text`, `filtered`},
		{`{when: item.t > 1, each: payload, fields: {i: index, t: {expr: item.t * 2 + index}}}`, `[{"t":1},{"t":2},{"t":3}]`, `{"i":1,"t":5} {"i":2,"t":8}`},
		{`fields: {f: {expr: payload.t * 1.8 + 32}, n: {expr: payload.n}, s: {expr: 'sum(filter(payload.v, # > 1))'}, o: {expr: '{a: payload.v[1:]}'}, b: {expr: 'bitand(payload.v[2], 2) != 0'}}`,
			`{"t":20,"n":9007199254740993,"v":[1,2,3]}`, `{"f":68,"n":9007199254740993,"s":5,"o":{"a":[2,3]},"b":true}`},
		{`fields: {f: {expr: payload.t * 2}}`, `{"t":"x"}`, `rejected: f: "{\"t\":\"x\"}": invalid operation: string * int (line 1, column 11)`},
		{`fields: {time: {expr: 'payload.d + " " + payload.t', format: 02.01.06 15:04, zone: "+02:00"}}`, `{"d":"03.04.26","t":"10:00"}`, `{"time":"2026-04-03T08:00:00Z"}`},
	} {
		if got := result(mustCompile(t, tt.config), tt.payload); got != tt.want {
			t.Errorf("%s with %q:\n got %s\nwant %s", tt.config, tt.payload, got, tt.want)
		}
	}
}

func TestRequiredHasThreeStates(t *testing.T) {
	const unreadable = `t: "21.5 C": not a number`
	for payload, want := range map[string][3]string{
		`{"t":21.5}`:     {`{"t":21.5}`, `{"t":21.5}`, `{"t":21.5}`},
		`{"t":"21.5 C"}`: {"rejected: " + unreadable, "rejected: " + unreadable, `{"t":null} ! ` + unreadable},
		`{}`:             {`{"t":null}`, "rejected: t: the value is missing", `{"t":null}`},
		`{"t":null}`:     {`{"t":null}`, "rejected: t: the value is missing", `{"t":null}`},
		`{"t":""}`:       {`{"t":null} ! t: "": not a number`, `rejected: t: "": not a number`, `{"t":null} ! t: "": not a number`},
	} {
		for i, option := range []string{"", ", required: true", ", required: false"} {
			if got := result(mustCompile(t, "fields: {t: {from: payload.t, type: float"+option+"}}"), payload); got != want[i] {
				t.Errorf("%s with %q:\n got %s\nwant %s", payload, option, got, want[i])
			}
		}
	}
}

func TestMissingOperandGivesNull(t *testing.T) {
	for _, expr := range []string{
		"number(payload.t) * 1.8 + 32", "payload.t > 1", "-payload.t", "payload.a.b", "payload.v[0]", "round(payload.t)",
		"float(payload.t)", "int(payload.t)", "upper(payload.s)", "len(payload.v)", "sum(payload.v)", "!payload.on", "payload.on ? 1 : 0",
	} {
		if got := result(mustCompile(t, fmt.Sprintf("fields: {f: {expr: %q}}", expr)), `{"other":1}`); got != `{"f":null}` {
			t.Errorf("%s gives %s", expr, got)
		}
	}
	m := mustCompile(t, "fields: {f: {expr: number(payload.t) * 1.8}}")
	for _, payload := range []string{`{"t":"21.5 C"}`, `t=21.5`} {
		if got := result(m, payload); !strings.HasPrefix(got, "rejected: f: ") {
			t.Errorf("%s gives %s", payload, got)
		}
	}
}

func TestOnlyInfinityIsLostInJSON(t *testing.T) {
	for _, tt := range []struct {
		option, value string
		rejects       bool
	}{
		{"type: float", "Infinity", true}, {"type: decimal", "-inf", true}, {"type: float", "NaN", false},
		{"required: false", "Infinity", false}, {"required: true", "NaN", true},
	} {
		out, _ := mustCompile(t, "fields: {v: {from: payload.v, "+tt.option+"}}").Map(input(`{"v":` + tt.value + `}`))
		if err := out.Rows[0].CheckFinite(); (err != nil) != tt.rejects || out.Rows[0][0].Problem() == nil {
			t.Errorf("%s with %s: %v, and the problem %v", tt.value, tt.option, err, out.Rows[0][0].Problem())
		}
	}
}

func TestConversions(t *testing.T) {
	const berlin = "format: 02.01.2006 15:04:05, zone: Europe/Berlin"
	for options, cases := range map[string]map[string]any{
		"type: float": {
			`21.5`: "21.5", `"21,5"`: "21.5", `" +021.50 "`: "21.5", `"0,123"`: "0.123", `"1234,567"`: "1234.567", `"-1.234,5"`: "-1234.5", `"1,234.5"`: "1234.5",
			`"1,234,567"`: "1234567", `"1.234"`: "1.234", `"1,5e3"`: "1500", `".5"`: "0.5", `"ON"`: "1", `"off"`: "0", `true`: "1", `NaN`: "NaN", `"-inf"`: "-Infinity", `null`: "",
			`"1,234"`: errAmbiguousComma, `"-21,500"`: errAmbiguousComma, `"21 500"`: errNotNumber, `"1,23,4"`: errNotNumber, `"12.34,5"`: errNotNumber, `""`: errNotNumber, `"."`: errNotNumber,
			`"21.5 °C"`: errNotNumber, `"0x10"`: errNotNumber, `"1_0"`: errNotNumber, `"1e"`: errNotNumber, `[1]`: errNotNumber, `1e999`: errRange,
		},
		`decimal: ","`:  {`"1,234"`: "1.234", `"1.234"`: "1234", `"1 234,5"`: "1234.5", `"21.5"`: errNotNumber},
		`decimal: "."`:  {`"1,234"`: "1234", `"1'234.5"`: "1234.5", `"21,5"`: errNotNumber},
		"type: decimal": {`0.10000000000000000001`: "0.10000000000000000001", `"21,50"`: "21.50"},
		"type: int": {
			`3.0`: "3", `"3,0"`: "3", `1.5e3`: "1500", `1200e-2`: "12", `9007199254740993.0`: "9007199254740993", `"-9223372036854775808"`: "-9223372036854775808",
			`3.5`: errFraction, `1e-2`: errFraction, `9223372036854775808`: errRange, `1e999999999`: errRange, `NaN`: errNotNumber,
		},
		"type: bool": {`"ON"`: "true", `"No"`: "false", `"t"`: "true", `1`: "true", `"0"`: "false", `1.0`: "true", `2`: errNotBool, `"open"`: errNotBool},
		"type: time": {
			`1766822400`: "2025-12-27T08:00:00Z", `1766822400123`: "2025-12-27T08:00:00.123Z", `"1766822400123456"`: "2025-12-27T08:00:00.123456Z",
			`1766822400123456789`: "2025-12-27T08:00:00.123456789Z", `1766822400.123`: "2025-12-27T08:00:00.123Z", `1.766822400123e12`: "2025-12-27T08:00:00.123Z",
			`"2026-04-03T10:00:00.5+02:00"`: "2026-04-03T08:00:00.5Z", `"2026-04-03 10:00:00+0200"`: "2026-04-03T08:00:00Z", `"2026-04-03 10:00 UTC"`: "2026-04-03T10:00:00Z",
			`0`: errNoUnit, `86400123`: errNoUnit, `20260403100000`: errNoUnit, `"2026-04-03 10:00:00"`: errNoZone, `"2026-04-03"`: errNoZone, `true`: errNotTime,
			`"03.04.2026 10:00:00"`: errNotTime, `"25/04/2026"`: errNotTime, `"2026-04-03 10:00:00 CST"`: errNotTime, `"2026-02-30T00:00:00Z"`: errNotTime,
		},
		"unit: ms": {`0`: "1970-01-01T00:00:00Z", `-1.5`: "1969-12-31T23:59:59.9985Z", `1766822400123456789`: errTimeRange},
		"unit: s":  {`1766822400123`: errTimeRange},
		berlin: {
			`"03.04.2026 10:00:00"`: "2026-04-03T08:00:00Z", `"03.01.2026 10:00:00,25"`: "2026-01-03T09:00:00.25Z",
			`"25.10.2026 01:59:59"`: "2026-10-24T23:59:59Z", `"25.10.2026 02:30:00"`: errAmbiguousTime, `"25.10.2026 03:00:00"`: "2026-10-25T02:00:00Z",
			`"29.03.2026 02:30:00"`: errSkippedTime, `"29.03.2026 03:00:00"`: "2026-03-29T01:00:00Z",
		},
		"zone: Asia/Shanghai":               {`"2026-04-03 10:00:00"`: "2026-04-03T02:00:00Z", `"2026-04-03T10:00:00Z"`: "2026-04-03T10:00:00Z"},
		`format: "20060102150405-0700"`:     {`"20260403100000+0100"`: "2026-04-03T09:00:00Z"},
		`format: "200601021504", zone: UTC`: {`202604031000`: "2026-04-03T10:00:00Z"},
	} {
		m := mustCompile(t, "fields: {v: {from: payload.v, required: false, "+options+"}}")
		for value, want := range cases {
			out, rejected := m.Map(input(`{"v":` + value + `}`))
			if rejected != nil {
				t.Fatalf("%s with %s: %v", value, options, rejected)
			}
			c := &out.Rows[0][0]
			var got any = c.Text()
			if c.Problem() != nil && c.Kind() == Null {
				got = c.Problem().Reason
			}
			if got != want {
				t.Errorf("%s with %s is %v, want %v", value, options, got, want)
			}
		}
	}
}

func TestASinkConvertsToItsOwnTypes(t *testing.T) {
	out, _ := mustCompile(t, `fields: {all: payload, n: {from: payload.n, required: false}, day: payload.day, time: {from: payload.ts, unit: ms}}`).
		Map(input(`{"n":"x","day":"2026-04-03","ts":1766822401500}` + "\x00"))
	row := out.Rows[0]
	if v, err := row.Get("all").As(Bytes); err != nil || !strings.HasSuffix(v.Text(), "}\x00") {
		t.Errorf("the payload is not kept as it was: %q, %v", v.Text(), err)
	}
	if v, err := row.Get("n").As(Int); err != nil || v.Kind() != Null || !errors.Is(row.Get("n").Problem(), errNotNumber) {
		t.Errorf("an optional value gives %v, %v and the problem %v", v, err, row.Get("n").Problem())
	}
	if v, err := row.Get("day").AsTimeIn(time.UTC); err != nil || v.Text() != "2026-04-03T00:00:00Z" {
		t.Errorf("a date gives %s, %v", v.Text(), err)
	}
	if v, err := row.Get("time").As(Int); err != nil || v.Int() != 1766822401500 || row.Time(received).UnixMilli() != 1766822401500 {
		t.Errorf("a time gives %v, %v", v, err)
	}
	if _, err := row.Get("time").As(Bool); err == nil {
		t.Error("a required value that cannot be converted does not reject the message")
	}
}

func TestPayloadPathTakesAnyKey(t *testing.T) {
	for _, key := range []string{"a b", "v[0]", "@this", "#", "#(a)", "*", `a\`, `"`, "a|b", "{a}", "!true", "温度"} {
		m, err := Compile(&Config{Fields: Fields{{Name: "v", From: PayloadPath("o", key)}}})
		if err != nil {
			t.Fatal(err)
		}
		if got := result(m, fmt.Sprintf(`{"o":{"other":2,%q:1}}`, key)); got != `{"v":1}` {
			t.Errorf("the key %s gives %s", key, got)
		}
	}
}

func TestSparkplug(t *testing.T) {
	birth, err := sparkplug.ParseBirth(sp.Payload(1, sp.Metric(sp.Name("t"), sp.Alias(1), sp.Type(10))))
	if err != nil {
		t.Fatal(err)
	}
	payload := sp.Payload(1766822400123, sp.Metric(sp.Alias(1), sp.Double(math.NaN())), sp.Metric(sp.Name("mode"), sp.Text(15, "auto")))
	for _, tt := range []struct{ config, topic, want string }{
		{`sparkplug: true`, "spBv1.0/g/DDATA/n/d", "2025-12-27T08:00:00.123Z|g|n|d|t|NaN||192| 2025-12-27T08:00:00.123Z|g|n|d|mode||auto|192| "},
		{`sparkplug: true`, "spBv1.0/g/DCMD/n/d", ""},
		{`{sparkplug: true, when: item.name == "t", fields: {type: item.type, sent: payload.timestamp}}`, "spBv1.0/g/NDATA/n", "Double|1766822400123| "},
		{`{sparkplug: true, when: len(payload.metrics) == 2, fields: {v: item.value}}`, "spBv1.0/g/NDATA/n", "NaN| auto| "},
		{`{sparkplug: true, when: len(payload.metrics) == 1}`, "spBv1.0/g/NDATA/n", ""},
	} {
		out, rejected := mustCompile(t, tt.config).Map(Input{Message: &session.Message{Topic: tt.topic, Payload: payload}, Birth: birth})
		var got strings.Builder
		for _, row := range out.Rows {
			for _, c := range row {
				got.WriteString(c.Text() + "|")
			}
			got.WriteString(" ")
		}
		if rejected != nil || got.String() != tt.want || out.Filtered != (tt.want == "") {
			t.Errorf("%s on %s: got %q, %v", tt.config, tt.topic, &got, rejected)
		}
	}
}

func TestBadConfig(t *testing.T) {
	for text, want := range map[string]string{
		`{}`:                                   "map.fields is missing",
		`{when: "true", each: payload}`:        "map.fields is missing",
		`{sparkplug: true, each: payload}`:     "cannot be combined with",
		`{each: topic, fields: {a: item}}`:     "in the payload",
		`fields: [a]`:                          "names to their sources",
		`fields: {a: }`:                        "either from",
		`fields: {a: {from: qos, expr: qos}}`:  "either from",
		`fields: {a: qos, a: qos}`:             "used twice",
		`fields: {"a\n": qos}`:                 "control characters",
		`fields: {a: paylod.t}`:                "must begin with",
		`fields: {a: topic.0}`:                 "topic.1",
		`fields: {a: properties}`:              "specify a user property",
		`fields: {a: qos.x}`:                   "no subfields",
		`fields: {a: item.x}`:                  "require map.each",
		`fields: {a: payload.t flaot}`:         "unknown type",
		`fields: {a: payload.Motor Speed}`:     `payload["Motor Speed"]`,
		`fields: {a: payload..t}`:              "key is missing",
		`fields: {a: "payload.[a,a]"}`:         "key is missing",
		`fields: {a: "payload[a]"}`:            "brackets must contain",
		`fields: {a: "payload.a|@pretty"}`:     "requires brackets",
		`fields: {a: "payload.#(a"}`:           "not closed",
		`fields: {a: {form: qos}}`:             `unknown key "form"`,
		`fields: {a: {from: qos, unit: h}}`:    "s, ms, us or ns",
		`fields: {a: {from: qos, decimal: x}}`: "decimal must be",

		`fields: {a: {from: qos, zone: CEST}}`:                                "unknown zone",
		`fields: {a: {from: qos, zone: Local}}`:                               "unknown zone",
		`fields: {a: {from: qos, zone: UTC, type: int}}`:                      "only to the type time",
		`fields: {a: {from: qos, format: 02.01.2006}}`:                        "set zone",
		`fields: {a: {from: qos, format: DD.MM.YYYY, zone: UTC}}`:             "lacks the year",
		`fields: {a: {from: qos, format: "02.01. 15:04", zone: UTC}}`:         "lacks the year",
		`fields: {a: {from: qos, format: "02.01.2006 03:04", zone: UTC}}`:     "12-hour",
		`fields: {a: {from: qos, format: "02.01.2006 15:04 MST", zone: UTC}}`: "abbreviation",

		`when: paylod.t > 1`:              "unknown name paylod",
		`when: qos + 1`:                   "result is not a boolean",
		`when: qos > "1"`:                 "mismatched types",
		`when: item > 1`:                  "require map.each",
		`when: now() != nil`:              "unknown name now",
		`when: len(keys(payload)) > 1`:    "unknown name keys",
		`when: $env != nil`:               "unknown name $env",
		`when: $scope != nil`:             "unknown name $scope",
		`when: payload.f()`:               "not a function",
		`when: topic matches payload.p`:   "must be a quoted string",
		`when: topic matches "("`:         "missing closing",
		`when: trim(topic, client) == ""`: "must be a quoted string",

		"when: 0 < 1" + strings.Repeat("+1", 400): "maximum allowed nodes",
	} {
		if _, err := compile(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%.80s: got %v, want one line with %q", text, err, want)
		}
	}
}

func TestConfigIsWrittenAsItIsRead(t *testing.T) {
	var first, second Config
	err := yaml.Unmarshal([]byte(`{when: qos > 0, each: payload, fields: {z: item.t real, "1": {expr: index, required: false}, a: {from: item.d, decimal: ","}}}`), &first)
	text, err2 := yaml.Marshal(first)
	if err := errors.Join(err, err2, yaml.Unmarshal(text, &second)); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(first, second); diff != "" {
		t.Error(diff)
	}
}

func TestCostIsBounded(t *testing.T) {
	numbers := func(n int) string { return "[" + strings.Repeat("1,", n-1) + "2]" }
	doubling := "let a0 = [payload, payload]; "
	for i := range 50 {
		doubling += fmt.Sprintf("let a%d = [a%d, a%[2]d]; ", i+1, i)
	}
	long := `{"s":"` + strings.Repeat("a", 1<<20) + `","v":` + numbers(20_000) + `}`
	for _, tt := range []struct{ config, payload, want string }{
		{`when: all(payload, all(payload, true))`, numbers(20_000), errTooCostly.Error()},
		{`when: "none(payload, 3 in payload)"`, numbers(20_000), errTooCostly.Error()},
		{`when: "none(payload.v, payload.s contains 'b')"`, long, errTooCostly.Error()},
		{`when: "all(payload.v, len(payload.s) > 0)"`, long, errTooCostly.Error()},
		{`when: "payload.s matches '(a?){500}b'"`, long, errTooCostly.Error()},
		{`when: "` + doubling + `a50 == a50"`, `1`, errTooCostly.Error()},
		{`fields: {a: {expr: "` + doubling + `a50"}}`, `1`, errTooCostly.Error()},
		{`when: len(1..payload) > 0`, `1000000000000`, "memory budget exceeded"},
		{`{each: payload, fields: {a: {expr: "len(1..900000) + index"}}}`, numbers(20_000), errTooCostly.Error()},
		{`{each: payload, fields: {a: item}}`, numbers(MaxRows + 1), "more than 30000 rows"},
		{`{each: payload.v, fields: {a: payload.s}}`, long, "exceed 32 MiB"},
		{`when: payload != nil`, strings.Repeat("[", 100) + strings.Repeat("]", 100), "64 levels"},
		{`fields: {a: payload.a}`, strings.Repeat("[", 1<<20), "not JSON"},
	} {
		if got := result(mustCompile(t, tt.config), tt.payload); !strings.HasPrefix(got, "rejected") || !strings.Contains(got, tt.want) {
			t.Errorf("%.60s: got %.200s, want it rejected for %q", tt.config, got, tt.want)
		}
	}
	// Work in proportion to the payload is never too much.
	m := mustCompile(t, `{when: "item > 0 && len(payload) > 1", each: payload, fields: {a: {expr: item * 2}, b: {expr: mean(payload)}}}`)
	if out, rejected := m.Map(input(numbers(MaxRows))); rejected != nil || len(out.Rows) != MaxRows {
		t.Errorf("got %d rows, %v", len(out.Rows), rejected)
	}
}

// FuzzMap: any payload gives valid JSON, and the same each time.
func FuzzMap(f *testing.F) {
	for _, seed := range []string{`{"v":"1.234,5","a":[{"t":NaN},1e400,"\ud800"]}`, "\xef\xbb\xbf21,5\x00", `{"v":1766822400.5,"a":{"\u0000":-inf}}`, `{"v":"2026-10-25 02:30"}`} {
		f.Add(seed)
	}
	const fields = `all: payload, v: payload.v, i: payload.v int, f: payload.v float, d: payload.v decimal, b: payload.v bool, j: payload.v json,
		t: {from: payload.v, zone: Europe/Berlin}, u: {from: payload.v, unit: us}, n: payload decimal, e: {expr: payload}`
	mappers := []*Mapper{mustCompile(f, "fields: {"+fields+"}"), mustCompile(f, "{each: payload.a, fields: {k: key, item: item, x: {expr: item}, "+fields+"}}")}
	for _, m := range mappers {
		for i := range m.fields {
			m.fields[i].optional = true // No value fits all of these types, so no payload would give a row.
		}
	}
	f.Fuzz(func(t *testing.T, payload string) {
		for _, m := range mappers {
			out, _ := m.Map(input(payload))
			for _, row := range out.Rows {
				if text := row.AppendJSON(nil); !json.Valid(text) {
					t.Errorf("invalid JSON: %s", text)
				}
			}
			if first, second := result(m, payload), result(m, payload); first != second {
				t.Errorf("first %s, then %s", first, second)
			}
		}
	})
}

func BenchmarkMap(b *testing.B) {
	const fields = "fields: {time: payload.ts, machine: topic.2, t: payload.t float, on: payload.state bool}"
	for name, config := range map[string]string{"fields": fields, "condition": "when: payload.t > 20\n" + fields} {
		b.Run(name, func(b *testing.B) {
			m, in := mustCompile(b, config), input(`{"ts":1766822400123,"t":21.5,"h":48,"state":"ON"}`)
			b.ReportAllocs()
			for b.Loop() {
				if out, _ := m.Map(in); len(out.Rows) != 1 {
					b.Fatal("no row")
				}
			}
		})
	}
}
