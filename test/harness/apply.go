//go:build linux

package harness

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// applied is what config apply -o json prints.
type applied struct {
	Changes []struct {
		Key, Listener, Effect, Problem string
		Restart                        bool
		Clients                        int
	}
}

// Edit changes the node's configuration file.
func (n *Node) Edit(change func(c map[string]any)) {
	n.T.Helper()
	path := n.Path("mqcluster.yaml")
	text, err := os.ReadFile(path)
	setup.Must(n.T, err)
	c := map[string]any{}
	setup.Must(n.T, yaml.Unmarshal(text, &c))
	change(c)
	if text, err = yaml.Marshal(c); err == nil {
		err = os.WriteFile(path, text, 0o600)
	}
	setup.Must(n.T, err)
}

// Apply returns the changes by key, with the name of the listener where one is meant.
func (n *Node) Apply(args ...string) (clients map[string]int) {
	n.T.Helper()
	var out applied
	setup.Must(n.T, json.Unmarshal([]byte(n.CLI(append([]string{"config", "apply", "-o", "json"}, args...)...)), &out))
	clients = map[string]int{}
	for _, c := range out.Changes {
		clients[strings.TrimSpace(c.Key+" "+c.Listener)] = c.Clients
		if c.Restart || c.Problem != "" {
			n.T.Errorf("%+v", c)
		}
	}
	return clients
}

// CallSocket sends JSON to a node's admin socket, and returns the status, or 0 after a failure.
func CallSocket(t *testing.T, n *Node, method, path string, body, answer any) int {
	client := n.SocketClient()
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body) // Maps of texts cannot fail.
	}
	request, _ := http.NewRequestWithContext(t.Context(), method, "http://node/v1/"+path, bytes.NewReader(text))
	request.Header.Set("Content-Type", "application/json")
	response, err := client.Do(request)
	if err == nil {
		defer response.Body.Close()
		err = json.NewDecoder(response.Body).Decode(&answer)
	}
	if err != nil {
		t.Errorf("%s %s: %v", method, path, err)
		return 0
	}
	return response.StatusCode
}
