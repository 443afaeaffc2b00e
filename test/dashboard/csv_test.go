//go:build linux

package dashboard

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// checkCSVCells holds the dashboard's CSV to the examples that the Go writer is tested with.
func checkCSVCells(b *browser) {
	data, err := os.ReadFile("../../auth/sheet/testdata/csv.json")
	setup.Must(b.t, err)
	var examples []struct{ Text, Cell string }
	setup.Must(b.t, json.Unmarshal(data, &examples))
	got := eval[[]string](b, fmt.Sprintf(`import('/lib/csv.js').then(csv => %s.map(e => csv.toCsv([[e.text]])))`, data))
	if len(got) == 0 || len(got) != len(examples) {
		b.t.Fatalf("%d cells for %d examples", len(got), len(examples))
	}
	for i, e := range examples {
		if want := "\ufeff" + e.Cell + "\r\n"; got[i] != want {
			b.t.Errorf("%q is written as %q, want %q", e.Text, got[i], want)
		}
	}
}
