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
	return strings.ReplaceAll(strings.Join(entries, "\n\n")+"\n", "SUFFIX", ldapSuffix)
}

func TestSourceDirectoryClient(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Nodes: 1})
	n, d := c.Nodes[0], startSlapdWith(t, c, "overlay ppolicy\nppolicy_default cn=policy,"+ldapSuffix+"\n", office())
	root, err := ldap.DialURL("ldaps://"+d.secure, ldap.DialWithTLSConfig(&tls.Config{RootCAs: c.ClientTLS.RootCAs}))
	if err == nil {
		defer root.Close()
		err = root.Bind("cn=mqcluster,"+ldapSuffix, "secret")
	}
	setup.Must(t, err)
	wantFailures := func(user string, want int) {
		t.Helper()
		r, err := root.Search(&ldap.SearchRequest{BaseDN: "uid=" + user + "," + ldapPeople, Filter: "(objectClass=*)", Attributes: []string{"pwdFailureTime"}})
		setup.Must(t, err)
		if got := len(r.Entries[0].GetAttributeValues("pwdFailureTime")); got != want {
			t.Errorf("the directory counts %d failures of %s, want %d", got, user, want)
		}
	}
	test := func(user, password string) string {
		text, _ := commandBoth(t, "source", "test", user, "--password-file", c.file("pw", password), "-o", "wide", "--data-dir", n.Dir)
		return text
	}
	hanging, err := net.Listen("tcp", "127.0.0.1:0")
	setup.Must(t, err)
	defer hanging.Close()
	passwordFile := c.file("svc.password", "pw-svc")
	c.setSources(keys{"order": []string{"ldap"}, "timeout": "8s", "ldap": keys{
		"url": "ldaps://" + hanging.Addr().String(), "fallback_urls": []string{"ldap://" + d.plain}, "ca_file": d.ca,
		"bind_dn": "uid=svc," + ldapPeople, "password_file": passwordFile, "base_dn": ldapPeople, "group_base_dn": ldapGroups,
	}})

	for _, name := range []string{"Bob", "bob@example.org", `EXAMPLE\BOB`} {
		says(t, test(name, "pw-Bob"), `["listed" "primary" "unique" "ring"]`)
	}
	says(t, test("locked", "pw-locked"), "the account is locked")
	says(t, test("old", "pw-old"), "the password has expired")

	n.as("anna").hears(t, 0)
	for i := range 8 {
		login{n.TLS, c.ClientTLS, []string{"anna", "ANNA"}[i%2], "stale"}.hears(t, badLogin)
	}
	wantFailures("anna", 1)
	for i := range 5 {
		test("carl", fmt.Sprint("guess", i))
	}
	wantFailures("carl", 3)
	says(t, test("carl", "another"), "lockout")

	// The password that was refused becomes the right one.
	_, err = root.PasswordModify(ldap.NewPasswordModifyRequest("uid=anna,"+ldapPeople, "", "stale"))
	setup.Must(t, err)
	login{n.TLS, c.ClientTLS, "anna", "stale"}.hears(t, 0)

	_, err = root.PasswordModify(ldap.NewPasswordModifyRequest("uid=svc,"+ldapPeople, "", "rotated"))
	setup.Must(t, err)
	for range 6 {
		says(t, test("Bob", "pw-Bob"), "bind_dn cannot log in")
	}
	wantFailures("svc", 1)
	setup.Must(t, os.WriteFile(passwordFile, []byte("rotated"), 0o600))
	says(t, test("Bob", "pw-Bob"), "accepts")
}
