//go:build linux

package e2e

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// A user that is restored into a running cluster does not gain access for ever.
func TestRestoredUserKeepsItsExpiry(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n, v := newUntouched(t, 1, certificatesOnly).Nodes[0], newVault(t)
		n.CLI("user", "add", "guest", "--no-password", "--expires", "2090-06-15")
		path, _ := v.take(n, "b.mqb")
		n.CLI("user", "rm", "guest")
		n.CLI("restore", path, "--key-file", v.key, "--only", "users")
		says(t, n.CLI("user", "list", "-o", "json"), "2090-06-1")
	})
}
