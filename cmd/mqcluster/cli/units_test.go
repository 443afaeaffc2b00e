package cli

import (
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/test/support/quantities"
)

func TestSeconds(t *testing.T) {
	for _, tt := range []struct {
		text    string
		endless bool
		want    time.Duration // -1: refused
	}{
		{"30", false, 30 * time.Second}, {"30s", false, 30 * time.Second}, {"1m0s", false, time.Minute}, {"0", false, 0},
		{"0.2", false, 200 * time.Millisecond}, {"3600", true, time.Hour}, {"2d", true, 48 * time.Hour},
		{"-1", true, neverExpires}, {"∞", true, neverExpires}, {"4294967295", true, neverExpires},
		{"-1", false, -1}, {"-5", true, -1}, {"soon", false, -1}, {"", false, -1},
	} {
		got := time.Duration(-1)
		err := SecondsFlag(&got, tt.endless).Set(tt.text)
		if got != tt.want || (err != nil) != (tt.want < 0) {
			t.Errorf("%q: %s, %v", tt.text, got, err)
		}
	}
}

// These flags were released with pflag's parsers. They accept what those do, and otherwise the grammar.
func TestFlagsKeepTheirMeaning(t *testing.T) {
	var size int
	var d time.Duration
	old, flags := new(pflag.FlagSet), new(pflag.FlagSet)
	oldSize, oldDuration := old.Int("size", 0, ""), old.Duration("for", 0, "")
	flags.Var(IntSizeFlag(&size), "size", "")
	DurationVar(flags, &d, "for", 0, "")
	for text := range quantities.Random(100_000) {
		wantSize, wantErr := units.ParseIntSize(text)
		if old.Set("size", text) == nil {
			wantSize, wantErr = *oldSize, nil
		}
		if err := flags.Set("size", text); size != wantSize || (err == nil) != (wantErr == nil) {
			t.Fatalf("--size %q is %d, %v; want %d, %v", text, size, err, wantSize, wantErr)
		}
		want, wantErr := units.ParseDuration(text)
		if old.Set("for", text) == nil {
			want, wantErr = *oldDuration, nil
		}
		if err := flags.Set("for", text); d != want || (err == nil) != (wantErr == nil) {
			t.Fatalf("--for %q is %v, %v; want %v, %v", text, d, err, want, wantErr)
		}
	}
}
