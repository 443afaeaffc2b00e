package units

import (
	"testing"
	"time"
)

func TestSizesAndDurations(t *testing.T) {
	for text, want := range map[string]Size{"0": 0, "17": 17, "1KiB": 1024, "1 MiB": MiB, "3kB": 3000, "2GB": 2e9, "5B": 5} {
		if got, err := ParseSize(text); err != nil || got != want {
			t.Errorf("%s: %d, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "-1", "1.5MiB", "9999999999TiB", "MiB", "1m"} {
		if got, err := ParseSize(text); err == nil {
			t.Errorf("%q was read as %d", text, got)
		}
	}
	for text, want := range map[string]time.Duration{"0": 0, "0s": 0, "5s": 5 * time.Second, "14d": 336 * time.Hour, "1w2d3h": 219 * time.Hour, "1m30s": 90 * time.Second} {
		got, err := ParseDuration(text)
		if err != nil || got != want {
			t.Errorf("%s: %s, %v", text, got, err)
		}
		if again, err := ParseDuration(FormatDuration(got)); err != nil || again != got {
			t.Errorf("%s is formatted as %s", text, FormatDuration(got))
		}
	}
	for _, text := range []string{"", "5", "-5s", "d", "1x", "99999999999d", "200000d200000d"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q was read as %s", text, got)
		}
	}
}

func TestThousands(t *testing.T) {
	for n, want := range map[int]string{0: "0", 999: "999", 1000: "1,000", 12345: "12,345", 1002003: "1,002,003", -1500: "-1,500"} {
		if got := Thousands(n); got != want {
			t.Errorf("%d is written %s", n, got)
		}
	}
}
