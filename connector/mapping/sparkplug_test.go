package mapping

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/mqtt/session"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

func TestUnreadableMetrics(t *testing.T) {
	const millis, seconds = 1766822400000, 1766822400
	int16Of := func(n uint32) []byte { return sp.Metric(sp.Name("m"), sp.Type(2), sp.Int(n)) }
	fields := func(text string) string { return "{sparkplug: true, fields: {" + text + "}}" }
	for _, tt := range []struct {
		config  string
		payload []byte
		want    string // "!" is an unreadable value
	}{
		{"sparkplug: true", sp.Payload(millis, int16Of(70000), int16Of(1)), `value: "m": 70000 is out of range for Int16`},
		{"sparkplug: true", sp.Payload(millis, sp.Metric(sp.Name("m"), sp.Type(32), sp.Text(16, "\x03\x00\x00\x00\x01"))), `text: "m": the BooleanArray has padding bits set: the edge node may pack the lowest bit first`},
		{"sparkplug: true", sp.Payload(seconds, int16Of(1)), `time: "1766822400": ` + errNotMillis.Error()},
		{fields("a: {from: item.value, required: false}, b: {expr: item.value, required: false}, c: item.alias"), sp.Payload(millis, int16Of(70000)), "!|!||"},
		{fields("a: {from: item.value, required: true}"), sp.Payload(millis, int16Of(70000)), `a: "m": 70000 is out of range for Int16`},
		{fields("a: {from: item.timestamp, type: time, required: false}, b: {from: payload.timestamp, type: time, required: false}, c: item.timestamp"), sp.Payload(seconds, int16Of(1)), "!|!|1766822400|"},
		{fields("time: {from: item.timestamp, unit: s}"), sp.Payload(seconds, int16Of(1)), "2025-12-27T08:00:00Z|"},
	} {
		out, rejected := mustCompile(t, tt.config).Map(Input{Message: &session.Message{Topic: "spBv1.0/g/NDATA/n", Payload: tt.payload}})
		var got strings.Builder
		if rejected != nil {
			got.WriteString(rejected.Error())
		}
		for _, row := range out.Rows {
			for _, c := range row {
				if c.Problem() != nil {
					got.WriteString("!")
				}
				got.WriteString(c.Text() + "|")
			}
		}
		if got.String() != tt.want {
			t.Errorf("%s: got %s, want %s", tt.config, &got, tt.want)
		}
	}
}
