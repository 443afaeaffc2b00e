package units

import (
	"encoding/json"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/quantities"
)

// TestReleasedMeanings compares the grammar with the parsers of configuration keys, flags and query
// parameters in b515b8a. Packages fsm, connector/spec and cli do the same for theirs.
func TestReleasedMeanings(t *testing.T) {
	sizes, durations := 0, 0
	for text := range quantities.Random(100_000) {
		size, err := ParseSize(text)
		if old, oldErr := releasedSize(text); size != old || (err == nil) != (oldErr == nil) {
			t.Fatalf("%q is %d, %v; it was %d, %v", text, size, err, old, oldErr)
		}
		if err == nil {
			sizes++
		}
		d, err := ParseDuration(text)
		old, oldErr := releasedDuration(text)
		if overflowed := old < 0; !overflowed && (d != old || (err == nil) != (oldErr == nil)) {
			t.Fatalf("%q is %v, %v; it was %v, %v", text, d, err, old, oldErr)
		}
		if old, oldErr := time.ParseDuration(text); oldErr == nil && old >= 0 && (err != nil || d != old) {
			t.Fatalf("%q is %v, %v; time.ParseDuration reads %v", text, d, err, old)
		}
		if err == nil {
			durations++
		}
	}
	if sizes < 1000 || durations < 1000 {
		t.Errorf("only %d sizes and %d durations were valid", sizes, durations)
	}
}

func TestWeeksAndDaysOverflowTogether(t *testing.T) {
	const text = "15000w100000d1s"
	if old, err := releasedDuration(text); err != nil || old >= 0 {
		t.Fatalf("the example did not overflow in the release: %v, %v", old, err)
	}
	if d, err := ParseDuration(text); err == nil {
		t.Errorf("%s is read as %v", text, d)
	}
}

// The chart passes backup.interval to the nodes, so its schema must accept every duration.
func TestChartAcceptsDurations(t *testing.T) {
	var schema struct {
		Definitions map[string]struct{ Pattern string }
	}
	data, err := os.ReadFile("../../deploy/helm/mqcluster/values.schema.json")
	if err == nil {
		err = json.Unmarshal(data, &schema)
	}
	pattern := regexp.MustCompile(schema.Definitions["duration"].Pattern)
	if err != nil || pattern.MatchString("soon") {
		t.Fatalf("pattern %q: %v", pattern, err)
	}
	for text := range quantities.Random(100_000) {
		text = strings.ReplaceAll(text, "\u00a0", " ") // Helm's \s matches only ASCII.
		if d, err := ParseDuration(text); err == nil && d > 0 && !pattern.MatchString(text) {
			t.Fatalf("the chart refuses %q", text)
		}
	}
}

// The dashboard warns before a lower limit deletes data. An unknown unit would skip that warning.
func TestDashboardKnowsTheUnits(t *testing.T) {
	script, err := os.ReadFile("../../admin/web/manage/setting-losses.js")
	if err != nil {
		t.Fatal(err)
	}
	suffixes := strings.Fields("ns us µs μs ms s m h d w")
	for _, u := range sizeUnits {
		suffixes = append(suffixes, u.suffix)
	}
	for _, suffix := range suffixes {
		size, _ := ParseSize("1" + suffix)
		d, _ := ParseDuration("1" + suffix)
		want := float64(size) + d.Seconds() // One of the two is zero.
		m := regexp.MustCompile(` ` + suffix + `: (2 \*\* )?([-\de]+),`).FindStringSubmatch(string(script))
		if m == nil {
			t.Fatalf("the dashboard does not know %s", suffix)
		}
		got, _ := strconv.ParseFloat(m[2], 64)
		if m[1] != "" {
			got = math.Exp2(got)
		}
		if got != want {
			t.Errorf("the dashboard reads 1%s as %v, want %v", suffix, got, want)
		}
	}
}

// These are the parsers of b515b8a, without their error texts. Do not change them.

type releasedUnit struct {
	suffix string
	bytes  Size
}

func releasedUnits() []releasedUnit {
	return []releasedUnit{
		{"TiB", TiB}, {"GiB", GiB}, {"MiB", MiB}, {"KiB", KiB},
		{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"KB", 1e3}, {"B", 1},
	}
}

func releasedSize(text string) (Size, error) {
	number, unit := strings.TrimSpace(text), Size(1)
	for _, u := range releasedUnits() {
		if rest, found := strings.CutSuffix(number, u.suffix); found {
			number, unit = strings.TrimSpace(rest), u.bytes
			break
		}
	}
	n, err := strconv.ParseInt(number, 10, 64)
	if err != nil || n < 0 || n > math.MaxInt64/int64(unit) {
		return 0, strconv.ErrSyntax
	}
	return Size(n) * unit, nil
}

func releasedDuration(text string) (time.Duration, error) {
	var whole time.Duration
	rest := strings.TrimSpace(text)
	fail := strconv.ErrSyntax
	if rest == "0" {
		return 0, nil
	}
	for _, u := range []struct {
		suffix string
		length time.Duration
	}{{"w", 7 * 24 * time.Hour}, {"d", 24 * time.Hour}} {
		head, tail, found := strings.Cut(rest, u.suffix)
		if !found {
			continue
		}
		n, err := strconv.ParseInt(head, 10, 32)
		if err != nil || n < 0 || n > int64(math.MaxInt64/u.length) {
			return 0, fail
		}
		whole += time.Duration(n) * u.length
		rest = tail
	}
	if rest == "" && text != "" && whole > 0 {
		return whole, nil
	}
	d, err := time.ParseDuration(rest)
	if err != nil || d < 0 || whole+d < whole {
		return 0, fail
	}
	return whole + d, nil
}
