package cli

import (
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/mqcluster/mqcluster/internal/units"
)

// neverExpires is the MQTT 5 session expiry interval that means no expiry [MQTT-3.1.2.11.2].
const neverExpires = math.MaxUint32 * time.Second

// SecondsFlag is a duration flag that also accepts a plain number of seconds, as Mosquitto's tools do. With
// allowNever, it also accepts their -1 and ∞ for a session that never expires.
func SecondsFlag(d *time.Duration, allowNever bool) pflag.Value {
	text := func() string {
		switch {
		case *d == 0:
			return ""
		case allowNever && *d == neverExpires:
			return "-1"
		}
		return units.FormatDuration(*d)
	}
	return flagValue{"duration", text, func(text string) error {
		if allowNever && (text == "-1" || text == "∞") {
			*d = neverExpires
			return nil
		}
		given, err := units.ParseDuration(text)
		if err != nil {
			given, err = units.ParseDuration(text + "s")
		}
		if err == nil {
			*d = given
		}
		return err
	}}
}

// parsedFlag is a flag whose value is read by parse and shown by format.
func parsedFlag[T any](kind string, value *T, parse func(string) (T, error), format func(T) string) pflag.Value {
	return flagValue{kind, func() string { return format(*value) }, func(text string) (err error) {
		*value, err = parse(text)
		return err
	}}
}

// DurationFlag is a flag for a duration that is not negative.
func DurationFlag(d *time.Duration) pflag.Value {
	return parsedFlag("duration", d, units.ParseDuration, units.FormatDuration)
}

// DurationTextFlag is DurationFlag for a request that takes the duration as text. That stays empty without the flag.
func DurationTextFlag(text *string) pflag.Value {
	return flagValue{"duration", func() string { return *text }, func(given string) error {
		d, err := units.ParseDuration(given)
		*text = units.FormatDuration(d)
		return err
	}}
}

// DeletionAgeFlag is DurationTextFlag for the age from which a command deletes. It refuses 0, which would select everything.
func DeletionAgeFlag(text *string) pflag.Value {
	flag := DurationTextFlag(text)
	return flagValue{flag.Type(), flag.String, func(given string) error {
		if d, err := units.ParseDuration(given); err == nil && d < time.Millisecond {
			return errors.New("would select everything: use at least 1ms, such as 90m or 30d")
		}
		return flag.Set(given)
	}}
}

// DurationVar replaces pflag's DurationVar, which refuses days and weeks. Both accept negative values.
func DurationVar(flags *pflag.FlagSet, d *time.Duration, name string, value time.Duration, usage string) {
	*d = value
	flags.Var(parsedFlag("duration", d, units.ParseSignedDuration, units.FormatDuration), name, usage)
	if value == 0 {
		flags.Lookup(name).DefValue = "0" // Otherwise the help would add "(default 0s)".
	}
}

// SizeFlag is a flag for a size in bytes, such as 64KiB.
func SizeFlag(size *units.Size) pflag.Value {
	return parsedFlag("size", size, units.ParseSize, units.Size.String)
}

// IntSizeFlag is a size flag that was released as an integer flag. A number without a unit is
// therefore read as pflag reads it: 0x400 is hexadecimal, and 0100 is octal.
func IntSizeFlag(size *int) pflag.Value {
	return parsedFlag("size", size, func(text string) (int, error) {
		if n, err := strconv.ParseInt(text, 0, 0); err == nil {
			return int(n), nil
		}
		return units.ParseIntSize(text)
	}, strconv.Itoa)
}
