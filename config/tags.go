package config

import (
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/units"
)

// fieldTags are the tags of a struct field that every Load reads.
type fieldTags struct {
	name, defaultText, seconds, bounds, zero string
	choices                                  []string
}

// tagsByType caches the results of tagsOf. Finding a tag is slow, and a running node loads its configuration every
// few seconds to detect changes.
var tagsByType sync.Map

// tagsOf returns the tags of each field of a struct type. The caller must not change them.
func tagsOf(t reflect.Type) []fieldTags {
	if cached, ok := tagsByType.Load(t); ok {
		return cached.([]fieldTags)
	}
	var all []fieldTags
	for field := range t.Fields() {
		tag := field.Tag.Get
		all = append(all, fieldTags{
			name: yamlName(field), defaultText: tag("default"), seconds: tag("seconds"), bounds: tag("bounds"), zero: tag("zero"),
			choices: strings.Fields(tag("choice")),
		})
	}
	tagsByType.Store(t, all)
	return all
}

// checkTags validates each field of the struct s, recursively, against its choice, seconds and bounds tags.
// prefix is prepended to the key names in messages.
func (v *validator) checkTags(prefix string, s reflect.Value) {
	for i, tags := range tagsOf(s.Type()) {
		name, value := prefix+tags.name, s.Field(i)
		if value.Kind() == reflect.Struct {
			v.checkTags(name+".", value)
			continue
		}
		if len(tags.choices) > 0 {
			v.checkOneOf(name, value.String(), tags.choices...)
		}
		if most := tags.seconds; most != "" {
			d := time.Duration(value.Int())
			v.check(d%time.Second == 0 && inRange(value, "0", most), "%s is %s: use whole seconds, at most %s", name, units.FormatDuration(d), most)
		}
		if tags.bounds != "" {
			v.checkRange(name, value, tags.bounds, tags.zero)
		}
	}
}

// checkRange records a problem if a number, size or duration is outside bounds, which is "LOW..HIGH". If
// zero is not empty, 0 is allowed too, and zero describes its meaning.
func (v *validator) checkRange(name string, value reflect.Value, bounds, zero string) {
	low, high, _ := strings.Cut(bounds, "..")
	if zero != "" && value.IsZero() || inRange(value, low, high) {
		return
	}
	want := low + " to " + high
	switch {
	case high == "":
		want = "at least " + low
	case low == "":
		want = "at most " + high
	case value.Kind() == reflect.Int:
		want = "a number from " + want
	}
	if zero != "" {
		want += ", or 0 for " + zero
	}
	v.check(false, "%s is %s: use %s", name, formatValue(value), want)
}

// inRange reports whether low <= value <= high. The limits are parsed as value's type; "" means no limit.
func inRange(value reflect.Value, low, high string) bool {
	bound := func(text string) int64 {
		b := reflect.New(value.Type()).Elem()
		mustSet(b, text)
		return b.Int()
	}
	return (low == "" || value.Int() >= bound(low)) && (high == "" || value.Int() <= bound(high))
}

// mustSet parses the text of a struct tag into v. It panics on an invalid tag, which is a programming error
// that Defaults reveals at every start and in every test.
func mustSet(v reflect.Value, text string) {
	if err := parseInto(v, text); err != nil {
		panic(text + " " + err.Error())
	}
}

// Defaults returns the default configuration. node.id and admin.socket are empty, because Load derives them.
func Defaults() Config {
	var c Config
	setDefaults(reflect.ValueOf(&c).Elem())
	return c
}

func setDefaults(s reflect.Value) {
	for i, tags := range tagsOf(s.Type()) {
		if value := s.Field(i); value.Kind() == reflect.Struct {
			setDefaults(value)
		} else if tags.defaultText != "" {
			mustSet(value, tags.defaultText)
		}
	}
}
