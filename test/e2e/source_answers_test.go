//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// otherBrokersService knows the users whose names begin with anna. The path says how it answers.
func otherBrokersService(w http.ResponseWriter, r *http.Request) {
	var q struct{ Username, Password string }
	_ = json.NewDecoder(r.Body).Decode(&q) // else nobody
	right := strings.HasPrefix(q.Username, "anna") && q.Password == "pw-"+q.Username
	bodies, hasBody := map[string]map[bool]string{
		"/emqx": {true: `{"result":"allow"}`, false: `{"result":"deny"}`},
		"/text": {true: "ok", false: "wrong password"},
		"/json": {true: `{"Ok":true}`, false: `{"Error":"no"}`},
	}[r.URL.Path]
	switch {
	case hasBody:
		_, _ = io.WriteString(w, bodies[right])
	case right:
		w.WriteHeader(http.StatusNoContent)
	default:
		w.WriteHeader(http.StatusForbidden)
	}
}

func TestSourceAnswersOfOtherBrokers(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, server := NewCluster(t, Options{Nodes: 1}), startHTTPServer(t, http.HandlerFunc(otherBrokersService))
		n := c.Nodes[0]
		use := func(path string, service keys) {
			service["url"] = server.URL + path
			c.setSources(keys{"order": []string{"http"}, "timeout": "30s", "http": service})
		}
		for i, s := range []struct {
			path    string
			service keys
		}{
			{"/emqx", keys{"emqx": true}}, {"/emqx", keys{"go_auth": "status"}}, {"/204", keys{"go_auth": "status", "method": "PUT"}},
			{"/json", keys{"go_auth": "json"}}, {"/text", keys{"go_auth": "text"}},
		} {
			use(s.path, s.service)
			n.as(fmt.Sprint("stranger", i)).hears(t, badLogin)
			n.as(fmt.Sprint("anna", i)).hears(t, 0)
		}

		// In the wrong mode, this service's no reads as a yes.
		use("/text", keys{"go_auth": "status"})
		for _, after := range []func(){func() {}, n.Restart} {
			after()
			n.WaitReady(patience)
			if _, ack, err := n.as("stranger").connect(t, clean("")); err == nil && ack.Reason == 0 {
				t.Error("a stranger is let in")
			}
			awaitAlarm(t, n, "made-up user")
			text, err := commandBoth(t, "source", "test", "--data-dir", n.Dir)
			says(t, fmt.Sprint(text, err), "exit status 1", "made-up user")
		}
		if users := n.CLI("user", "list"); strings.Contains(users, "stranger") {
			t.Errorf("a stranger was stored:\n%s", users)
		}
	})
}
