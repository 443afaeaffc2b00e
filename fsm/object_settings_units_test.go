package fsm

import (
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/test/support/quantities"
)

func TestSettingDefaults(t *testing.T) {
	for _, k := range SettingKeys() {
		if err := CheckSetting(k.Key, k.Default); err != nil {
			t.Error(err)
		}
	}
}

// TestSettingUnits compares every size and duration setting with its parser in b515b8a.
func TestSettingUnits(t *testing.T) {
	for key, field := range map[string]func(Limits) uint64{
		"queue.max_bytes":    func(l Limits) uint64 { return l.MaxBytes },
		"queue.total_bytes":  func(l Limits) uint64 { return l.TotalBytes },
		"retained.max_bytes": func(l Limits) uint64 { return l.RetainedBytes },
	} {
		compareWithRelease(t, key, field, releasedSize, units.ParseSize, func(n uint64) bool { return n > 0 })
	}
	compareWithRelease(t, "devices.max_bytes", func(l Limits) uint64 { return l.DeviceMaxBytes },
		releasedSize, units.ParseSize, func(n uint64) bool { return n >= 64<<10 })
	isAge := func(d time.Duration) bool { return d == 0 || d >= time.Second }
	compareWithRelease(t, "queue.max_age", func(l Limits) time.Duration { return l.MaxAge },
		releasedAge, units.ParseDuration, isAge)
	compareWithRelease(t, "devices.max_age", func(l Limits) time.Duration { return l.DeviceMaxAge },
		releasedDays, units.ParseDuration, isAge)
	compareWithRelease(t, "alarms.offline_after", func(l Limits) time.Duration { return l.OfflineAfter },
		releasedDays, units.ParseDuration, func(d time.Duration) bool { return d >= time.Second })
}

func compareWithRelease[T, G ~int64 | ~uint64](t *testing.T, key string, field func(Limits) T,
	released func(*T, string) error, grammar func(string) (G, error), inRange func(T) bool) {
	t.Helper()
	fallback, kept, rewritten := field(DefaultLimits()), 0, 0
	for text := range quantities.Random(10_000) {
		var old T
		wasValid := released(&old, text) == nil && inRange(old)
		meant, err := grammar(text)
		valid := err == nil && inRange(T(meant))
		canonical, err := CanonicalSetting(key, text)
		if canonical == "0" && fallback == field(Limits{MaxBytes: NoLimit, TotalBytes: NoLimit}) && fallback != 0 {
			// The release ignored a size of 0. It now means no limit, as does the default.
			if got := field(limitsOf(map[string]string{key: text})); meant != 0 || got != fallback {
				t.Fatalf("%s=%q means %v, and applies as %v", key, text, meant, got)
			}
			continue
		}
		if valid != (err == nil) || wasValid != (CheckSetting(key, text) == nil) {
			t.Fatalf("%s=%q: valid in the grammar %v, in the release %v; now %v", key, text, valid, wasValid, err)
		}
		switch {
		case wasValid:
			if kept++; canonical != text || T(meant) != old {
				t.Fatalf("%s=%q was %v, and is %v stored as %q", key, text, old, meant, canonical)
			}
		case valid:
			if rewritten++; released(&old, canonical) != nil || old != T(meant) || CheckSetting(key, canonical) != nil {
				t.Fatalf("%s=%q means %v, but the release reads %q as %v", key, text, meant, canonical, old)
			}
			fallthrough
		default:
			old = fallback
		}
		if got := field(limitsOf(map[string]string{key: text})); got != old {
			t.Fatalf("a log entry with %s=%q applies as %v, and in the release as %v", key, text, got, old)
		}
	}
	if kept < 50 || rewritten < 50 {
		t.Errorf("%s: only %d texts were kept and %d rewritten", key, kept, rewritten)
	}
}

// These are the parsers of b515b8a, without their error texts. Do not change them.

func releasedSize(to *uint64, v string) error {
	digits, unit := v, uint64(1)
	for i, suffix := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if d, ok := strings.CutSuffix(v, suffix); ok {
			digits, unit = strings.TrimSpace(d), 1<<(10*(i+1))
		}
	}
	n, err := strconv.ParseUint(digits, 10, 63)
	if err != nil || n == 0 || n > math.MaxInt64/unit {
		return strconv.ErrSyntax
	}
	*to = n * unit
	return nil
}

func releasedAge(to *time.Duration, v string) error {
	if v == "0" {
		*to = 0
		return nil
	}
	d, err := time.ParseDuration(v)
	if err != nil || d < time.Second {
		return strconv.ErrSyntax
	}
	*to = d
	return nil
}

func releasedDays(to *time.Duration, v string) error {
	const day = 24 * time.Hour
	digits, inDays := strings.CutSuffix(v, "d")
	if n, err := strconv.ParseUint(digits, 10, 16); inDays && err == nil && n > 0 {
		*to = time.Duration(n) * day
		return nil
	}
	if releasedAge(to, v) != nil {
		return strconv.ErrSyntax
	}
	return nil
}

func TestSwitchesAcceptBooleans(t *testing.T) {
	for _, k := range SettingKeys() {
		isSwitch := CheckSetting(k.Key, "on") == nil && CheckSetting(k.Key, "off") == nil && k.Default == "off"
		if !isSwitch {
			if got, err := CanonicalSetting(k.Key, "true"); err == nil && got != "true" {
				t.Errorf("%s is not a switch, but stores true as %s", k.Key, got)
			}
			continue
		}
		for text, want := range map[string]string{"true": "on", "True": "on", "false": "off"} {
			if got, err := CanonicalSetting(k.Key, text); got != want || err != nil {
				t.Errorf("%s=%s is stored as %q, want %s: %v", k.Key, text, got, want, err)
			}
		}
		// Earlier releases ignore such an entry in the Raft log.
		if limitsOf(map[string]string{k.Key: "true"}) != DefaultLimits() {
			t.Errorf("a stored %s=true has an effect", k.Key)
		}
	}
}
