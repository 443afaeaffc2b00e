//go:build linux

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// callSocket sends JSON to a node's admin socket, and returns the status, or 0 after a failure.
func callSocket(t *testing.T, n *Node, method, path string, body, answer any) int {
	client := n.socketClient()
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

// TestConcurrentEdits: of two edits with the same condition on two nodes, exactly one succeeds.
func TestConcurrentEdits(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 2, Flags: cheap})
		type fields = map[string]any
		first := c.Nodes[0]
		both := func(method, path string, want []int, body func(node int) fields) {
			t.Helper()
			got := make([]int, 2)
			var requests sync.WaitGroup
			for i := range got {
				requests.Go(func() { got[i] = callSocket(t, c.Nodes[i], method, path, body(i), nil) })
			}
			requests.Wait()
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Fatalf("%s: the statuses are %v, want %v", path, got, want)
			}
		}
		oneWins, bothWin := []int{http.StatusOK, http.StatusConflict}, []int{http.StatusOK, http.StatusOK}
		callSocket(t, first, "PUT", "users/x", fields{"roles": []string{"r"}}, nil)
		for i := range 10 {
			var user struct{ Version string }
			callSocket(t, first, "GET", "users/x", nil, &user)
			both("POST", "user/set", oneWins, func(n int) fields {
				return fields{"name": "x", "if_version": user.Version, "roles": []string{fmt.Sprint("r", i, "-", n)}}
			})
			var setting []struct{ Value string }
			if callSocket(t, first, "POST", "setting/list", fields{"name": "devices.max"}, &setting); len(setting) != 1 {
				t.Fatalf("the setting is %v", setting)
			}
			both("POST", "setting/set", oneWins, func(n int) fields {
				return fields{"key": "devices.max", "if_value": setting[0].Value, "value": fmt.Sprint(5000 + 2*i + n)}
			})
			both("POST", "acl/add", bothWin, func(n int) fields {
				return fields{"subject": fmt.Sprint("role:r", i, "-", n), "rules": []string{"allow publish a"}}
			})
		}
		first.CLI("verify")
	})
}
