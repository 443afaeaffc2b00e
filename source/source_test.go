package source

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/configuration"
)

// A no takes a password away, and a yes gives one: whatever else a service says must be neither.
func TestAnswersOfServices(t *testing.T) {
	for _, c := range []struct {
		goAuth     string
		status     int
		body, want string
	}{
		{"", 200, `{"user":"anna","roles":["staff"],"rules":["allow publish a/#"]}`, "yes"},
		{"", 200, `{"user":"Anna"}`, "no"},
		{"", 403, "", "no"},
		{"", 404, "", "unknown"},
		{"", 302, "", "unknown"},
		{"", 200, "<html>Please log in", "unknown"},
		{"", 200, `{"ok":false}`, "unknown"},
		{"", 200, `{"user":"anna","rules":["deny everything"]}`, "unknown"},
		{"", 200, `{"user":"anna"}` + strings.Repeat(" ", maxAnswer), "unknown"},
		{"status", 200, "", "yes"},
		{"status", 200, `{"Ok":false}`, "no"},
		{"status", 400, "", "no"},
		{"status", 429, "", "unknown"},
		{"status", 503, "", "unknown"},
		{"text", 200, "ok\n", "yes"},
		{"text", 200, "not ok", "no"},
		{"json", 200, `{"ok":true,"error":""}`, "yes"},
		{"json", 200, "ok", "unknown"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.status)
			_, _ = io.WriteString(w, c.body)
		}))
		check := Of(auth.FromHTTP, &configuration.Sources{HTTP: configuration.HTTPSource{URL: server.URL, GoAuth: c.goAuth}})
		_, err := check(t.Context(), Login{User: "anna", Password: []byte("secret")})
		if (err == nil) != (c.want == "yes") || errors.Is(err, ErrDenied) != (c.want == "no") {
			t.Errorf("mode %q, %d %.40q: %v, want %s", c.goAuth, c.status, c.body, err, c.want)
		}
		server.Close()
	}
}

func TestOneLoginDoesNotTakeASourceDown(t *testing.T) {
	others := ErrDenied
	g := Guard("test", func(_ context.Context, l Login) (auth.Grant, error) {
		if l.User == "chokes" {
			return auth.Grant{}, io.EOF
		}
		return auth.Grant{}, others
	}, 1, time.Minute)
	if err := g.Ask(t.Context(), Login{User: "chokes"}, false, nil); !errors.Is(err, auth.ErrUnavailable) || g.Down() != nil || !g.Doubted() {
		t.Errorf("after a login that failed with %v the source is down (%v), or not in doubt", err, g.Down())
	}
	for _, c := range []struct{ says, down error }{{io.EOF, io.EOF}, {ErrDenied, nil}, {nil, ErrOpen}} {
		if others = c.says; !errors.Is(g.Probe(t.Context()), c.down) || !errors.Is(g.Down(), c.down) {
			t.Errorf("a source that says %v to everybody is down with %v", c.says, g.Down())
		}
	}
}
