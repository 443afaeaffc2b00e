package connectors

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/spec"
)

// TestValuesMeanTheSameAsTheText checks that a client can send the JSON of a definition back without changing it.
func TestValuesMeanTheSameAsTheText(t *testing.T) {
	for text, fields := range map[string][]string{
		`{name: a, mqtt: {address: "tcp://h", user: u, password_file: f, version: 5, retain: false, window: 7, keep_alive: 90s,
			topics: ['# in 1 "a b/" ""']}}`: nil,
		`{name: a, from: ["#"], qos0: [], since: 2026-12-24T09:00:00Z, queue: {max_messages: 100},
			map: {fields: {z: payload.z float, 40001: topic.2, "true": {expr: "1.0", required: false}}},
			webhook: {url: "https://h/private", header_files: {X-Key: f}, reject: [409]}}`: {"z", "40001", "true"},
	} {
		s, err := spec.Parse([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.LoadFiles(func(string) (string, error) { return "private", nil }); err != nil {
			t.Fatal(err)
		}
		s.Redact()
		k := Kind(nil)
		out, err := describeDefinition(k, &Definition{spec: s})
		if err != nil || !slices.Equal(out.Fields, fields) || strings.Contains(string(out.Values), "private") {
			t.Fatalf("%s with the fields %q: %v", out.Values, out.Fields, err)
		}
		parse := func(text string) *spec.Spec {
			d, err := parseEdit(k, "a", text, nil)
			if err != nil {
				t.Fatalf("%s: %v", text, err)
			}
			if d.spec.Map != nil {
				slices.SortFunc(d.spec.Map.Fields, func(a, b mapping.Field) int { return strings.Compare(a.Name, b.Name) })
			}
			return d.spec
		}
		if diff := cmp.Diff(parse(out.Text), parse(string(out.Values))); diff != "" {
			t.Error(diff)
		}
	}
}
