package main

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/loadgen/bench"
)

func TestParseBound(t *testing.T) {
	for text, want := range map[string]bench.Bound{
		"S1:one:0.4":        {Case: "S1", Target: "one", MaxRatio: .4},
		"S1:one:1.5*nats":   {Case: "S1", Target: "one", MaxRatio: 1.5, RatioTo: "nats"},
		"S1:three:3us":      {Case: "S1", Target: "three", MaxCPU: 3},
		"S3:three:20000/s":  {Case: "S3", Target: "three", MinRate: 20000},
		"S8:three:10ms":     {Case: "S8", Target: "three", MaxP99: 10},
		"idle.memory:one:9": {Case: "idle", Target: "one", Figure: "memory", MaxFigure: 9},
	} {
		got, err := parseBound(text)
		if d := cmp.Diff(want, got); d != "" || err != nil {
			t.Errorf("%s: %v %s", text, err, d)
		}
	}
	for _, text := range []string{"", "S1:one", "S1:one:x", "S1:one:0", "S1:one:-1ms"} {
		if b, err := parseBound(text); err == nil {
			t.Errorf("%q: %+v", text, b)
		}
	}
}

// Every aim can be parsed, and names a case of the plan and a target that runs it.
func TestAimsAreMeasured(t *testing.T) {
	runs := map[string]string{}
	for _, s := range aimsPlan() {
		for name := range strings.SplitSeq(s.suite, ",") {
			runs[name] += s.targets + " "
			if _, err := new(starter).cases(name, time.Second); err != nil {
				t.Error(err)
			}
		}
	}
	for _, text := range aims {
		b, err := parseBound(text)
		if err != nil {
			t.Error(err)
		}
		for _, target := range []string{b.Target, b.RatioTo} {
			if target != "" && !strings.Contains(runs[b.Case], target) {
				t.Errorf("%s: not in the plan", b)
			}
		}
	}
}
