//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// TestWebhookKeepsUp: a server with TLS and an API key that takes 50 ms gets each message of 100
// topics once and in order. Statuses that are its own fault reject nothing, and the key stays secret.
func TestWebhookKeepsUp(t *testing.T) {
	t.Parallel()
	const key = "hush-4f1c9a7e"
	c := NewCluster(t, Options{Nodes: 1})
	n := c.Nodes[0]
	got := &counted{t: t, next: map[string]int{}}
	var status, flying, most atomic.Int32
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		most.Store(max(most.Load(), flying.Add(1)))
		defer flying.Add(-1)
		time.Sleep(50 * time.Millisecond) // the server's work
		switch body, err := io.ReadAll(r.Body); {
		case r.Header.Get("X-Api-Key") != key:
			t.Errorf("no key in %v", r.Header)
		case status.Load() != 0:
			w.WriteHeader(int(status.Load()))
		case err == nil:
			got.take(r.Header.Get("Mqtt-Topic"), body)
			w.WriteHeader(http.StatusSeeOther)
		}
	}))
	certFile, keyFile, ca := c.serverCertificate()
	_, _, pair := c.loadCertificate(certFile, keyFile)
	s.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	s.StartTLS()
	defer s.Close()
	c.file("api.key", key+"\n")
	c.setConnector("hook", "from: [plant/#]\nwebhook: {url: '%s', ca_file: %s, timeout: 1m, header_files: {X-Api-Key: api.key}, parallel: 64}", s.URL, ca)

	p, total := speaker(t, n.Plain), whole(2000, 20_000)
	reading := func(i int) (topic, payload string) { return fmt.Sprint("plant/", i%100), strconv.Itoa(i / 100) }
	began := time.Now()
	p.pubMany(0, total, reading)
	got.await(total)
	t.Logf("%.0f messages/s, %d requests at once", float64(total)/time.Since(began).Seconds(), most.Load())

	status.Store(http.StatusConflict)
	p.pubMany(total, total+300, reading)
	for _, code := range []int32{http.StatusConflict, http.StatusUnsupportedMediaType, http.StatusProxyAuthRequired} {
		status.Store(code)
		c.awaitConnector("hook", func(s connectorState) bool { return strings.Contains(s.Problem, fmt.Sprint("answered ", code)) })
	}
	shown := n.CLI("connector", "show", "hook") + n.CLI("connector", "show", "hook", "-o", "json") + n.CLI("status")
	status.Store(0)
	got.await(total + 300)
	if state := c.drained("hook"); state.Refused != 0 || most.Load() < 2 || got.again != 0 {
		t.Errorf("%+v after %d requests at once and %d repeats", state, most.Load(), got.again)
	}

	if strings.Contains(shown, key) {
		t.Errorf("the key is shown:\n%s", shown)
	}
	_ = filepath.WalkDir(n.Dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			if content, _ := os.ReadFile(path); strings.Contains(string(content), key) {
				t.Errorf("the key is in %s", path)
			}
		}
		return nil
	})
}
