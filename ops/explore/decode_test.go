package explore

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

var fieldCases = map[string]map[string]float64{
	" 21.5\n":      {"": 21.5},
	"+07":          {"": 7},
	"true":         {"": 1},
	"\ufeff[-1e3]": {"/0": -1000},
	`{"a":{"b/c":[1,"x",{"~":"2.5"}],"on":false},"":3,"none":null,"huge":1e999}`: {"/a/b~1c/0": 1, "/a/b~1c/2/~0": 2.5, "/a/on": 0, "/": 3},
	"{\"\xb5\xe7\xc1\xf7\":4,\"\xb2\xfa\xc1\xbf\":4000,\"~xb5\":1}":              {"/~xb5~xe7~xc1~xf7": 4, "/~xb2~xfa~xc1~xbf": 4000, "/~0xb5": 1},
	`{"a":null,"a":1,"\u0061":2,"b":{"c":3},"b":{"c":4,"d":5}}`:                  {"/a": 1, "/b/c": 3, "/b/d": 5},
	`{"NaN":1,"a":NaN,"b":[-inf,2,Infinity],"\"nan":3}`:                          {"/NaN": 1, "/b/1": 2, `/"nan`: 3},

	"{\"a\":1}\x00": {"/a": 1},
	"21.5\x00":      {"": 21.5},
	"1\x00":         {},
	`{"a":nano}`:    {},
	`{"a":1`:        {},
	"NaN":           {},
	"0x10":          {},
	"2026-12-24":    {},
	"":              {},
}

func TestFields(t *testing.T) {
	for payload, want := range fieldCases {
		got := map[string]float64{}
		for _, f := range numericFields([]byte(payload)) {
			got[f.Name] = f.Value
			if value, found := numericField([]byte(payload), f.Name); !found || value != f.Value {
				t.Errorf("%q alone in %q is %v, %v", f.Name, payload, value, found)
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%q: %s", payload, diff)
		}
		if _, found := numericField([]byte(payload), "/missing"); found {
			t.Errorf("%q has a field that it lacks", payload)
		}
	}
}

// FuzzDecode checks that whatever a client publishes can be sent as JSON.
func FuzzDecode(f *testing.F) {
	for payload := range fieldCases {
		f.Add([]byte(payload))
	}
	f.Add(sp.Payload(math.MaxUint64, sp.Metric(sp.Name("a"), sp.Double(math.NaN())), sp.Metric(sp.Alias(1), sp.Int(200))))
	f.Fuzz(func(t *testing.T, payload []byte) {
		for _, w := range []watcher{{topic: "a"}, {topic: "spBv1.0/g/NDATA/e", birthTopic: "spBv1.0/g/NBIRTH/e"}} {
			if _, err := json.Marshal(w.decode(&message{Payload: payload, Size: len(payload)})); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestPropertiesAreBounded(t *testing.T) {
	if got := DecodeProperties(nil); got != nil {
		t.Errorf("without properties: %+v", got)
	}
	wire := codec.AppendCorrelationData(codec.AppendResponseTopic(codec.AppendContentType(nil, "text/plain"), "reply/7"), []byte{0, 255})
	wire = codec.AppendUserProperty(codec.AppendUserProperty(wire, "k", "1"), "k", "2")
	want := &api.ShownProperties{MessageProperties: api.MessageProperties{
		ContentType: "text/plain", ResponseTopic: "reply/7", CorrelationData: []byte{0, 255}, UserProperties: []api.UserProperty{{Name: "k", Value: "1"}, {Name: "k", Value: "2"}},
	}}
	if diff := cmp.Diff(want, DecodeProperties(wire)); diff != "" {
		t.Error(diff)
	}
	want.Incomplete = true
	if diff := cmp.Diff(want, DecodeProperties(codec.AppendUserProperty(wire, "long", strings.Repeat("x", 60_000)))); diff != "" {
		t.Error(diff)
	}
	for range 100 {
		wire = codec.AppendUserProperty(wire, "", "")
	}
	if got := DecodeProperties(wire); len(got.UserProperties) != maxUserProperties || !got.Incomplete {
		t.Errorf("of 102 user properties: %+v", got)
	}
}

func testBirth(name string, pos session.Pos, at int64) *birth {
	payload := sp.Payload(1, sp.Metric(sp.Name(name), sp.Alias(1), sp.Type(1), sp.Int(0)))
	b := &birth{message: message{Payload: payload, Size: len(payload), Pos: pos}}
	if at != 0 {
		b.At = time.Unix(at, 0)
	}
	return b
}

func TestSparkplugWithAndWithoutBirth(t *testing.T) {
	payload := sp.Payload(0, sp.Metric(sp.Alias(1), sp.Int(251)), sp.Metric(sp.Name("serial"), sp.Type(8), sp.Long(math.MaxUint64)))
	m := &message{Payload: payload, Size: len(payload)}
	serial := api.SparkplugMetric{Name: "serial", Type: "UInt64", Value: "18446744073709551615"}

	got, fields := decodeSparkplug("spBv1.0/g/NCMD/e", m, testBirth("celsius", 1, 5))
	want := &api.Sparkplug{BirthAt: time.Unix(5, 0), Metrics: []api.SparkplugMetric{{Name: "celsius", Alias: "1", Type: "Int8", Value: "-5"}, serial}}
	if diff := cmp.Diff(want, got); diff != "" || len(fields) != 2 || fields[0] != (api.NumericField{Name: "celsius", Value: -5}) {
		t.Errorf("fields %v; %s", fields, diff)
	}

	cut := testBirth("celsius", 1, 5)
	cut.Size++
	for _, from := range []*birth{nil, cut} {
		got, fields = decodeSparkplug("spBv1.0/g/NDATA/e", m, from)
		if len(got.Metrics) != 2 || len(fields) != 1 {
			t.Fatalf("%+v, %v", got, fields)
		}
		if first := got.Metrics[0]; first.Name != "" || first.Alias != "1" || first.Value != "null" || first.Unreadable == "" || got.Metrics[1] != serial {
			t.Errorf("without a birth: %+v", got)
		}
	}
}

// A message is read with the birth before it, not with the newest one.
func TestBirthBefore(t *testing.T) {
	stored := []*birth{testBirth("first", 10, 100), testBirth("second", 20, 200)}
	direct, lookUps := testBirth("direct", 0, 300), 0
	b := &birthFinder{known: []*birth{direct}, lookUp: func(before session.Pos) (last *birth, _ error) {
		lookUps++
		for _, s := range stored {
			if s.Pos < before {
				last = s
			}
		}
		return last, nil
	}}
	for _, tt := range []struct {
		pos  session.Pos
		at   int64
		want *birth
	}{{0, 301, direct}, {25, 250, stored[1]}, {21, 200, stored[1]}, {19, 200, stored[0]}, {11, 110, stored[0]}, {9, 90, nil}, {8, 80, nil}} {
		if got, err := b.lastBefore(&message{Pos: tt.pos, At: time.Unix(tt.at, 0)}); got != tt.want || err != nil {
			t.Errorf("at position %d: %+v, %v", tt.pos, got, err)
		}
	}
	if lookUps != 3 {
		t.Errorf("reading backwards past two births took %d look-ups", lookUps)
	}
}

func TestInOrder(t *testing.T) {
	m := func(source string, pos session.Pos, at int64) message {
		return message{Source: source, Pos: pos, At: time.Unix(at, 0)}
	}
	got := mergeMessages([]message{m("retained", 7, 2), m("history", 6, 2), m("history", 7, 2), m("live", 0, 3), m("live", 0, 1), m("live", 7, 2)})
	if diff := cmp.Diff([]message{m("live", 0, 1), m("history", 6, 2), m("retained", 7, 2), m("live", 0, 3)}, got); diff != "" {
		t.Error(diff)
	}
}

func TestSummaryKeepsPeaks(t *testing.T) {
	var few, many downsampler
	few.add(5, 2)
	few.add(5, 1)
	if diff := cmp.Diff([]api.SeriesPoint{{At: 5, Mean: 1, Min: 1, Max: 1, Count: 1}, {At: 5, Mean: 2, Min: 2, Max: 2, Count: 1}}, few.oldestFirst()); diff != "" {
		t.Error(diff)
	}
	const values = 7 * 86400
	for i := int64(values); i > 0; i-- {
		many.add(i*1000, map[bool]float64{false: 20, true: math.MaxFloat64}[i == 4711 || i == 4712])
	}
	points, count := many.oldestFirst(), 0
	for _, p := range points {
		count += p.Count
	}
	peak := slices.IndexFunc(points, func(p api.SeriesPoint) bool {
		return p.Max == math.MaxFloat64 && p.Min == 20 && p.Mean > 20 && p.Mean < p.Max
	})
	if len(points) > maxPoints || len(points) < maxPoints/2 || count != values || peak < 0 || points[len(points)-1].At != values*1000 {
		t.Errorf("%d points of %d values, with the peak at %d", len(points), count, peak)
	}
}
