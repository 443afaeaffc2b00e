package config

import (
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/mqcluster/mqcluster/internal/spelling"
)

// EnvPrefix is the prefix of the environment variables that set configuration keys.
const EnvPrefix = "MQCLUSTER_"

// TimeZoneEnv is the default of the administration commands' --time-zone. A node ignores it.
const TimeZoneEnv = EnvPrefix + "TIME_ZONE"

// ListenersKey names the only key whose elements are structs. See ParseListener for its flag and variable.
const ListenersKey = "listeners"

// Key describes one configuration key.
type Key struct {
	Name    string // as in the file, dotted: limits.max_packet_size
	Flag    string // without the two dashes: limits.max-packet-size
	Env     string // MQCLUSTER_LIMITS_MAX_PACKET_SIZE
	Help    string
	Default string
	// Live says when a change takes effect on a running node. It is empty if the key requires a restart.
	Live     string
	List     bool // the flag may be repeated, the variable holds a separated list
	isPath   bool
	isBackup bool // it is a path, or a URL in an object store
	index    []int
}

// Keys lists every configuration key, in the order of the fields of Config.
func Keys() []Key { return slices.Clone(allKeys()) }

// allKeys reads the tags of Config only once, because every start of the program asks for the keys of each command.
var allKeys = sync.OnceValue(func() []Key {
	defaults := Defaults()
	return collectKeys(reflect.ValueOf(&defaults).Elem(), "", nil)
})

// isPath reports whether a key names a file or directory, which may be relative to the configuration file.
func isPath(field reflect.StructField) bool { return field.Tag.Get("kind") == "path" }

// collectKeys lists the keys of the struct v recursively. prefix and index locate v within Config.
func collectKeys(v reflect.Value, prefix string, index []int) []Key {
	var keys []Key
	for i := range v.NumField() {
		field, value := v.Type().Field(i), v.Field(i)
		at := append(append([]int(nil), index...), i)
		name := prefix + yamlName(field)
		if field.Type.Kind() == reflect.Struct {
			keys = append(keys, collectKeys(value, name+".", at)...)
			continue
		}
		key := Key{
			Name:     name,
			Flag:     strings.ReplaceAll(name, "_", "-"),
			Env:      EnvPrefix + strings.ToUpper(strings.ReplaceAll(name, ".", "_")),
			Help:     field.Tag.Get("help"),
			Live:     field.Tag.Get("live"),
			List:     field.Type.Kind() == reflect.Slice,
			isPath:   isPath(field),
			isBackup: field.Tag.Get("kind") == "backup",
			index:    at,
		}
		if name == ListenersKey {
			key.Flag = "listener"
			key.Default = field.Tag.Get("default")
		} else {
			key.Default = formatValue(value)
		}
		keys = append(keys, key)
	}
	return keys
}

func yamlName(field reflect.StructField) string {
	name, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
	return name
}

// closestMatch returns the candidate of which text is most likely a misspelling, or "" if none is close.
func closestMatch(text string, candidates []string) string {
	best, distance := "", 1+max(2, len(text)/3)
	for _, candidate := range candidates {
		// A key may have been written with dashes or in capitals.
		d := spelling.Distance(strings.ToLower(strings.ReplaceAll(text, "-", "_")), candidate)
		if d < distance {
			best, distance = candidate, d
		}
	}
	return best
}

// ListenerKeys lists the keys of one listener. Only Name and Help are set.
func ListenerKeys() []Key { return collectListenerKeys(reflect.TypeFor[Listener](), "") }

func collectListenerKeys(t reflect.Type, prefix string) (keys []Key) {
	for field := range t.Fields() {
		name := prefix + yamlName(field)
		if field.Type.Kind() == reflect.Struct {
			keys = append(keys, collectListenerKeys(field.Type, name+".")...)
			continue
		}
		keys = append(keys, Key{Name: name, Help: field.Tag.Get("help")})
	}
	return keys
}

// Difference is a key whose value differs between two configurations.
type Difference struct {
	Key
	Old, New string
}

// Differences lists the keys whose values differ between c and next, in the order of the fields of Config.
func (c *Config) Differences(next *Config) (all []Difference) {
	was, is := reflect.ValueOf(c).Elem(), reflect.ValueOf(next).Elem()
	for _, key := range Keys() {
		before, after := was.FieldByIndex(key.index), is.FieldByIndex(key.index)
		if before.Comparable() && before.Equal(after) {
			continue // Formatting is slow, and a running node compares its configuration every few seconds.
		}
		if d := (Difference{key, formatValue(before), formatValue(after)}); d.Old != d.New {
			all = append(all, d)
		}
	}
	return all
}

// Adopt returns a copy of c with the values from next for all keys that can change at run time.
func (c *Config) Adopt(next *Config) *Config {
	out := *c
	to, from := reflect.ValueOf(&out).Elem(), reflect.ValueOf(next).Elem()
	for _, key := range Keys() {
		if key.Live != "" {
			to.FieldByIndex(key.index).Set(from.FieldByIndex(key.index))
		}
	}
	return &out
}
