package web

import (
	"strings"
	"testing"
)

// The dashboard loads nothing from elsewhere, runs nothing that stands in the page, and is small.
func TestFiles(t *testing.T) {
	total := 0
	for name, a := range loadAssets() {
		total += len(a.plain)
		text := string(a.plain)
		for _, bad := range []string{"http://", "https://", "innerHTML", "<script>", "style=\"", "onclick=\""} {
			if i := strings.Index(text, bad); i >= 0 && !strings.Contains(text[i:min(len(text), i+40)], "www.w3.org/2000/svg") {
				t.Errorf("%s has %q", name, text[i:min(len(text), i+40)])
			}
		}
	}
	if total > 300<<10 {
		t.Errorf("the dashboard has %d bytes", total)
	}
}
