//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// office is a small directory that locks an account after 5 failed binds.
func office() string {
	entries := []string{
		"dn: SUFFIX\nobjectClass: domain",
		"dn: ou=people,SUFFIX\nobjectClass: organizationalUnit",
		"dn: ou=groups,SUFFIX\nobjectClass: organizationalUnit",
		"dn: cn=policy,SUFFIX\nobjectClass: device\nobjectClass: pwdPolicy\npwdAttribute: userPassword\npwdLockout: TRUE\npwdMaxFailure: 5\npwdMaxAge: 86400",
		"dn: cn=primary,ou=groups,SUFFIX\nobjectClass: posixGroup\ngidNumber: 500",
		"dn: cn=listed,ou=groups,SUFFIX\nobjectClass: posixGroup\ngidNumber: 501\nmemberUid: Bob",
		"dn: cn=unique,ou=groups,SUFFIX\nobjectClass: groupOfUniqueNames\nuniqueMember: uid=Bob,ou=people,SUFFIX\nuniqueMember: cn=ring,ou=groups,SUFFIX",
		"dn: cn=ring,ou=groups,SUFFIX\nobjectClass: groupOfNames\nmember: cn=unique,ou=groups,SUFFIX",
	}
	for name, more := range map[string]string{
		"svc": "", "anna": "", "carl": "",
		"Bob":    "objectClass: posixAccount\ncn: Bob\nuidNumber: 1000\ngidNumber: 500\nhomeDirectory: /\n",
		"locked": "pwdAccountLockedTime: 000001010000Z\n", "old": "pwdChangedTime: 20000101000000Z\n",
	} {
		entries = append(entries, fmt.Sprintf("dn: uid=%s,ou=people,SUFFIX\nobjectClass: account\nobjectClass: simpleSecurityObject\n%suserPassword: pw-%[1]s", name, more))
	}
	return strings.ReplaceAll(strings.Join(entries, "\n\n")+"\n", "SUFFIX", harness.LDAPSuffix)
}

func TestSourceDirectoryClient(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	n, d := c.Nodes[0], startSlapdWith(t, c, "overlay ppolicy\nppolicy_default cn=policy,"+harness.LDAPSuffix+"\n", office())
	root, err := ldap.DialURL("ldaps://"+d.secure, ldap.DialWithTLSConfig(&tls.Config{RootCAs: c.ClientTLS.RootCAs}))
	if err == nil {
		defer root.Close()
		err = root.Bind("cn=mqcluster,"+harness.LDAPSuffix, "secret")
	}
	setup.Must(t, err)
	wantFailures := func(user string, want int) {
		t.Helper()
		r, err := root.Search(&ldap.SearchRequest{BaseDN: "uid=" + user + "," + harness.LDAPPeople, Filter: "(objectClass=*)", Attributes: []string{"pwdFailureTime"}})
		setup.Must(t, err)
		if got := len(r.Entries[0].GetAttributeValues("pwdFailureTime")); got != want {
			t.Errorf("the directory counts %d failures of %s, want %d", got, user, want)
		}
	}
	test := func(user, password string) string {
		text, _ := harness.CommandBoth(t, "source", "test", user, "--password-file", c.File("pw", password), "-o", "wide", "--data-dir", n.Dir)
		return text
	}
	hanging, err := net.Listen("tcp", "127.0.0.1:0")
	setup.Must(t, err)
	defer hanging.Close()
	passwordFile := c.File("svc.password", "pw-svc")
	c.SetSources(harness.Fields{"order": []string{"ldap"}, "timeout": "8s", "ldap": harness.Fields{
		"url": "ldaps://" + hanging.Addr().String(), "fallback_urls": []string{"ldap://" + d.plain}, "ca_file": d.ca,
		"bind_dn": "uid=svc," + harness.LDAPPeople, "password_file": passwordFile, "base_dn": harness.LDAPPeople, "group_base_dn": harness.LDAPGroups,
	}})

	for _, name := range []string{"Bob", "bob@example.org", `EXAMPLE\BOB`} {
		harness.Says(t, test(name, "pw-Bob"), `["listed" "primary" "unique" "ring"]`)
	}
	harness.Says(t, test("locked", "pw-locked"), "the account is locked")
	harness.Says(t, test("old", "pw-old"), "the password has expired")

	n.As("anna").Hears(t, 0)
	for i := range 8 {
		harness.Login{Address: n.TLS, TLS: c.ClientTLS, User: []string{"anna", "ANNA"}[i%2], Pass: "stale"}.Hears(t, harness.BadLogin)
	}
	wantFailures("anna", 1)
	for i := range 5 {
		test("carl", fmt.Sprint("guess", i))
	}
	wantFailures("carl", 3)
	harness.Says(t, test("carl", "another"), "lockout")

	// The password that was refused becomes the right one.
	_, err = root.PasswordModify(ldap.NewPasswordModifyRequest("uid=anna,"+harness.LDAPPeople, "", "stale"))
	setup.Must(t, err)
	harness.Login{Address: n.TLS, TLS: c.ClientTLS, User: "anna", Pass: "stale"}.Hears(t, 0)

	_, err = root.PasswordModify(ldap.NewPasswordModifyRequest("uid=svc,"+harness.LDAPPeople, "", "rotated"))
	setup.Must(t, err)
	for range 6 {
		harness.Says(t, test("Bob", "pw-Bob"), "bind_dn cannot log in")
	}
	wantFailures("svc", 1)
	setup.Must(t, os.WriteFile(passwordFile, []byte("rotated"), 0o600))
	harness.Says(t, test("Bob", "pw-Bob"), "accepts")
}
