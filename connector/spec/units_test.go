package spec

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/test/support/quantities"
)

// releasedQueueBytes parses the forms of queue.max_bytes that stored connectors have. Do not change it.
func releasedQueueBytes(text string) (uint64, bool) {
	digits, unit := text, uint64(1)
	for i, suffix := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if d, ok := strings.CutSuffix(text, suffix); ok {
			digits, unit = strings.TrimSpace(d), 1<<(10*(i+1))
		}
	}
	bytes, err := strconv.ParseUint(digits, 10, 63)
	return bytes * unit, err == nil && bytes <= math.MaxInt64/unit && bytes*unit >= 1024
}

func TestQueueBytesStayReadable(t *testing.T) {
	for text := range quantities.Random(100_000) {
		q := Queue{MaxBytes: text}
		err := q.check()
		size, sizeErr := units.ParseSize(text)
		if (err == nil) != (sizeErr == nil && size >= 1024) {
			t.Fatalf("%q: %v", text, err)
		}
		if _, wasValid := releasedQueueBytes(text); wasValid && (err != nil || q.MaxBytes != text) {
			t.Fatalf("%q became %q: %v", text, q.MaxBytes, err)
		}
		if old, ok := releasedQueueBytes(q.MaxBytes); err == nil && (!ok || old != uint64(size)) {
			t.Fatalf("%q is stored as %q, which the release reads as %d, %v", text, q.MaxBytes, old, ok)
		}
	}
}

func TestDurationsKeepTheirMeaning(t *testing.T) {
	for text := range quantities.Random(100_000) {
		var old time.Duration
		var d Duration
		n := yaml.Node{Kind: yaml.ScalarNode, Value: text}
		if err := n.Decode(&d); n.Decode(&old) == nil && (err != nil || d != Duration(old)) {
			t.Fatalf("%q was %v, and is %v: %v", text, old, d, err)
		}
	}
}

func TestUnitsInAFile(t *testing.T) {
	const file = "name: k\nfrom: [a]\nqueue: {max_bytes: 2GB}\nwebhook: {url: 'http://127.0.0.1:1', timeout: %s}"
	s, err := Parse(fmt.Appendf(nil, file, "0d5s"))
	if err != nil {
		t.Fatal(err)
	}
	stored, _ := json.Marshal(s)
	text, _ := s.EncodeYAML()
	for _, want := range []string{`"max_bytes":"2000000000"`, `"timeout":5000000000`, "timeout: 5s"} {
		if !strings.Contains(string(stored)+string(text), want) {
			t.Errorf("%s is missing from %s and %s", want, stored, text)
		}
	}
	for value, want := range map[string]string{
		"1d": "use at most 1m", "-1s": "use at most 1m", "5": "line 4: expected a duration", "[1s]": "line 4: expected a duration",
	} {
		if _, err := Parse(fmt.Appendf(nil, file, value)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("timeout: %s: %v", value, err)
		}
	}
}
