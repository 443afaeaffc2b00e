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

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

type keys = map[string]any

// setSources changes auth.sources of all nodes while they run.
func (c *Cluster) setSources(sources keys) {
	c.t.Helper()
	for _, n := range c.Nodes {
		n.edit(func(file keys) { file["auth"] = keys{"sources": sources} })
		n.apply()
	}
}

// as is the login of a user whose password follows from its name.
func (n *Node) as(name string) login { return login{n.TLS, n.cluster.ClientTLS, name, "pw-" + name} }

// hears logs in, leaves, and returns how long the answer took.
func (l login) hears(t *testing.T, reason byte) time.Duration {
	t.Helper()
	began := time.Now()
	c, ack, err := l.connect(t, clean(""))
	if err != nil || ack.Reason != reason {
		t.Errorf("user %q is answered %v, %v; want 0x%02x", l.user, ack, err, reason)
	} else {
		_ = c.Close()
	}
	return time.Since(began)
}

// insist comes again while the server is busy, as devices do.
func (l login) insist(t *testing.T, o rawmqtt.Connect) (*Client, error) {
	t.Helper()
	for end := time.Now().Add(10 * patience); ; time.Sleep(time.Second) {
		c, ack, err := l.connect(t, o)
		if err == nil && ack.Reason == 0 {
			return c, nil
		} else if err == nil {
			_ = c.Close()
			err = fmt.Errorf("user %s is refused: %v", l.user, ack)
		}
		if time.Now().After(end) || ack != nil {
			return nil, err
		}
	}
}

func (c *Client) mayPublish(topics map[string]bool) {
	c.t.Helper()
	for topic, may := range topics {
		if ack, err := c.PublishAcked(rawmqtt.Publish{Topic: topic, QoS: 1, ID: c.next()}); err != nil || (ack.Reason < 0x80) != may {
			c.t.Errorf("publish to %s: %v, %v; allowed: %t", topic, ack, err, may)
		}
	}
}

func says(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, w := range words {
		if !strings.Contains(text, w) {
			t.Errorf("no %q in:\n%s", w, text)
		}
	}
}

// slapd is Debian's, with 10,000 users. User N is in teamM for M = N/100, which is in siteK for
// K = M/10, which is in staff. Staff and everybody are in each other.
type slapd struct {
	t                       *testing.T
	conf, plain, secure, ca string
	cmd                     *exec.Cmd
}

const (
	ldapSuffix = "dc=example,dc=org"
	ldapPeople = "ou=people," + ldapSuffix
	ldapGroups = "ou=groups," + ldapSuffix
)

func startSlapd(t *testing.T, c *Cluster) *slapd {
	t.Helper()
	return startSlapdWith(t, c, "", campus())
}

// startSlapdWith is startSlapd with more lines for the database, and other entries.
func startSlapdWith(t *testing.T, c *Cluster, conf, ldif string) *slapd {
	t.Helper()
	need(t, "/usr/sbin/slapd")
	cert, key, ca := c.serverCertificate()
	d := &slapd{t: t, plain: freeAddress(t), secure: freeAddress(t), ca: ca, conf: c.file("slapd.conf", fmt.Sprintf(`include /etc/ldap/schema/core.schema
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
`, cert, key, c.files("ldap"), ldapSuffix)+conf)}
	_, err := shell(t, patience, "/usr/sbin/slapadd", "-q", "-f", d.conf, "-l", c.file("all.ldif", ldif))
	setup.Must(t, err)
	d.start()
	t.Cleanup(d.kill)
	return d
}

func campus() string {
	var b strings.Builder
	fmt.Fprintf(&b, "dn: %s\nobjectClass: domain\n\ndn: %s\nobjectClass: organizationalUnit\n\ndn: %s\nobjectClass: organizationalUnit\n", ldapSuffix, ldapPeople, ldapGroups)
	for i := range 10_000 {
		fmt.Fprintf(&b, "\ndn: uid=user%d,%s\nobjectClass: account\nobjectClass: simpleSecurityObject\nuid: user%[1]d\nuserPassword: pw-user%[1]d\n", i, ldapPeople)
	}
	group := func(name, member string, from, n int) {
		fmt.Fprintf(&b, "\ndn: cn=%s,%s\nobjectClass: groupOfNames\ncn: %[1]s\n", name, ldapGroups)
		for i := range n {
			fmt.Fprintf(&b, "member: "+member+"\n", from+i)
		}
	}
	for i := range 100 {
		group(fmt.Sprint("team", i), "uid=user%d,"+ldapPeople, 100*i, 100)
	}
	for i := range 10 {
		group(fmt.Sprint("site", i), "cn=team%d,"+ldapGroups, 10*i, 10)
	}
	group("staff", "cn=site%d,"+ldapGroups, 0, 10)
	fmt.Fprintf(&b, "member: cn=everybody,%s\n", ldapGroups)
	group("everybody", "", 0, 0)
	fmt.Fprintf(&b, "member: cn=staff,%s\n", ldapGroups)
	return b.String()
}

func (d *slapd) start() {
	d.t.Helper()
	d.cmd = exec.Command("/usr/sbin/slapd", "-d", "0", "-f", d.conf, "-h", "ldap://"+d.plain+" ldaps://"+d.secure)
	d.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	setup.Must(d.t, d.cmd.Start())
	await(d.t, patience, func() bool {
		conn, err := net.DialTimeout("tcp", d.secure, time.Second)
		return err == nil && conn.Close() == nil
	}, func() string { return "slapd does not listen" })
}

func (d *slapd) kill() {
	_ = d.cmd.Process.Kill()
	_ = d.cmd.Wait()
}
