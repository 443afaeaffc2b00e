package config

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// ParseListener parses the one-line form of a listener:
//
//	tls,address=127.0.0.1:8883,require_client_cert=true,proxy_from=10.0.0.0/8
//
// The kind comes first. The prefix "tls." is optional for the keys of that section. Repeating a list key
// appends to the list. On an error, the result holds the keys that were parsed before it.
func ParseListener(text string) (Listener, error) {
	parts := splitList(text, ",")
	if len(parts) == 0 {
		return Listener{}, fmt.Errorf("a listener is empty: specify its kind and address, such as tls,address=0.0.0.0:8883")
	}
	var l Listener
	if !strings.Contains(parts[0], "=") {
		l.Kind, parts = parts[0], parts[1:]
	}
	fields, names := map[string]reflect.Value{}, []string{}
	collect := func(v reflect.Value, prefix string) {
		for i := range v.NumField() {
			if name := yamlName(v.Type().Field(i)); name != "tls" {
				fields[name], fields[prefix+name] = v.Field(i), v.Field(i)
				names = append(names, name)
			}
		}
	}
	collect(reflect.ValueOf(&l).Elem(), "")
	collect(reflect.ValueOf(&l.TLS).Elem(), "tls.")
	seen := map[string]bool{}
	for _, part := range parts {
		name, value, hasValue := strings.Cut(part, "=")
		name = strings.ReplaceAll(strings.TrimSpace(name), "-", "_")
		field, known := fields[name]
		switch {
		case !known:
			return l, fmt.Errorf("key %s of listener %q is unknown%s", name, text, didYouMean(closestMatch(name, names)))
		case seen[name] && field.Kind() != reflect.Slice:
			return l, fmt.Errorf("key %s of listener %q is duplicated: keep only one", name, text)
		case !hasValue && field.Kind() == reflect.Bool:
			value = "true"
		case !hasValue:
			return l, fmt.Errorf("key %s of listener %q has no value: use %s=…", name, text, name)
		}
		seen[name] = true
		if err := parseInto(field, strings.TrimSpace(value)); err != nil {
			return l, fmt.Errorf("%s=%s of listener %q %w", name, value, text, err)
		}
	}
	if l.Kind == "" || strings.Contains(l.Kind, "=") {
		return l, fmt.Errorf("kind %q of listener %q is unknown: use tls, tcp, ws or wss", l.Kind, text)
	}
	return l, nil
}

// FormatListener is the inverse of ParseListener. It omits keys that have no value.
func FormatListener(l Listener) string {
	parts := []string{l.Kind}
	var add func(v reflect.Value)
	add = func(v reflect.Value) {
		for i := range v.NumField() {
			name, field := yamlName(v.Type().Field(i)), v.Field(i)
			switch {
			case name == "kind" || field.IsZero():
			case field.Kind() == reflect.Struct:
				add(field)
			case field.Kind() == reflect.Slice:
				for j := range field.Len() {
					parts = append(parts, name+"="+formatValue(field.Index(j)))
				}
			default:
				parts = append(parts, name+"="+formatValue(field))
			}
		}
	}
	add(reflect.ValueOf(l))
	return strings.Join(parts, ",")
}

// ListenerDifferences compares two results of FormatListener, and returns "key: old -> new" for each key that differs.
func ListenerDifferences(old, next string) (all []string) {
	var keys []string
	parse := func(text string) map[string]string {
		values := map[string]string{}
		for part := range strings.SplitSeq("kind="+text, ",") {
			key, value, _ := strings.Cut(part, "=")
			values[key] = strings.TrimPrefix(values[key]+" "+value, " ")
			if !slices.Contains(keys, key) {
				keys = append(keys, key)
			}
		}
		return values
	}
	a, b := parse(old), parse(next)
	for _, key := range keys {
		if a[key] != b[key] {
			all = append(all, fmt.Sprintf("%s: %s -> %s", key, cmp.Or(a[key], "none"), cmp.Or(b[key], "none")))
		}
	}
	return all
}

// AllowsUnknownUsers reports whether any listener accepts certificates whose names have no user.
func (c *Config) AllowsUnknownUsers() bool {
	return slices.ContainsFunc(c.Listeners, func(l Listener) bool { return l.AllowUnknown })
}

// HasIdentity reports whether the listener takes user names from client certificates.
func (l *Listener) HasIdentity() bool { return l.Identity == IdentityCN || l.Identity == IdentitySAN }

// AsksForCertificate reports whether the listener asks clients for a certificate.
func (l *Listener) AsksForCertificate() bool { return l.TLS.RequireClientCert || l.HasIdentity() }
