//go:build linux

package access

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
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
		c, server := harness.NewCluster(t, harness.Options{Nodes: 1}), harness.StartHTTPServer(t, http.HandlerFunc(otherBrokersService))
		n := c.Nodes[0]
		use := func(path string, service harness.Fields) {
			service["url"] = server.URL + path
			c.SetSources(harness.Fields{"order": []string{"http"}, "timeout": "30s", "http": service})
		}
		for i, s := range []struct {
			path    string
			service harness.Fields
		}{
			{"/emqx", harness.Fields{"emqx": true}}, {"/emqx", harness.Fields{"go_auth": "status"}}, {"/204", harness.Fields{"go_auth": "status", "method": "PUT"}},
			{"/json", harness.Fields{"go_auth": "json"}}, {"/text", harness.Fields{"go_auth": "text"}},
		} {
			use(s.path, s.service)
			n.As(fmt.Sprint("stranger", i)).Hears(t, harness.BadLogin)
			n.As(fmt.Sprint("anna", i)).Hears(t, 0)
		}

		// In the wrong mode, this service's no reads as a yes.
		use("/text", harness.Fields{"go_auth": "status"})
		for _, after := range []func(){func() {}, n.Restart} {
			after()
			n.WaitReady(harness.Patience)
			if _, ack, err := n.As("stranger").Connect(t, harness.Clean("")); err == nil && ack.Reason == 0 {
				t.Error("a stranger is let in")
			}
			harness.AwaitAlarm(t, n, "made-up user")
			text, err := harness.CommandBoth(t, "source", "test", "--data-dir", n.Dir)
			harness.Says(t, fmt.Sprint(text, err), "exit status 1", "made-up user")
		}
		if users := n.CLI("user", "list"); strings.Contains(users, "stranger") {
			t.Errorf("a stranger was stored:\n%s", users)
		}
	})
}
