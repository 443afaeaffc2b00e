//go:build linux

package operations

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestConcurrentEdits: of two edits with the same condition on two nodes, exactly one succeeds.
func TestConcurrentEdits(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 2, Flags: harness.CheapHashes})
		type fields = map[string]any
		first := c.Nodes[0]
		both := func(method, path string, want []int, body func(node int) fields) {
			t.Helper()
			got := make([]int, 2)
			var requests sync.WaitGroup
			for i := range got {
				requests.Go(func() { got[i] = harness.CallSocket(t, c.Nodes[i], method, path, body(i), nil) })
			}
			requests.Wait()
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Fatalf("%s: the statuses are %v, want %v", path, got, want)
			}
		}
		oneWins, bothWin := []int{http.StatusOK, http.StatusConflict}, []int{http.StatusOK, http.StatusOK}
		harness.CallSocket(t, first, "PUT", "users/x", fields{"roles": []string{"r"}}, nil)
		for i := range 10 {
			var user struct{ Version string }
			harness.CallSocket(t, first, "GET", "users/x", nil, &user)
			both("POST", "user/set", oneWins, func(n int) fields {
				return fields{"name": "x", "if_version": user.Version, "roles": []string{fmt.Sprint("r", i, "-", n)}}
			})
			var setting []struct{ Value string }
			if harness.CallSocket(t, first, "POST", "setting/list", fields{"name": "devices.max"}, &setting); len(setting) != 1 {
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
