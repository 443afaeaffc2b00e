// Package units parses and formats sizes and durations. Flags, files, settings and query parameters
// all use its grammar, which docs/reference/units.md describes.
package units

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"time"
)

// Size is a number of bytes. Its text is "1MiB", "64KB" or a plain number.
type Size int64

// The units of Size.
const (
	KiB Size = 1 << 10
	MiB Size = 1 << 20
	GiB Size = 1 << 30
	TiB Size = 1 << 40
)

// sizeUnits lists the suffixes: the binary ones first, and the longer before those they end in.
var sizeUnits = []struct {
	suffix string
	bytes  Size
}{
	{"TiB", TiB}, {"GiB", GiB}, {"MiB", MiB}, {"KiB", KiB},
	{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"KB", 1e3}, {"B", 1},
}

// ParseSize reads the text of a Size.
func ParseSize(text string) (Size, error) {
	number, unit := strings.TrimSpace(text), Size(1)
	for _, u := range sizeUnits {
		if rest, found := strings.CutSuffix(number, u.suffix); found {
			number, unit = strings.TrimSpace(rest), u.bytes
			break
		}
	}
	n, err := strconv.ParseInt(number, 10, 64)
	if err != nil || n < 0 || n > math.MaxInt64/int64(unit) {
		return 0, errors.New("is not a size: use a whole number and a unit, such as 64KiB or 1MiB")
	}
	return Size(n) * unit, nil
}

// ParseIntSize is ParseSize for a value that must fit an int, which may have 32 bits.
func ParseIntSize(text string) (int, error) {
	size, err := ParseSize(text)
	if size > math.MaxInt {
		return 0, errors.New("is too large for a 32-bit system: use less than 2GiB")
	}
	return int(size), err
}

// Canonical returns the text to replicate for s, which was parsed from text. A plain number, or one with a binary
// unit, is returned unchanged. The result is stored and compared, so it must not change between releases.
func (s Size) Canonical(text string) string {
	if strings.Trim(text, "0123456789") == "" || strings.HasSuffix(text, "iB") && !strings.Contains(text, "+") {
		return text
	}
	return strconv.FormatInt(int64(s), 10)
}

// String returns the text with the largest unit that divides s.
func (s Size) String() string {
	for _, u := range sizeUnits[:4] {
		if s != 0 && s%u.bytes == 0 {
			return strconv.FormatInt(int64(s/u.bytes), 10) + u.suffix
		}
	}
	return strconv.FormatInt(int64(s), 10)
}

// Rounded returns an approximate text for people, such as "1.5GiB".
func (s Size) Rounded() string {
	for _, u := range sizeUnits[:4] {
		if s >= u.bytes {
			return strings.TrimSuffix(strconv.FormatFloat(float64(s)/float64(u.bytes), 'f', 1, 64), ".0") + u.suffix
		}
	}
	return strconv.FormatInt(int64(s), 10) + "B"
}

// ParseDuration is time.ParseDuration with days (d) and weeks (w), and without negative values.
func ParseDuration(text string) (time.Duration, error) {
	var whole time.Duration
	rest := strings.TrimSpace(text)
	fail := errors.New("is not a duration: use a number and a unit, such as 500ms, 5s, 10m, 2h or 14d")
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
		if err != nil || n < 0 || n > int64((math.MaxInt64-whole)/u.length) {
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

// ParseSignedDuration also accepts the negative values of time.ParseDuration. It is for callers
// that check the range themselves.
func ParseSignedDuration(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	return ParseDuration(text)
}

// FormatDuration is the inverse of ParseDuration, without units that are zero.
func FormatDuration(d time.Duration) string {
	const day = 24 * time.Hour
	if d >= day && d%day == 0 {
		return strconv.FormatInt(int64(d/day), 10) + "d"
	}
	return FormatHours(d)
}

// FormatHours is FormatDuration without days, so that time.ParseDuration can read the result.
func FormatHours(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

// Thousands formats n with commas as thousands separators.
func Thousands[N int | int64](n N) string {
	s := strconv.FormatInt(int64(n), 10)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
