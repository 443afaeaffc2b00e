//go:build linux

package e2e

import (
	"fmt"
	"testing"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/test/harness"
)

// TestLDAPIdentityEndsUnderTraffic is the column of TestIdentityEndsUnderTraffic that needs a real directory.
func TestLDAPIdentityEndsUnderTraffic(t *testing.T) {
	t.Parallel()
	c, entries := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes}), office()
	for _, group := range []string{"all", "tenant-acme"} {
		entries += fmt.Sprintf("\ndn: cn=%s,%s\nobjectClass: posixGroup\ngidNumber: 600\n", group, harness.LDAPGroups)
	}
	server := startSlapdWith(t, c, "overlay ppolicy\n", entries)
	directory, err := ldap.DialURL("ldaps://"+server.secure, ldap.DialWithTLSConfig(c.ClientTLS))
	c.Must(err)
	defer directory.Close()
	c.Must(directory.Bind("cn=mqcluster,"+harness.LDAPSuffix, "secret"))
	s := &harness.TrafficSite{Node: c.Nodes[0], Directory: directory}
	s.Edit(func(file harness.Fields) {
		file["auth"].(harness.Fields)["sources"] = harness.Fields{"order": []string{"ldap"}, "remember": "1s", "timeout": "15s", "ldap": harness.Fields{
			"url": "ldaps://" + server.secure, "ca_file": server.ca, "base_dn": harness.LDAPPeople, "group_base_dn": harness.LDAPGroups,
			"tenant_group_prefix": "tenant-", "bind_dn": "uid=svc," + harness.LDAPPeople, "password_file": c.File("svc.password", "pw-svc"),
		}}
	})
	s.Apply()
	s.AddTenants("acme")
	s.CheckEndings(func(method string) bool { return method == "ldap" })
}
