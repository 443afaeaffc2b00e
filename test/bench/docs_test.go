package main

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// sizingCosts are the model from which the sample's sizing figures are computed.
var sizingCosts = []float64{12, 3, 0.5, 4, 2, 0.25}

var fleetFigures = []loadgen.Figure{
	{Name: "devices", Value: 15_000}, {Name: "steady CPU", Value: 45}, {Name: "connect CPU", Value: 500},
	{Name: "memory per device", Value: 48}, {Name: "peak anonymous memory", Value: 250}, {Name: "memory", Value: 32},
	{Name: "outage 99%", Value: 12}, {Name: "outage all", Value: 14}, {Name: "leader worst delay", Value: 3},
	{Name: "cold against warm", Value: 1.5}, {Name: "outage CPU", Value: 21},
}

// sample has a row for every case and target of the plan.
func sample(t *testing.T) *results {
	t.Helper()
	r := &results{Machine: machine{CPU: "Z80", Cores: 2, Versions: map[string]string{"RabbitMQ": "4.2.5"}, Command: "make it"}}
	r.LargePowercut = &machine{Date: "2001-02-03", Cores: 2, Command: "make it large", Versions: map[string]string{"mqcluster": "v1"}}
	for _, sec := range append(plan(), largeSection) {
		cases, err := new(starter).cases(sec.suite, sec.each)
		if err != nil {
			t.Fatal(err)
		}
		var rows []bench.Row
		for i, k := range cases {
			figures := []loadgen.Figure{{Name: "peak memory", Value: 512}, {Name: "pause", Value: 950}, {Name: "age", Value: 120}}
			figures = append(figures, fleetFigures...)
			if sec.suite == "sizing" {
				for _, name := range resources {
					figures = append(figures, loadgen.Figure{Name: name, Value: dot(sizingCosts, sizingLoads[i].terms())})
				}
			}
			for target := range strings.SplitSeq(sec.targets, ",") {
				rows = append(rows, bench.Row{Case: k.Name, Target: target, Rate: 5000, CPU: 130, P50: 2.5, P99: 11, Figures: figures,
					Reports: slices.Repeat([]loadgen.Report{{Figures: figures}}, sec.rounds)})
			}
		}
		r.replace(sec.suite, rows, nil)
	}
	return r
}

func TestTargets(t *testing.T) {
	const throughput, p99, memory = 0, 1, 6
	for _, tt := range []struct {
		goal              int
		change            func(ours, theirs *result)
		measured, outcome string
	}{
		{throughput, func(ours, _ *result) { ours.Rate = 9000 }, "1.80 ×", "met"},
		{throughput, func(ours, _ *result) { ours.Rate = 7250 }, "1.45 ×", "met, within 20%"},
		{throughput, func(ours, _ *result) { ours.Rate = 7150 }, "1.43 ×", "**missed**"},
		{p99, func(_, theirs *result) { theirs.P99 = 22 }, "0.50 ×", "met"},
		{p99, func(ours, _ *result) { ours.P99 = 13.1 }, "1.19 ×", "met, within 20%"},
		{p99, func(ours, _ *result) { ours.P99 = 13.3 }, "1.21 ×", "**missed**"},
		{p99, func(ours, _ *result) { ours.P99 = 0 }, "–", "not measured"},
		{p99, func(ours, _ *result) { ours.Errors = []string{"lost"} }, "–", "not measured"},
		{throughput, func(_, theirs *result) { theirs.Errors = []string{"classic queues"} }, "–", "not measured"},
		{throughput, func(_, theirs *result) { theirs.Target = "absent" }, "–", "not measured"},
		{memory, func(_, _ *result) {}, "0.50 GiB", "met"},
	} {
		r := sample(t)
		tt.change(r.Row("16KiB", "three"), r.Row("16KiB", rabbitTarget))
		if got := r.Targets()[tt.goal]; got.Measured != tt.measured || got.Outcome != tt.outcome {
			t.Errorf("got %+v, want %s, %s", got, tt.measured, tt.outcome)
		}
	}
}

func TestModelRecoversItsCostsAndIgnoresTheChecks(t *testing.T) {
	r := sample(t)
	check := sizingLoads[len(sizingLoads)-1]
	r.Row(check.name(), "three").Figures = []loadgen.Figure{{Name: "CPU", Value: 1000}}
	for i, term := range r.Model().Terms {
		if math.Abs(term.Costs[0]-sizingCosts[i]) > 1e-3 {
			t.Errorf("%s costs %v, want %v", term.Name, term.Costs[0], sizingCosts[i])
		}
	}
	if got := fit([][]float64{{1, 1}, {1, 2}}, []float64{2, 1}); got[1] != 0 {
		t.Errorf("a falling cost was fitted as %v", got)
	}
}

// pages are the files that -render writes, relative to the repository.
var pages = []string{"docs/benchmarks.md", "docs/operations/sizing.md", "test/bench/README.md"}

func readPages(t *testing.T, root string) (texts []string) {
	t.Helper()
	for _, page := range pages {
		text, err := os.ReadFile(filepath.Join(root, page))
		if err != nil {
			t.Fatal(err)
		}
		texts = append(texts, string(text))
	}
	return texts
}

// rendered saves the results beside a copy of the pages, renders them with -render, and returns the pages.
func rendered(t *testing.T, r *results) (page, sizing, targets string, err error) {
	t.Helper()
	dir := t.TempDir()
	for i, text := range readPages(t, "../..") {
		path := filepath.Join(dir, pages[i])
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(dir, pages[0])
	if err := r.save(resultsPath(path)); err != nil {
		t.Fatal(err)
	}
	err = newStarter(options{docs: path, render: true}, dir).document(t.Context())
	texts := readPages(t, dir)
	return texts[0], texts[1], texts[2], err
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

func TestRender(t *testing.T) {
	page, sizing, targets, err := rendered(t, sample(t))
	if err != nil {
		t.Fatal(err)
	}
	contains(t, page, "Z80, 2 cores", "RabbitMQ 4.2.5", "    make it\n", "medians of 3 rounds", "| 16 KiB | mqcluster | 5,000 | 2.5 | 11 | 130 |",
		"65% of one core", "| 950 ms |", "| 120 minutes |", "age is simulated")
	contains(t, sizing, "# Sizing", "| 1 MB/s of QoS 1 payload | 0.50 | 0.50 | 0.50 |\n", "| check: ", "## Hardware requirements")
	contains(t, page, "| anonymous, no TLS | Mosquitto | 15,000 | 500 | 45 | – |", "| mutual TLS, password | Mosquitto | 15,000 | 500 |",
		"| mqcluster, seven nodes | 15,000 | – | – | 12 s, 14 s | 1,400 | 3 s |",
		"separate run on 2001-02-03", "    make it large\n")
	contains(t, sizing, "| 5,000 | 3 | 2 | 2 GiB | 2,500 | 8 | 328 |", "| 30,000 | 3 | 2 | 2 GiB | 15,000 | 45 | 953 |",
		"| 100,000 | 7 | 4 | 4 GiB | 16,667 | 150 | 2,099 |")
	contains(t, targets, "against a warm cache | at most 2 × | 1.50 × | met |")
	// A row or target that the plan does not measure would be marked.
	if found := regexp.MustCompile(`\(failed\)|not measured|NaN|no value|\b(S1|O\dk|wait[12]|paced|sigkill|three-\d+ms)\b`).FindString(page + sizing + targets); found != "" {
		t.Errorf("a page has %q:\n%s", found, page+sizing+targets)
	}
}

func TestRenderAfterFailures(t *testing.T) {
	r := sample(t)
	r.RealAge = true
	r.replace("500KB", nil, errors.New("did not start"))
	r.replace("sizing", nil, errors.New("did not start"))
	r.replace(quietTLS, nil, errors.New("did not start"))
	page, sizing, targets, err := rendered(t, r)
	contains(t, page, "| mutual TLS, password | Mosquitto (failed) |")
	contains(t, page, "Some cases failed", "| 500 KB | mqcluster (failed) |", "| 16 KiB | mqcluster | 5,000 |", "waited in real time")
	contains(t, targets, "not measured")
	if original, _ := os.ReadFile("../../docs/operations/sizing.md"); err == nil || sizing != string(original) {
		t.Errorf("sizing.md was changed without figures, or that was not reported: %v", err)
	}
}

func TestRepeatingASectionReplacesOnlyItsRows(t *testing.T) {
	r := sample(t)
	rows := len(r.Rows)
	r.replace("1KiB", nil, errors.New("did not start"))
	r.replace("1KiB", []bench.Row{{Case: "1KiB", Target: "three", Rate: 7}, {Case: "1KiB", Target: rabbitTarget}}, nil)
	if len(r.Rows) != rows || len(r.Failures) != 0 || r.Row("1KiB", "three").Rate != 7 || r.Row("64B", "three").Rate != 5000 {
		t.Errorf("%d rows of %d, failures %v", len(r.Rows), rows, r.Failures)
	}
	if got, err := choose("sizing,1KiB"); err != nil || len(got) != 2 {
		t.Errorf("chose %v: %v", got, err)
	}
	if _, err := choose("1KiB,S1"); err == nil {
		t.Error("a case that the page does not have was accepted")
	}
}

func TestRenderWithoutTheFleet(t *testing.T) {
	r := sample(t)
	r.LargePowercut = nil
	for _, section := range []string{"quiet", "powercut", "logins", largePowercut} {
		r.replace(section, nil, nil)
	}
	page, sizing, _, err := rendered(t, r)
	if err != nil || strings.Count(page, "not measured yet") != 3 || strings.Contains(page, "(failed)") {
		t.Errorf("%v:\n%s", err, page)
	}
	contains(t, sizing, "not measured yet")
}

func TestANewRunKeepsOnlyTheLargePowercut(t *testing.T) {
	old := sample(t)
	old.Failures = map[string]string{largePowercut: "lost", "64B": "lost"}
	r := old.startOver(machine{CPU: "6502"}, false)
	if len(r.Rows) != 2 || !r.Row(largePowercut, "seven").valid() || r.LargePowercut.Command != "make it large" ||
		len(r.Failures) != 1 || r.Failures[largePowercut] == "" || r.Machine.CPU != "6502" {
		t.Errorf("the new run begins with %+v", r)
	}
	if got, err := choose(largePowercut); err != nil || !slices.Equal(got, []section{largeSection}) {
		t.Errorf("chose %v: %v", got, err)
	}
}

func TestPagesShowTheStoredResults(t *testing.T) {
	r, err := readResults("../../docs/benchmarks/results.json")
	if err != nil {
		t.Fatal(err)
	}
	page, sizing, targets, err := rendered(t, r)
	if diff := cmp.Diff([]string{page, sizing, targets}, readPages(t, "../..")); err != nil || diff != "" {
		t.Errorf("run go run ./test/bench -docs docs/benchmarks.md -render: %v\n%s", err, diff)
	}
}

func TestRounded(t *testing.T) {
	for v, want := range map[float64]string{0: "0", 0.141: "0.14", 5.84: "5.8", 73.4: "73", 999: "1,000", 2607: "2,600", 125_938: "130,000"} {
		if got := rounded(v); got != want {
			t.Errorf("%v: got %s, want %s", v, got, want)
		}
	}
}
