//go:build linux

package dashboard

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestWebSocketOrigins checks the documented values of allowed_origins against what Chromium sends.
func TestWebSocketOrigins(t *testing.T) {
	const page = "<!doctype html><title>plant</title>"
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, page) }))
	defer site.Close()
	file := filepath.Join(t.TempDir(), "page.html")
	setup.Must(t, os.WriteFile(file, []byte(page), 0o600))

	listeners := []struct {
		address, options   string
		fromSite, fromFile bool
	}{
		{setup.FreeAddress(t), "", false, false},
		{setup.FreeAddress(t), ",allowed_origins=*", true, true},
		{setup.FreeAddress(t), ",allowed_origins=" + site.URL, true, false},
		{setup.FreeAddress(t), ",allowed_origins=file://,allowed_origins=null", false, true},
	}
	var flags []string
	for _, l := range listeners {
		flags = append(flags, "--listener", "ws,allow_plaintext=true,address="+l.address+l.options)
	}
	startNodes(t, 1, flags...)
	b := openBrowser(t)
	for _, l := range listeners {
		for url, want := range map[string]bool{site.URL: l.fromSite, "file://" + file: l.fromFile} {
			b.run("open "+url, chromedp.Navigate(url))
			got := eval[bool](b, `new Promise(resolve => {
				const socket = new WebSocket(`+js("ws://"+l.address+"/mqtt")+`, 'mqtt');
				socket.onopen = () => resolve(true);
				socket.onclose = () => resolve(false);
			})`)
			if got != want {
				t.Errorf("listener %q, page %s: connected is %t", l.options, url, got)
			}
		}
	}
}
