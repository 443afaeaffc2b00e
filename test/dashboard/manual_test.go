//go:build linux

package dashboard

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// TestManualSite searches the site that make site has built, and checks that it loads nothing from elsewhere.
func TestManualSite(t *testing.T) {
	server := httptest.NewServer(http.FileServer(http.Dir("../../bin/site")))
	t.Cleanup(server.Close)
	b := openBrowser(t)

	const field = ".md-search__input"
	for _, search := range []struct{ from, language, query, finds string }{
		{"index.html", "en", "disk_low", "docs/runbook.html"},
		{"docs/runbook.html", "en", "MqclusterNoLeader", "docs/runbook.html"},
		{"docs/get-started/cluster.html", "en", "witness", "docs/operations/zones.html"},
		{"docs/README.zh-CN.html", "zh", "恢复备份", "docs/tasks/backup.zh-CN.html"},
	} {
		b.run("open "+search.from, chromedp.Navigate(server.URL+"/"+search.from))
		if got := eval[string](b, "document.documentElement.lang"); got != search.language {
			t.Errorf("%s has the language %q, want %q", search.from, got, search.language)
		}
		b.run("search for "+search.query, chromedp.Click(chromedp.CSS(field)), chromedp.SendKeys(chromedp.CSS(field), search.query))
		b.until(search.finds+" among the first three pages for "+search.query, fmt.Sprintf(
			`[...document.querySelectorAll('.md-search-result__item > a:first-child')].slice(0, 3).some(a => a.pathname === %s)`, js("/"+search.finds)))
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	for _, address := range b.requests {
		if !strings.HasPrefix(address, server.URL+"/") && !strings.HasPrefix(address, "data:") {
			t.Errorf("the site loaded %s", address)
		}
	}
}
