//go:build linux

package e2e

import (
	"fmt"
	"net"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// slapd is Debian's, with 10,000 users. User N is in teamM for M = N/100, which is in siteK for
// K = M/10, which is in staff. Staff and everybody are in each other.
type slapd struct {
	t                       *testing.T
	conf, plain, secure, ca string
	cmd                     *exec.Cmd
}

func startSlapd(t *testing.T, c *harness.Cluster) *slapd {
	t.Helper()
	return startSlapdWith(t, c, "", campus())
}

// startSlapdWith is startSlapd with more lines for the database, and other entries.
func startSlapdWith(t *testing.T, c *harness.Cluster, conf, ldif string) *slapd {
	t.Helper()
	harness.Need(t, "/usr/sbin/slapd")
	cert, key, ca := c.ServerCertificate()
	d := &slapd{t: t, plain: harness.FreeAddress(t), secure: harness.FreeAddress(t), ca: ca, conf: c.File("slapd.conf", fmt.Sprintf(`include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/nis.schema
moduleload back_mdb
moduleload ppolicy
TLSCertificateFile %s
TLSCertificateKeyFile %s
security tls=1
allow bind_anon_dn
database mdb
maxsize 100000000
directory %s
suffix %s
rootdn cn=mqcluster,%[4]s
rootpw secret
index objectClass,uid,member,uniqueMember,memberUid eq
access to * by users read by anonymous auth
`, cert, key, c.Files("ldap"), harness.LDAPSuffix)+conf)}
	_, err := harness.Shell(t, harness.Patience, "/usr/sbin/slapadd", "-q", "-f", d.conf, "-l", c.File("all.ldif", ldif))
	setup.Must(t, err)
	d.start()
	t.Cleanup(d.kill)
	return d
}

func campus() string {
	var b strings.Builder
	fmt.Fprintf(&b, "dn: %s\nobjectClass: domain\n\ndn: %s\nobjectClass: organizationalUnit\n\ndn: %s\nobjectClass: organizationalUnit\n", harness.LDAPSuffix, harness.LDAPPeople, harness.LDAPGroups)
	for i := range 10_000 {
		fmt.Fprintf(&b, "\ndn: uid=user%d,%s\nobjectClass: account\nobjectClass: simpleSecurityObject\nuid: user%[1]d\nuserPassword: pw-user%[1]d\n", i, harness.LDAPPeople)
	}
	group := func(name, member string, from, n int) {
		fmt.Fprintf(&b, "\ndn: cn=%s,%s\nobjectClass: groupOfNames\ncn: %[1]s\n", name, harness.LDAPGroups)
		for i := range n {
			fmt.Fprintf(&b, "member: "+member+"\n", from+i)
		}
	}
	for i := range 100 {
		group(fmt.Sprint("team", i), "uid=user%d,"+harness.LDAPPeople, 100*i, 100)
	}
	for i := range 10 {
		group(fmt.Sprint("site", i), "cn=team%d,"+harness.LDAPGroups, 10*i, 10)
	}
	group("staff", "cn=site%d,"+harness.LDAPGroups, 0, 10)
	fmt.Fprintf(&b, "member: cn=everybody,%s\n", harness.LDAPGroups)
	group("everybody", "", 0, 0)
	fmt.Fprintf(&b, "member: cn=staff,%s\n", harness.LDAPGroups)
	return b.String()
}

func (d *slapd) start() {
	d.t.Helper()
	d.cmd = exec.Command("/usr/sbin/slapd", "-d", "0", "-f", d.conf, "-h", "ldap://"+d.plain+" ldaps://"+d.secure)
	d.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	setup.Must(d.t, d.cmd.Start())
	harness.Await(d.t, harness.Patience, func() bool {
		conn, err := net.DialTimeout("tcp", d.secure, time.Second)
		return err == nil && conn.Close() == nil
	}, func() string { return "slapd does not listen" })
}

func (d *slapd) kill() {
	_ = d.cmd.Process.Kill()
	_ = d.cmd.Wait()
}
