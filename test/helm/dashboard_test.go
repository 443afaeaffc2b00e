//go:build linux

package helm

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"os"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// logIn makes the requests of a browser through the API's Service. Each has a new connection, so it can reach any pod.
func (d *disaster) logIn(t *testing.T) {
	jar, err := cookiejar.New(nil)
	setup.Must(t, err)
	client := http.Client{Jar: jar, Timeout: attempt, Transport: &http.Transport{
		TLSClientConfig: d.account(t, d.ca, "", "").tls, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return d.dial(ctx, "mqcluster-api", "9443") },
	}}
	want := func(status int, method, path, body, words string) {
		t.Helper()
		request, err := http.NewRequestWithContext(t.Context(), method, "https://"+d.serviceName()+path, strings.NewReader(body))
		setup.Must(t, err)
		request.Header.Set("Content-Type", "application/json")
		response, err := client.Do(request)
		setup.Must(t, err)
		text, err := io.ReadAll(response.Body)
		if setup.Must(t, errors.Join(err, response.Body.Close())); response.StatusCode != status || !strings.Contains(string(text), words) {
			t.Errorf("%s %s: want %d with %s, got %s: %s", method, path, status, words, response.Status, text)
		}
	}
	want(200, "GET", "/", "", "<title>")
	want(200, "GET", "/.well-known/est/cacerts", "", "MII")
	want(401, "GET", "/v1/overview", "", "")
	token := strings.TrimSpace(d.exec(t, 0, "api-token", "create", "--name=first", "--role=admin", "--quiet"))
	want(200, "POST", "/v1/session", `{"token": "`+token+`"}`, "admin")
	for range 6 {
		want(200, "GET", "/v1/overview", "", d.cluster)
	}
	if os.Getenv("HELM_TEST_ON_NODE") != "" {
		want(200, "GET", "/v1/status", "", `"critical_zones":["room-1"]`)
	}
}
