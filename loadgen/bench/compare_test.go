package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/mqcluster/mqcluster/loadgen"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A case that some targets do not fit has no rows of them, its ratios are to its
// base, and a target is started anew before each run where the case asks for it.
func TestCompareFigures(t *testing.T) {
	renewed := 0
	var target func(name string) Target
	target = func(name string) Target {
		return Target{Name: name, Addrs: []string{"x"}, MutualTLS: &tls.Config{}, MutualAddrs: []string{name}, Restart: func(context.Context) (Target, error) {
			renewed++
			return target(name), nil
		}}
	}
	plain := target("plain")
	plain.MutualTLS = nil
	values := map[string]float64{"a": 2, "null": 4}
	old := target("old")
	old.NoQoS2 = true
	c := Comparison{Rounds: 3, Targets: []Target{plain, old, target("a"), target("null")}, Cases: []Case{{Name: "x", Base: "null", MutualTLS: true,
		Fresh: true, MaxRounds: 2, Config: loadgen.Config{QoS: 2}, Run: func(_ context.Context, t Target, c loadgen.Config) (loadgen.Report, error) {
			if c.TLS != t.MutualTLS || c.TLS == nil || c.Addrs[0] != t.Name {
				return loadgen.Report{}, errors.New("not over the listener that wants a certificate")
			}
			return loadgen.Report{Figures: []loadgen.Figure{{Name: "memory", Unit: "KiB", Value: values[t.Name]}}}, nil
		}}}}
	got, err := Compare(t.Context(), c)
	if err != nil || renewed != 4 {
		t.Fatalf("%d times anew, %v", renewed, err)
	}
	var rows []string
	for _, r := range got.Rows {
		rows = append(rows, r.Target)
	}
	if d := cmp.Diff([]string{"a", "null"}, rows); d != "" {
		t.Fatal(d)
	}
	want := []loadgen.Figure{{Name: "memory", Unit: "KiB", Value: 2, Ratio: .5}}
	if d := cmp.Diff(want, got.Rows[0].Figures); d != "" {
		t.Error(d)
	}
	if text := got.Markdown(); !strings.Contains(text, "| x | a | memory | 2.00 | KiB | 0.50 |") {
		t.Error(text)
	}
	if err := got.Check([]Bound{{Case: "x", Target: "a", Figure: "memory", MaxFigure: 2}}); err != nil {
		t.Error(err)
	}
	if err := got.Check([]Bound{{Case: "x", Target: "a", Figure: "memory", MaxFigure: 1.9}, {Case: "x", Target: "a", Figure: "time"}}); err == nil ||
		strings.Count(err.Error(), "\n") != 1 {
		t.Errorf("two broken bounds: %v", err)
	}
}

func TestBounds(t *testing.T) {
	c := Results{Rows: []Row{
		{Case: "S1", Target: "mosquitto", CPU: 8, CPURatio: 1},
		{Case: "S1", Target: "nats", CPU: 1, CPURatio: .125},
		{Case: "S1", Target: "one", CPU: 2, CPURatio: .25, Rate: 1000, P99: 7},
		{Case: "S2", Target: "one", CPU: 2, CPURatio: .25, Rate: 1000, Errors: []string{"x"}},
	}}
	for _, tt := range []struct {
		Bound
		text, found string
		met         bool
	}{
		{Bound{Case: "S1", Target: "one", MaxRatio: .25}, "S1 of one, CPU ratio ≤ 0.25", "0.25", true},
		{Bound{Case: "S1", Target: "one", MaxRatio: .24}, "S1 of one, CPU ratio ≤ 0.24", "0.25", false},
		{Bound{Case: "S1", Target: "one", MaxRatio: 1.5, RatioTo: "nats"}, "S1 of one, CPU ≤ 1.5 of nats's", "2.00", false},
		{Bound{Case: "S1", Target: "one", MaxRatio: 2, RatioTo: "nats"}, "S1 of one, CPU ≤ 2 of nats's", "2.00", true},
		{Bound{Case: "S1", Target: "one", MaxRatio: 2, RatioTo: "nobody"}, "S1 of one, CPU ≤ 2 of nobody's", "0.00", false},
		{Bound{Case: "S1", Target: "one", MaxCPU: 3}, "S1 of one, CPU ≤ 3 µs", "2.00 µs", true},
		{Bound{Case: "S1", Target: "one", MinRate: 1001}, "S1 of one ≥ 1,001/s", "1,000/s", false},
		{Bound{Case: "S1", Target: "one", MaxP99: 10}, "S1 of one, p99 ≤ 10 ms", "7.00 ms", true},
		{Bound{Case: "S2", Target: "one", MinRate: 1}, "S2 of one ≥ 1/s", "1,000/s", false},
		{Bound{Case: "S3", Target: "one", MinRate: 1}, "S3 of one ≥ 1/s", "not measured", false},
	} {
		if found, met := c.Evaluate(tt.Bound); tt.Bound.String() != tt.text || found != tt.found || met != tt.met {
			t.Errorf("%s: %s, %t", tt.Bound, found, met)
		}
	}
}

func TestCompare(t *testing.T) {
	targets := []Target{{Name: "a"}, {Name: "b"}}
	for i := range targets {
		null, err := loadgen.OpenNullBroker(t.Context(), loadgen.NullConfig{Address: "127.0.0.1:0", Copies: func(payload []byte) int {
			return 1 - i*int(payload[7]&1) // b loses every second message
		}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { null.Close() })
		targets[i].Addrs = []string{null.Addr()}
	}
	c := Comparison{Rounds: 3, Targets: targets, Cases: []Case{{Name: "x", Config: loadgen.Config{
		Scenario: loadgen.Pairs, QoS: 1, Clients: 5, Count: 300, Window: 20, Wait: 300 * time.Millisecond}}}}
	got, err := Compare(t.Context(), c)
	if err == nil || len(got.Rows) != 2 {
		t.Fatalf("%v: %s", err, got.Markdown())
	}
	if r := got.Rows[0]; r.Lost != 0 || r.RateRatio != 1 || len(r.Reports) != 3 || len(r.Errors) != 0 {
		t.Errorf("a: %s", got.Markdown())
	}
	if r := got.Rows[1]; r.Lost != 3*750 || len(r.Errors) != 3 {
		t.Errorf("b: %s", got.Markdown())
	}
	if err := got.Check([]Bound{{Case: "x", Target: "a", MinRate: 1}}); err != nil {
		t.Error(err)
	}
	if err := got.Check([]Bound{{Case: "x", Target: "a", MinRate: 1e12}, {Case: "x", Target: "b", MaxRatio: .1}, {Case: "y", Target: "a"}}); err == nil ||
		strings.Count(err.Error(), "\n") != 2 {
		t.Errorf("three broken bounds: %v", err)
	}
}

func TestParseTarget(t *testing.T) {
	got, err := ParseTarget("x=h:1,h:2,pub=p:1,sub=s:1,pid=7,pid=8")
	want := Target{Name: "x", Addrs: []string{"h:1", "h:2"}, PubAddrs: []string{"p:1"}, SubAddrs: []string{"s:1"}, PIDs: []int{7, 8}}
	if d := cmp.Diff(want, got); d != "" || err != nil {
		t.Error(err, d)
	}
}
