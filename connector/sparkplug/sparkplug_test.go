package sparkplug

import (
	"bytes"
	"encoding/json"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

const data = "spBv1.0/g/DDATA/n/d"

func TestTopics(t *testing.T) {
	for topic, want := range map[string]string{
		data: "spBv1.0/g/DBIRTH/n/d", "spBv1.0/g/NDATA/n": "spBv1.0/g/NBIRTH/n", "spBv1.0/g/NBIRTH/n": "spBv1.0/g/NBIRTH/n",
		"spBv1.0/g/NCMD/n": "", "spBv1.0/g/NDEATH/n": "", "spBv1.0/STATE/host": "", "spBv1.0/g/DDATA/n": "", data + "/x": "", "spAv1.0/g/NDATA/n": "",
	} {
		if got := BirthTopic(topic); got != want || HasMetrics(topic) != (want != "") {
			t.Errorf("%s: got %q, want %q", topic, got, want)
		}
	}
}

func TestValues(t *testing.T) {
	set := slices.Concat(sp.Text(2, "a"), sp.Text(2, "b"), sp.Varint(3, 2), sp.Varint(3, 12),
		sp.Nested(4, sp.Nested(1, sp.Varint(1, 0xffff)), sp.Nested(1, sp.Text(6, "x"))), sp.Nested(4, sp.Nested(1)))
	for _, tt := range []struct {
		kind  uint64
		value []byte
		want  string // type, value, number and text
	}{
		{1, sp.Int(0xe9), "Int8 -23 -23 "},
		{1, sp.Int(0xffffffe9), "Int8 -23 -23 "},
		{2, sp.Int(0x8000), "Int16 -32768 -32768 "},
		{2, sp.Int(0xffff8000), "Int16 -32768 -32768 "},
		{2, sp.Long(math.MaxUint64), "Int16 -1 -1 "},
		{2, sp.Int(70000), "Int16 null  "},
		{2, sp.Int(0xffff7fff), "Int16 null  "},
		{3, sp.Long(1 << 32), "Int32 null  "},
		{5, sp.Int(255), "UInt8 255 255 "},
		{5, sp.Int(300), "UInt8 null  "},
		{32, sp.Text(16, "\x03\x00\x00\x00\x01"), "BooleanArray null  "},
		{32, sp.Text(16, "\x08\x00\x00\x00\x00\x01"), "BooleanArray null  "},
		{16, sp.Nested(17, sp.Text(2, "a"), sp.Varint(3, 1), sp.Nested(4, sp.Nested(1, sp.Varint(1, 300)))), "DataSet null  "},
		{3, sp.Long(math.MaxUint64), "Int32 -1 -1 "},
		{4, sp.Long(math.MaxUint64), "Int64 -1 -1 "},
		{7, sp.Int(math.MaxUint32), "UInt32 4294967295 4294967295 "},
		{7, sp.Long(math.MaxUint32), "UInt32 4294967295 4294967295 "},
		{8, sp.Long(math.MaxUint64), "UInt64 18446744073709551615 18446744073709551615 18446744073709551615"},
		{9, sp.Float(21.1), "Float 21.1 21.1 "},
		{10, sp.Double(3), "Double 3.0 3.0 "},
		{10, sp.Double(math.Inf(-1)), "Double -Infinity -Infinity "},
		{11, sp.Varint(14, 1), "Boolean true 1 "},
		{12, sp.Text(15, "a\"b"), `String "a\u0022b"  "a\u0022b"`},
		{13, sp.Long(1766822400123), `DateTime "2025-12-27T08:00:00.123Z"  "2025-12-27T08:00:00.123Z"`},
		{17, sp.Text(16, "\xff"), `Bytes "/w=="  "/w=="`},
		{3, slices.Concat(sp.Varint(7, 1), sp.Int(0)), "Int32 null  "},
		{16, sp.Nested(17, set), `DataSet [{"a":-1,"b":"x"},{"a":null}]  [{"a":-1,"b":"x"},{"a":null}]`},
		{23, sp.Text(16, "\xd0\x8a\x30\x75"), "Int16Array [-30000,30000]  [-30000,30000]"},
		{30, sp.Text(16, "\x00\x00\xc0\x3f"), "FloatArray [1.5]  [1.5]"},
		{32, sp.Text(16, "\x03\x00\x00\x00\x60"), "BooleanArray [false,true,true]  [false,true,true]"},
		{33, sp.Text(16, "a\x00\x00"), `StringArray ["a",""]  ["a",""]`},
	} {
		// The type is in the birth alone.
		birth, err := ParseBirth(sp.Payload(1, sp.Metric(sp.Name("m"), sp.Alias(0), sp.Type(tt.kind))))
		if err != nil {
			t.Fatal(err)
		}
		for _, named := range [][]byte{sp.Alias(0), sp.Name("m")} {
			text, err := JSON(data, sp.Payload(5, sp.Metric(named, tt.value)), birth)
			m := gjson.Get(text, "metrics.0")
			got := strings.Join([]string{m.Get("type").Str, m.Get("value").Raw, m.Get("number").Raw, m.Get("text").Raw}, " ")
			if err != nil || got != tt.want || m.Get("name").Str != "m" || m.Get(UnreadableKey).Exists() != (strings.Contains(got, " null ") && !bytes.HasPrefix(tt.value, sp.Varint(7, 1))) {
				t.Errorf("got %s, %v, want %s", text, err, tt.want)
			}
		}
	}
}

func template(fields ...[]byte) []byte { return sp.Nested(18, fields...) }

func motorBirth() []byte {
	unit := sp.Nested(9, sp.Text(1, "engUnit"), sp.Nested(2, sp.Varint(1, 12), sp.Text(8, "rpm")))
	return sp.Payload(1,
		sp.Metric(sp.Name("Motor"), sp.Type(19), template(sp.Varint(5, 1), sp.Metric(sp.Name("speed"), sp.Type(3)))),
		sp.Metric(sp.Name("m1"), sp.Alias(1), sp.Type(19), template(sp.Metric(sp.Name("speed"), sp.Type(3), unit, sp.Int(7)))),
		sp.Metric(sp.Name("a"), sp.Alias(2)), sp.Metric(sp.Name("b"), sp.Alias(2)))
}

func TestTemplatesBecomeTheirMembers(t *testing.T) {
	birth, err := ParseBirth(motorBirth())
	if err != nil {
		t.Fatal(err)
	}
	text, err := JSON("spBv1.0/g/NBIRTH/n", motorBirth(), nil)
	if err != nil || gjson.Get(text, "metrics.#.name").Raw != `["m1/speed","a","b"]` || gjson.Get(text, "metrics.0.properties.engUnit").Str != "rpm" {
		t.Errorf("the birth gives %s, %v", text, err)
	}
	update := sp.Metric(sp.Alias(1), sp.Varint(3, 9), sp.Varint(5, 1), template(sp.Metric(sp.Name("speed"), sp.Int(math.MaxUint32))))
	const want = `{"timestamp":5,"seq":3,"metrics":[{"name":"m1/speed","timestamp":9,"type":"Int32","value":-1,"number":-1,"historical":true,"transient":false,"quality":192}]}`
	if text, err := JSON(data, append(sp.Payload(5, update), sp.Varint(3, 3)...), birth); err != nil || text != want {
		t.Errorf("the data gives %s, %v", text, err)
	}
}

func TestNothingIsGuessed(t *testing.T) {
	birth, _ := ParseBirth(motorBirth())
	deep := sp.Metric(sp.Name("x"))
	for range maxDepth + 1 {
		deep = sp.Metric(sp.Name("x"), template(deep))
	}
	for _, tt := range []struct {
		birth   *Birth
		payload []byte
		want    string
	}{
		{nil, sp.Metric(sp.Alias(1), sp.Int(1)), "has no birth"},
		{birth, sp.Metric(sp.Alias(9), sp.Int(1)), "not in the last birth"},
		{birth, sp.Metric(sp.Alias(2), sp.Int(1)), "two metrics"},
		{nil, sp.Metric(sp.Name("m"), sp.Int(0xe9)), "sign of the integer"},
		{nil, sp.Metric(sp.Int(1)), "neither a name nor an alias"},
		{nil, sp.Metric(sp.Name("m"), sp.Text(13, "x")), "not Sparkplug"},
		{nil, sp.Metric(sp.Name("m"), sp.Type(24), sp.Text(16, "odd")), "not Sparkplug"},
		{nil, sp.Metric(sp.Name("m"), sp.Type(32), sp.Text(16, "\xff\xff\xff\xff\x00")), "not Sparkplug"},
		{nil, []byte(`{"t":21.5}`), "not Sparkplug"},
		{nil, motorBirth()[:20], "not Sparkplug"},
		{nil, sp.Text(4, "SPBV1.0_COMPRESSED"), "compressed"},
		{nil, deep, "nested"},
	} {
		if text, err := JSON(data, tt.payload, tt.birth); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("got %s, %v, want %q", text, err, tt.want)
		}
	}
}

func TestAliasesDoNotExpandWithoutBound(t *testing.T) {
	birth, _ := ParseBirth(sp.Metric(sp.Name(strings.Repeat("n", 1<<20)), sp.Alias(1)))
	if _, err := JSON(data, slices.Repeat(sp.Metric(sp.Alias(1)), 1000), birth); err == nil {
		t.Error("4 KB became 1 GB")
	}
}

func FuzzJSON(f *testing.F) {
	f.Add(motorBirth(), sp.Metric(sp.Alias(1), template(sp.Metric(sp.Name("speed"), sp.Double(math.Inf(-1))))))
	f.Add([]byte{}, sp.Metric(sp.Name("m"), sp.Type(31), sp.Text(16, "12345678"), sp.Nested(17, sp.Text(2, "a"), sp.Text(3, "\x03"), sp.Nested(4, sp.Nested(1)))))
	f.Fuzz(func(t *testing.T, born, payload []byte) {
		birth, _ := ParseBirth(born)
		text, err := JSON(data, payload, birth)
		if strict := strings.NewReplacer("NaN", "0", "Infinity", "0").Replace(text); err == nil && !json.Valid([]byte(strict)) {
			t.Errorf("invalid JSON: %s", text)
		}
	})
}
