package backend

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

func sid(rid byte) string {
	return "\x01\x02\x00\x00\x00\x00\x00\x05\x15\x00\x00\x00" + string([]byte{rid, 2, 0, 0})
}

func TestSpellingsOfAName(t *testing.T) {
	withFake(t, func(t *testing.T, f *fakeLDAP) {
		f.config.Domains = []string{"old.example"}
		f.set(annaDN, "userPrincipalName", "a.meier@mail.example", "objectSid", sid(99))
		f.set("", "configurationNamingContext", "cn=Configuration,"+suffix)
		f.set("cn=x,cn=Partitions,cn=Configuration,"+suffix, "nETBIOSName", "PLANT", "nCName", suffix)
		f.set("uid=svc@example.org,"+people, "userPassword", "pw-anna")
		g := f.node()
		for name, want := range map[string]string{
			"Anna": "Anna", "aNNa": "Anna", "anna@Example.ORG": "Anna", `example\anna`: "Anna", `plant\ANNA`: "Anna",
			"A.Meier@mail.example": "Anna", "anna@old.example": "Anna", "SVC@example.org": "svc@example.org",
		} {
			if got := expect(t, g, name, "pw-anna", "yes").Name; got != want {
				t.Errorf("%q is %q, want %q", name, got, want)
			}
		}
		for _, name := range []string{"anna@other.example", `OTHER\anna`, " anna", "änna", "änna@example.org", "an*@example.org"} {
			expect(t, g, name, "wrong", "no")
		}
		for _, name := range []string{"an*", "anna)(uid=*", "@", `\`} {
			expect(t, g, name, "wrong", "account", "no such user")
		}
		expect(t, g, "anna", "", "no")
		f.wantFailed(annaDN, 0)

		// An alias does not make two users of one name into one.
		f.set("uid=anna,ou=branch,"+people, "userPassword", "pw-anna")
		expect(t, g, "a.meier@mail.example", "pw-anna", "account", "2 entries")
	})
}

func TestForeignDomainWithoutAServiceAccount(t *testing.T) {
	inEachMode(t, func(t *testing.T, f *fakeLDAP) {
		g := f.node()
		if name := expect(t, g, `EXAMPLE\anna`, "pw-anna", "yes").Name; name != "Anna" || g.CanLookup() != (f.config.BindDN == serviceDN) {
			t.Errorf("name %q, lookup %t", name, g.CanLookup())
		}
		expect(t, g, "anna@other.example", "pw-anna", "no")
		expect(t, g, `OTHER\anna`, "pw-anna", "no")
	})
}

func TestStateOfAnAccount(t *testing.T) {
	const computed = "msDS-User-Account-Control-Computed"
	past, future := time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC) // around synctest's start
	for _, c := range []struct {
		entry  []string
		reason string
	}{
		{[]string{"userAccountControl", "512", "accountExpires", "9223372036854775807", "shadowExpire", "-1", computed, "0"}, ""},
		{[]string{"accountExpires", "0", "shadowExpire", "0"}, ""},
		{[]string{"accountExpires", asFileTime(future), "shadowExpire", fmt.Sprint(future.Unix() / 86400)}, ""},
		{[]string{"userAccountControl", "514"}, accountDisabled},
		{[]string{"nsAccountLock", "TRUE"}, accountDisabled},
		{[]string{"accountExpires", asFileTime(past)}, accountExpired},
		{[]string{"shadowExpire", "1"}, accountExpired},
		{[]string{"pwdEndTime", "19990101000000Z"}, accountExpired},
		{[]string{computed, "16"}, accountLocked},
		{[]string{"pwdAccountLockedTime", permanentLockTime}, accountLocked},
		{[]string{"pwdAccountLockedTime", "19991231235900Z", "refuseWith", ""}, accountLocked},
		{[]string{computed, "8388608", "pwdLastSet", "0"}, passwordReset},
		{[]string{computed, "8388608", "pwdLastSet", "1"}, passwordExpired},
		{[]string{"employeeType", "former"}, "user_filter"},
		{[]string{"uid", "renamed"}, "no such user"},
	} {
		withFake(t, func(t *testing.T, f *fakeLDAP) {
			f.config.UserFilter = "(employeeType=staff)"
			f.set(annaDN, append([]string{"employeeType", "staff"}, c.entry...)...)
			f.set("cn=scada,"+groups, "member", annaDN)
			g := f.node()
			looked, lookupErr := g.Lookup(t.Context(), "Anna")
			_, loginErr := ask(t, g, "Anna", "pw-anna")
			for _, err := range []error{lookupErr, loginErr} {
				if c.reason == "" && (err != nil || !slices.Equal(looked.Roles, []string{"scada"})) ||
					c.reason != "" && (verdict(err) != "account" || !strings.Contains(err.Error(), c.reason)) {
					t.Errorf("%q: %v, roles %q; want %q", c.entry, err, looked.Roles, c.reason)
				}
			}
		})
	}
}

func TestReasonsOfActiveDirectory(t *testing.T) {
	inEachMode(t, func(t *testing.T, f *fakeLDAP) {
		g := f.node()
		for code, reason := range map[string]string{"530": "at this time", "532": passwordExpired, "533": accountDisabled, "701": accountExpired, "773": passwordReset, "775": accountLocked} {
			f.set(annaDN, "refuseWith", code)
			expect(t, g, "anna", "pw-anna", "account", reason, "data "+code)
		}
		delete(f.entries[annaDN], "refuseWith")
		expect(t, g, "anna", "wrong", "no", "data 52e")
		expect(t, g, "anna", "pw-anna", "yes")
	})
}

func wantRoles(t *testing.T, g *Backend, user, password string, want ...string) {
	t.Helper()
	if got := expect(t, g, user, password, "yes").Roles; !slices.Equal(got, want) {
		t.Errorf("%s has the roles %q, want %q", user, got, want)
	}
}

func TestGroupsOfRFC2307(t *testing.T) {
	inEachMode(t, func(t *testing.T, f *fakeLDAP) {
		f.set(annaDN, "gidNumber", "500")
		f.set("cn=primary,"+groups, "objectClass", "posixGroup", "gidNumber", "500")
		f.set("cn=account,"+groups, "objectClass", "posixAccount", "gidNumber", "500")
		f.set("cn=listed,"+groups, "objectClass", "posixGroup", "gidNumber", "501", "memberUid", "Anna")
		f.set("cn=unique,"+groups, "uniqueMember", annaDN, "member", "cn=a ring,"+groups)
		f.set("cn=a ring,"+groups, "member", "cn=unique,"+groups, "description", "mqtt")
		wantRoles(t, f.node(), "anna", "pw-anna", "listed", "primary", "unique", "a ring")
		f.config.GroupFilter = "(description=mqtt)"
		wantRoles(t, f.node(), "anna", "pw-anna", "a ring")
	})
}

func TestGroupsOfActiveDirectory(t *testing.T) {
	withFake(t, func(t *testing.T, f *fakeLDAP) {
		const security, mail, domainUsers = "-2147483646", "2", "cn=Domain Users,cn=Users," + suffix
		group := func(dn, name, kind, member string) {
			f.set(dn, "sAMAccountName", name, "groupType", kind, "member", member)
		}
		f.set(annaDN, "objectSid", sid(99), "primaryGroupID", "513")
		f.set(domainUsers, "sAMAccountName", "Domain Users", "groupType", security, "objectSid", sid(1))
		group("cn=all,"+groups, "all", security, domainUsers)
		group("cn=scada,ou=plant,"+groups, "scada", security, serviceDN)
		group("cn=scada,ou=lab,"+groups, "lab-scada", security, annaDN)
		group("cn=scada,ou=mail,"+groups, "mail-scada", mail, annaDN)
		group("cn=readers,"+groups, "readers", security, "cn=scada,ou=mail,"+groups)
		group("cn=Night Shift,"+groups, "night", security, annaDN)
		wantRoles(t, f.node(), "anna", "pw-anna", "Night Shift", "lab-scada", "night", "all")
		f.config.GroupBaseDN, f.config.GroupAttribute = suffix, "sAMAccountName"
		wantRoles(t, f.node(), "anna", "pw-anna", "Domain Users", "lab-scada", "night", "all")
	})
}

func TestStayWithTheServerThatAnswers(t *testing.T) {
	withFake(t, func(t *testing.T, f *fakeLDAP) {
		f.config.FallbackURLs = []string{"second", "third"}
		g := f.node()
		login := func(want string, servers ...string) {
			t.Helper()
			f.dialled = nil
			if expect(t, g, "anna", "pw-anna", want); !slices.Equal(f.dialled, servers) {
				t.Errorf("asked %q, want %q", f.dialled, servers)
			}
		}
		login("yes", "first", "first") // the probe, too
		f.hanging = map[string]bool{"first": true, "second": true}
		login("yes", "first", "second", "third")
		f.hanging = nil
		login("yes", "third")
		f.hanging = map[string]bool{"first": true, "second": true, "third": true}
		login("unknown", "third", "first", "second")
	})
}

// certificate writes a self-signed certificate and its key. It has a SAN for each address.
func certificate(t *testing.T, addresses ...net.IP) (certFile, keyFile string) {
	t.Helper()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "127.0.0.1"}, IPAddresses: addresses}
	cert, key := testcert.PEM(t, testcert.Issue(t, template, nil))
	certFile, keyFile = filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem")
	must(t, os.WriteFile(certFile, cert, 0o600))
	must(t, os.WriteFile(keyFile, key, 0o600))
	return certFile, keyFile
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// silentServer accepts connections and never answers; with a certificate, not after the handshake.
func silentServer(t *testing.T, certFile, keyFile string) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	if certFile != "" {
		pair, err := tls.LoadX509KeyPair(certFile, keyFile)
		must(t, err)
		l = tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{pair}})
	}
	var all sync.WaitGroup
	all.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			all.Go(func() {
				defer conn.Close()
				_, _ = io.Copy(io.Discard, conn)
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		all.Wait()
	})
	return l.Addr().String()
}

func TestAdviceForACertificateWithoutSAN(t *testing.T) {
	cert, key := certificate(t)
	address := silentServer(t, cert, key)
	c := &config.Sources{
		Requests: 1, Timeout: time.Minute,
		LDAP: config.LDAPSource{URL: "ldaps://" + address, CAFile: cert},
		HTTP: config.HTTPSource{URL: "https://" + address, CAFile: cert},
	}
	for _, name := range []string{auth.FromLDAP, auth.FromHTTP} {
		if err := new(BindTracker).NewBackend(name, c).Probe(t.Context()); err == nil || !strings.Contains(err.Error(), "subjectAltName") || strings.Contains(err.Error(), "ca_file") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestEveryStepGivesUpOnAHangingServer(t *testing.T) {
	cert, key := certificate(t, net.IPv4(127, 0, 0, 1))
	d := newLDAPBackend(config.LDAPSource{CAFile: cert}, new(BindTracker))
	for _, address := range []string{"ldap://" + silentServer(t, "", ""), "ldaps://" + silentServer(t, "", ""), "ldaps://" + silentServer(t, cert, key)} {
		// The context has no deadline, so only the step timeout can end this.
		_, err := d.onServer(t.Context(), address, 100*time.Millisecond, func(c ldapConn) (Account, error) { return Account{}, simpleBind(c, annaDN, "pw-anna") })
		if err == nil || verdict(err) != "" {
			t.Errorf("%s: %v, want a failure of the server", address, err)
		}
	}
}
