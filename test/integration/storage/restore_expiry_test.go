//go:build linux

package storage

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// A user that is restored into a running cluster does not gain access for ever.
func TestRestoredUserKeepsItsExpiry(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n, v := harness.NewUntouched(t, 1, harness.CertificatesOnly).Nodes[0], harness.NewVault(t)
		n.CLI("user", "add", "guest", "--no-password", "--expires", "2090-06-15")
		path, _ := v.Take(n, "b.mqb")
		n.CLI("user", "rm", "guest")
		n.CLI("restore", path, "--key-file", v.Key, "--only", "users")
		harness.Says(t, n.CLI("user", "list", "-o", "json"), "2090-06-1")
	})
}
