//go:build linux

package helm

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// objects are rendered objects by "Kind/name".
type objects map[string]any

// offline runs Helm without access to any cluster.
func offline(t *testing.T, args ...string) (string, error) {
	t.Helper()
	return output(command(t.Context(), os.DevNull, "helm", args...))
}

// template renders a chart as the release mqcluster in the namespace iot, with an existing
// bootstrap Secret unless one of the documents of values says otherwise.
func template(t *testing.T, chart string, values ...string) (string, error) {
	t.Helper()
	args := []string{"template", "mqcluster", chart, "--namespace=iot", "--values", tempFile(t, "bootstrap: {existingSecret: mine}")}
	for _, document := range values {
		args = append(args, "--values", tempFile(t, document))
	}
	return offline(t, args...)
}

func render(t *testing.T, values ...string) objects {
	t.Helper()
	text, err := template(t, chart, values...)
	setup.Must(t, err)
	return parseObjects(t, text)
}

// probeChart returns a chart that passes its values to one named template. It is for the checks that
// the real chart calls only when it can see a cluster.
func probeChart(t *testing.T, file, name string) string {
	t.Helper()
	dir := t.TempDir()
	setup.Must(t, os.Mkdir(filepath.Join(dir, "templates"), 0o700))
	for path, content := range map[string]string{
		"Chart.yaml":          "{apiVersion: v2, name: probe, version: 1.0.0}",
		"templates/" + file:   readFile(t, chart+"/templates/"+file),
		"templates/call.yaml": fmt.Sprintf("{{ include %q .Values }}", name),
	} {
		setup.Must(t, os.WriteFile(filepath.Join(dir, path), []byte(content), 0o600))
	}
	return dir
}

func parseObjects(t *testing.T, text string) objects {
	t.Helper()
	all := objects{}
	for decoder := yaml.NewDecoder(strings.NewReader(text)); ; {
		var object any
		err := decoder.Decode(&object)
		if errors.Is(err, io.EOF) {
			return all
		}
		setup.Must(t, err)
		key := fmt.Sprint(at(object, "kind"), "/", at(object, "metadata.name"))
		if all[key] != nil {
			t.Fatalf("%s is rendered twice", key)
		}
		all[key] = object
	}
}

func (o objects) pod() any { return at(o["StatefulSet/mqcluster"], "spec.template") }

// file returns an entry of the nodes' ConfigMap.
func (o objects) file(name string) string {
	return at(o["ConfigMap/mqcluster"], "data").(map[string]any)[name].(string)
}

func parse(t *testing.T, text string) (value any) {
	t.Helper()
	setup.Must(t, yaml.Unmarshal([]byte(text), &value))
	return value
}

// at follows a path of keys and indexes that are separated by dots. It returns nil if there is
// nothing at the path.
func at(value any, path string) any {
	for step := range strings.SplitSeq(path, ".") {
		switch v := value.(type) {
		case map[string]any:
			value = v[step]
		case []any:
			i, err := strconv.Atoi(step)
			if err != nil || i >= len(v) {
				return nil
			}
			value = v[i]
		default:
			return nil
		}
	}
	return value
}

func list(value any, path string) []any {
	items, _ := at(value, path).([]any)
	return items
}

// wantAt compares the value at a path with YAML text.
func wantAt(t *testing.T, value any, path, want string) {
	t.Helper()
	if diff := cmp.Diff(parse(t, want), at(value, path)); diff != "" {
		t.Errorf("%s, want (-) and got (+):\n%s", path, diff)
	}
}

// selects reports whether labels has every label of selector.
func selects(selector, labels any) bool {
	for key, value := range selector.(map[string]any) {
		if labels.(map[string]any)[key] != value {
			return false
		}
	}
	return true
}
