package mapping

import (
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/connector/sparkplug"
	"github.com/mqcluster/mqcluster/mqtt/session"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

func TestQualityAndTransientMetrics(t *testing.T) {
	metric := func(name string, more ...[]byte) []byte {
		return sp.Metric(sp.Name(name), sp.Type(3), sp.Int(7), slices.Concat(more...))
	}
	instance := func(flags []byte, members ...[]byte) []byte {
		return sp.Metric(sp.Name("i"), sp.Type(19), flags, sp.Nested(18, members...))
	}
	property := func(fields ...[]byte) []byte { return sp.Nested(9, sp.Text(1, "Quality"), sp.Nested(2, fields...)) }
	null := sp.Varint(7, 1)
	birth, err := sparkplug.ParseBirth(sp.Payload(1,
		metric("wasBad", sp.Alias(1), sp.Quality(0)), metric("brief", sp.Alias(2), sp.Transient()),
		sp.Metric(sp.Name("t"), sp.Type(19), sp.Transient(), sp.Nested(18, metric("x", sp.Alias(3))))))
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		more      string // keys of the section map
		metrics   [][]byte
		want      string // "!" is an unreadable quality
		transient int
	}{
		{"", [][]byte{metric("a", sp.Quality(0)), metric("b", sp.Quality(500)), metric("c", sp.Quality(0x80000203))}, "a=0 b=500 c=-2147483133", 0},
		{"", [][]byte{metric("a"), sp.Metric(sp.Alias(1), sp.Int(7))}, "a=192 wasBad=192", 0},
		{"", [][]byte{metric("a", null), metric("b", null, sp.Quality(0)), metric("c", property(sp.Varint(2, 1)))}, "a= b=0 c=", 0},
		{", fields: {metric: item.name, quality: {from: item.quality, type: int, required: false}}", [][]byte{metric("a", property(sp.Text(8, "BAD"))), metric("b", property(sp.Varint(1, 3), sp.Varint(4, 1<<40)))}, "a=! b=!", 0},
		{"", [][]byte{instance(sp.Quality(500), metric("a"), metric("b", sp.Quality(0))), metric("c")}, "i/a=500 i/b=0 c=192", 0},
		{"", [][]byte{metric("a", sp.Transient()), metric("b"), instance(sp.Transient(), metric("c"))}, "b=192", 2},
		{"", [][]byte{metric("brief"), metric("brief", sp.Varint(6, 0)), sp.Metric(sp.Alias(2)), sp.Metric(sp.Alias(3)), metric("t/x")}, "", 5},
		{", when: 'item.number > 1'", [][]byte{metric("brief"), metric("a")}, "a=192", 1},
		{", when: item.transient", [][]byte{metric("brief"), metric("a")}, "brief=192", 0},
		{", fields: {metric: item.name, quality: item.quality}", [][]byte{metric("brief"), metric("a")}, "a=192", 1},
		{", fields: {metric: item.name, quality: item.quality, t: item.transient}", [][]byte{metric("brief")}, "brief=192", 0},
	} {
		m := &session.Message{Topic: "spBv1.0/g/NDATA/n", Payload: sp.Payload(1766822400000, tt.metrics...)}
		out, rejected := mustCompile(t, "{sparkplug: true"+tt.more+"}").Map(Input{Message: m, Birth: birth})
		var rows []string
		for _, row := range out.Rows {
			text := row.Get("metric").Text() + "=" + row.Get(QualityField).Text()
			if row.Get(QualityField).Problem() != nil {
				text += "!"
			}
			rows = append(rows, text)
		}
		if got := strings.Join(rows, " "); rejected != nil || got != tt.want || out.Transient != tt.transient || out.Filtered != (got == "") {
			t.Errorf("got %q, %d transient and %v, want %q and %d", got, out.Transient, rejected, tt.want, tt.transient)
		}
	}
}

func TestWarningForFieldsWithoutQuality(t *testing.T) {
	value := Field{Name: "v", From: "item.number"}
	for i, tt := range []struct {
		config *Config
		want   int
	}{
		{nil, 0},
		{&Config{Fields: Fields{value}}, 0},
		{&Config{Sparkplug: true}, 0},
		{&Config{Sparkplug: true, Fields: Fields{value}}, 1},
		{&Config{Sparkplug: true, Fields: Fields{value, {Name: "quality", From: "item.properties.quality"}}}, 1},
		{&Config{Sparkplug: true, Fields: Fields{value, {Name: "q", From: "item.properties.Quality"}}}, 0},
		{&Config{Sparkplug: true, Fields: Fields{value, {Name: "ok", Expr: "item.quality == 192"}}}, 0},
		{&Config{Sparkplug: true, Fields: Fields{value}, When: "item.quality == 192"}, 0},
	} {
		if got := tt.config.Warnings(); len(got) != tt.want {
			t.Errorf("case %d: %q", i, got)
		}
	}
}
