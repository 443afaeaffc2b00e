package mapping

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// converter converts values between kinds, using a field's settings for the notation of numbers and times.
type converter struct {
	decimal     byte          // the decimal separator: '.', ',' or 0 to infer it
	unit        time.Duration // the unit of an epoch time, or 0 to infer it
	assumedUnit bool          // unit is Sparkplug's default, so the time must be between 2000 and 2100
	format      string
	zone        *time.Location
	// arrival is when the message was received. It is set only for the time of a row, which is usually close to it.
	arrival time.Time
}

var (
	errMissing = fault.ValueMissing.New()
	errNotText = fault.ValueNotUTF8.New()
	errNotBool = fault.ValueNotBoolean.New()
)

// convert returns v as a value of kind k. Null stays null.
func (how converter) convert(v Value, k Kind) (Value, error) {
	if v.kind == Null || k == Null || v.kind == k {
		return v, nil
	}
	switch k {
	case Bool:
		return how.toBool(v)
	case Int, Float, Decimal:
		return how.toNumber(v, k)
	case Time:
		t, err := how.toTime(v)
		if year := t.UTC().Year(); err == nil && (year < 1 || year > 9999) {
			err = errTimeRange
		} else if err == nil && !how.isPlausible(t) {
			err = errImplausibleTime
		}
		return TimeValue(t), err
	case String:
		return textValue(v.Text())
	case JSON:
		if (v.kind == Float || v.kind == Decimal) && strings.HasSuffix(v.Text(), "Infinity") {
			return Value{}, errInfinityInJSON
		}
		if v.kind != Bytes {
			return JSONValue(string(v.AppendJSON(nil))), nil
		}
		doc, ok := parseDocument(v.s)
		if !ok {
			return Value{}, ErrNotJSON
		}
		return doc.jsonValue(doc.text)
	case Bytes:
		return Value{kind: Bytes, s: v.Text()}, nil
	default:
		return Value{}, fmt.Errorf("unknown type %d", k)
	}
}

const byteOrderMark = "\xef\xbb\xbf"

// textValue returns UTF-8 text as a String, without a byte order mark or the NULs that firmware pads with.
func textValue(text string) (Value, error) {
	if !utf8.ValidString(text) {
		return Value{}, errNotText
	}
	return StringValue(strings.TrimRight(strings.TrimPrefix(text, byteOrderMark), "\x00")), nil
}

// trimPadding removes a byte order mark, surrounding white space and trailing NULs.
func trimPadding(text string) string {
	return strings.TrimRight(strings.TrimLeft(strings.TrimPrefix(text, byteOrderMark), " \t\r\n"), " \t\r\n\x00")
}

// parseBoolWord parses true, on, yes, false, off and no, in any case.
func parseBoolWord(text string) (on, ok bool) {
	if len(text) > len("false") {
		return false, false
	}
	switch strings.ToLower(text) {
	case "true", "on", "yes":
		return true, true
	case "false", "off", "no":
		return false, true
	}
	return false, false
}

func (how converter) toBool(v Value) (Value, error) {
	if text := trimPadding(v.Text()); len(text) == 1 && strings.Contains("tTyYfFnN", text) {
		return BoolValue(strings.Contains("tTyY", text)), nil
	}
	n, err := how.convert(v, Int)
	if err != nil || v.kind == Time || n.n != 0 && n.n != 1 {
		return Value{}, errNotBool
	}
	return BoolValue(n.n == 1), nil
}

var (
	errNotNumber      = fault.ValueNotNumber.New()
	errAmbiguousComma = fault.ValueCommaAmbiguous.New()
	errFraction       = fault.ValueNotWhole.New()
	errRange          = fault.ValueOutOfRange.New()
)

// maxNumberLen limits the characters of a number, and the magnitude of an exponent that is expanded.
const maxNumberLen = 400

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func allDigits(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < '0' || r > '9' })
}

func (how converter) toNumber(v Value, k Kind) (Value, error) {
	switch {
	case v.kind == Int && k == Float:
		return Value{kind: Float, n: FloatValue(float64(v.n)).n, s: v.s}, nil
	case v.kind == Time && how.unit == 0:
		return Value{}, errors.New("converting a time to a number requires a unit")
	case v.kind == Time:
		perSecond := int64(time.Second / how.unit)
		if v.n >= math.MaxInt64/perSecond || v.n <= math.MinInt64/perSecond {
			return Value{}, errRange
		}
		return how.convert(IntValue(v.n*perSecond+int64(v.nsec)/int64(how.unit)), k)
	}
	text, err := how.decimalText(v)
	switch {
	case err != nil:
		return Value{}, err
	case k == Decimal:
		return Value{kind: Decimal, s: text}, nil
	case k == Int:
		n, rest, err := splitDecimal(text)
		if err == nil && rest != "" {
			err = errFraction
		}
		return IntValue(n), err
	}
	f, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return Value{}, errRange
	}
	return FloatValue(f), nil
}

// decimalText normalises v, in the device's notation, to a JSON number, NaN, Infinity or -Infinity.
func (how converter) decimalText(v Value) (string, error) {
	if v.kind == Int || v.kind == Float || v.kind == Decimal {
		return v.Text(), nil
	}
	text := trimPadding(v.Text())
	if on, ok := parseBoolWord(text); ok {
		return IntValue(BoolValue(on).n).Text(), nil
	}
	if name := nonFiniteName(text); name != "" {
		return name, nil
	}
	if len(text) > maxNumberLen {
		return "", errNotNumber
	}
	sign, text := cutSign(text)
	exponent := ""
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		text, exponent = text[:i], text[i:]
		if _, digits := cutSign(exponent[1:]); digits == "" || !allDigits(digits) {
			return "", errNotNumber
		}
	}
	whole, fraction, err := how.splitDigits(text)
	if err != nil {
		return "", err
	}
	if whole = strings.TrimLeft(whole, "0"); whole == "" {
		whole = "0"
	}
	if fraction != "" {
		return sign + whole + "." + fraction + exponent, nil
	}
	return sign + whole + exponent, nil
}

func cutSign(text string) (sign, rest string) {
	if rest, ok := strings.CutPrefix(text, "-"); ok {
		return "-", rest
	}
	return "", strings.TrimPrefix(text, "+")
}

// nonFiniteName returns NaN, Infinity or -Infinity for their spellings in C, Python or JavaScript, or "".
func nonFiniteName(text string) string {
	switch sign, word := cutSign(text); {
	case strings.EqualFold(word, "nan"):
		return "NaN"
	case strings.EqualFold(word, "inf"), strings.EqualFold(word, "infinity"):
		return sign + "Infinity"
	}
	return ""
}

// splitDigits returns the digits before and after the decimal separator, without thousands separators. If the
// field specifies no separator, it is inferred, and an ambiguous number such as 1,234 is an error.
func (how converter) splitDigits(text string) (whole, fraction string, err error) {
	sign, separators := how.decimal, []string{".", ",", " ", "'", "\u00a0", "\u202f"}
	if sign == 0 {
		// Unless the field specifies decimal, "21 500" might be two numbers.
		separators = separators[:2]
		switch commas, points := strings.Count(text, ","), strings.Count(text, "."); {
		case commas == 1 && points == 0 && isGrouped(text, ","):
			return "", "", errAmbiguousComma
		case commas == 1 && strings.IndexByte(text, ',') > strings.LastIndexByte(text, '.'), commas == 0 && points > 1:
			sign = ','
		default:
			sign = '.'
		}
	}
	whole, fraction, _ = strings.Cut(text, string(sign))
	for _, separator := range separators {
		if !allDigits(whole) && isGrouped(whole, separator) {
			whole = strings.ReplaceAll(whole, separator, "")
		}
	}
	if whole == "" && fraction == "" || !allDigits(whole) || !allDigits(fraction) {
		return "", "", errNotNumber
	}
	return whole, fraction, nil
}

// isGrouped reports whether text consists of digits with thousands separators, such as 1,234,567.
func isGrouped(text, separator string) bool {
	groups := strings.Split(text, separator)
	for i, group := range groups {
		if !allDigits(group) || i > 0 && len(group) != 3 || i == 0 && (group == "" || len(group) > 3 || group[0] == '0') {
			return false
		}
	}
	return len(groups) > 1
}

// splitDecimal returns the integer part of a Decimal's text, and its fractional digits without trailing
// zeros. It does not use a float, which would round beyond 15 digits.
func splitDecimal(numeral string) (n int64, fraction string, err error) {
	if !isDigit(numeral[len(numeral)-1]) {
		return 0, "", errNotNumber
	}
	sign, text := cutSign(numeral)
	shift := 0
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		if shift, err = strconv.Atoi(text[i+1:]); err != nil || shift > maxNumberLen || shift < -maxNumberLen {
			return 0, "", errRange
		}
		text = text[:i]
	}
	whole, fraction, _ := strings.Cut(text, ".")
	if shift != 0 {
		padding := strings.Repeat("0", max(shift, -shift))
		digits, point := padding+whole+fraction+padding, len(padding)+len(whole)+shift
		whole, fraction = digits[:point], digits[point:]
	}
	if n, err = strconv.ParseInt(sign+whole, 10, 64); err != nil {
		return 0, "", errRange
	}
	return n, strings.TrimRight(fraction, "0"), nil
}
