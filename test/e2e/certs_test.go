//go:build linux

package e2e

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// served is the certificate that a listener shows.
func served(t *testing.T, address string, config *tls.Config) *x509.Certificate {
	t.Helper()
	lax := &tls.Config{InsecureSkipVerify: true}
	if config != nil {
		lax.Certificates = config.Certificates
	}
	conn, err := harness.DialTLS(t, address, lax)
	setup.Must(t, err)
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0]
}

// TestCertificateFilesAreReloaded changes certificate, key, CA bundle and CRL of a
// listener while clients are connected: what is good is in force within seconds, what
// is bad is told and the old stays, and nobody loses a connection.
func TestCertificateFilesAreReloaded(t *testing.T) {
	harness.Need(t, "openssl")
	t.Parallel()
	p, second := newPark(t, "First CA"), newPark(t, "Second CA")
	p.server("server", "ec", "IP:127.0.0.1")
	p.client("device", "device")
	p.client("lost", "device")
	p.revoke()
	second.client("device", "device")
	second.revoke()
	c := harness.NewListening(t, 1, func(n *harness.Node) []string { return p.listener("server", n.TLS, ",require_client_cert=true") })
	n := c.Nodes[0]
	roots := p.roots()
	as := func(pair tls.Certificate) harness.Login {
		return harness.Login{Address: n.TLS, TLS: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}}, User: harness.User, Pass: harness.Password}
	}
	there := as(p.pair("device")).Must(t, harness.Clean("there"))
	works := func(l harness.Login) bool {
		conn, ack, err := l.Connect(t, harness.Clean("visitor"))
		if err == nil {
			conn.Close()
		}
		return err == nil && ack.Reason == 0
	}
	says := func(text string) func() string {
		return func() string { return text + "; the node's log:\n" + n.Tail(10) }
	}
	said := func(text string) { // in the log, after what was there
		t.Helper()
		harness.Await(t, harness.Patience, func() bool { return strings.Contains(n.Log(), text) }, says("the log does not say "+text))
	}
	old := served(t, n.TLS, nil)

	t.Run("a certificate without its key is not used", func(t *testing.T) {
		before := map[string][]byte{}
		for _, f := range []string{"server.crt", "server.key"} {
			before[f], _ = os.ReadFile(p.path(f))
		}
		p.server("server2", "rsa", "IP:127.0.0.1")
		text := harness.FileContent(t, p.path("server2.crt"))
		harness.ReplaceFile(t, p.path("server.crt"), text)
		said("does not match the certificate")
		if !served(t, n.TLS, nil).Equal(old) || !works(as(p.pair("device"))) {
			t.Error("half of a pair ended what was in force")
		}
		for _, f := range []string{"server.key", "server.pass"} {
			text := harness.FileContent(t, p.path(strings.Replace(f, "server", "server2", 1)))
			harness.ReplaceFile(t, p.path(f), text)
		}
		took := harness.Await(t, harness.Patience, func() bool { return !served(t, n.TLS, nil).Equal(old) }, says("the new certificate is not served"))
		t.Logf("served after %v", took.Round(time.Millisecond))
		if !works(as(p.pair("device"))) {
			t.Error("the new pair does not work")
		}
	})
	t.Run("a damaged file is not used", func(t *testing.T) {
		now := served(t, n.TLS, nil)
		for _, name := range []string{"server.crt", "ca.crt", "ca.crl"} {
			good := harness.FileContent(t, p.path(name))
			mark := len(n.Log())
			harness.ReplaceFile(t, p.path(name), good[:len(good)/2])
			harness.Await(t, harness.Patience, func() bool { return strings.Contains(n.Log()[mark:], "cannot use the changed certificate files") }, says("the log says nothing of "+name))
			if !served(t, n.TLS, nil).Equal(now) || !works(as(p.pair("device"))) {
				t.Errorf("half of %s ended what was in force", name)
			}
			out, err := n.TryCLI("", "doctor")
			if err == nil || !strings.Contains(out, "cannot use its changed certificate files") {
				t.Errorf("doctor says nothing of %s: %v\n%s", name, err, out)
			}
			harness.ReplaceFile(t, p.path(name), good)
		}
	})
	t.Run("a CRL", func(t *testing.T) {
		lost := as(p.pair("lost"))
		if !works(lost) {
			t.Fatal("a certificate that is not revoked yet is refused")
		}
		p.revoke("lost")
		harness.Await(t, harness.Patience, func() bool { return !works(lost) }, says("a certificate of the new CRL is accepted"))
	})
	t.Run("a bundle with a second CA", func(t *testing.T) {
		by := as(second.pair("device"))
		if works(by) {
			t.Fatal("a certificate of a CA that is not there is accepted")
		}
		// The list of the new CA comes with it: without, its clients could not be
		// checked, and would be refused.
		for _, name := range []string{"ca.crl", "ca.crt"} {
			one, err := os.ReadFile(p.path(name))
			two, err2 := os.ReadFile(second.path(name))
			if err != nil || err2 != nil {
				t.Fatal(err, err2)
			}
			harness.ReplaceFile(t, p.path(name), append(one, two...))
		}
		harness.Await(t, harness.Patience, func() bool { return works(by) }, says("a certificate of the new CA is refused"))
	})
	if err := there.Ping(); err != nil {
		t.Errorf("the client that was there before has lost its connection: %v", err)
	}
	there.Disconnect(0)
}

// TestSessionsResumeAnywhere has clients come back through a balancer that sends them
// to another node each time: TLS sessions resume, certificates are checked all the
// same, and one that was revoked is refused.
func TestSessionsResumeAnywhere(t *testing.T) {
	harness.Need(t, "haproxy")
	t.Parallel()
	c := harness.NewListening(t, 3, func(n *harness.Node) []string {
		return []string{"--listener", "tls,require_client_cert=true,identity=cn,address=" + n.TLS}
	})
	_, _, pair := c.Certificate(harness.User)
	config := c.ClientTLS.Clone()
	config.Certificates = []tls.Certificate{pair}
	front := balancer(t, c, "roundrobin", config, func(n *harness.Node) string { return n.TLS })
	const reconnects = 200
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		t.Run(tls.VersionName(version), func(t *testing.T) {
			own := config.Clone()
			own.MinVersion, own.MaxVersion = version, version
			own.ClientSessionCache = tls.NewLRUClientSessionCache(1)
			resumed, nodes := 0, map[string]int{}
			for i := range reconnects + 1 {
				cl := harness.Login{Address: front, TLS: own}.Must(t, harness.Clean("resumes"))
				state := cl.Conn.(*tls.Conn).ConnectionState()
				if i > 0 && state.DidResume {
					resumed++
				}
				if i%20 == 0 {
					nodes[harness.SessionOf(t, c.Nodes[0], "resumes").Node]++
				}
				cl.Disconnect(0)
				cl.Close()
			}
			share := float64(resumed) / reconnects
			t.Logf("%d of %d reconnects resumed (%.1f%%), on nodes %v", resumed, reconnects, 100*share, nodes)
			if share < 0.95 {
				t.Errorf("%.1f%% of the reconnects resumed, want 95%%", 100*share)
			}
			if len(nodes) < 2 {
				t.Errorf("all connections were on %v", nodes)
			}
		})
	}
	t.Run("a certificate that was revoked in between", func(t *testing.T) {
		_, _, pair := c.Certificate("second")
		c.AddUser("second", "unused password of second")
		own := c.ClientTLS.Clone()
		own.Certificates = []tls.Certificate{pair}
		own.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		by := harness.Login{Address: front, TLS: own}
		for range 2 {
			by.Must(t, harness.Clean("second")).Disconnect(0)
		}
		c.Nodes[0].CLI("cert", "revoke", fmt.Sprintf("%x", pair.Leaf.SerialNumber))
		for range 6 { // every node, with tickets and without
			if _, ack, err := by.Connect(t, harness.Clean("second")); err == nil {
				t.Errorf("got in: %v", ack)
			}
		}
	})
}

// TestCARotation replaces the cluster's CA under load, with keys that are sealed on
// every voter and in no log: old and new are trusted for a time, and then the old one
// and all of its making is not.
func TestCARotation(t *testing.T) {
	t.Parallel()
	passFile := filepath.Join(t.TempDir(), "ca.pass")
	setup.Must(t, os.WriteFile(passFile, []byte("a passphrase of this test alone\n"), 0o600))
	c := harness.NewListening(t, 3, func(n *harness.Node) []string {
		return []string{"--listener", "tls,address=" + n.TLS, "--listener", "tls,require_client_cert=true,identity=cn,address=" + n.Plain, "--ca.pass-file", passFile}
	})
	n := c.Nodes[1]
	awaitStage := func(stage string, keys int) harness.Authorities {
		t.Helper()
		var a harness.Authorities
		harness.Await(t, harness.Patience, func() bool {
			a = n.Authorities()
			ok := a.Stage == stage
			for _, one := range a.Nodes {
				ok = ok && one.Error == "" && len(one.Holds) == keys && one.Sealed
			}
			return ok
		}, func() string { return fmt.Sprintf("the CAs are not %s with %d sealed keys each: %+v", stage, keys, a) })
		return a
	}
	first := awaitStage("settled", 1)
	oldPool, _ := n.Bundle()
	certFile, _, oldPair := c.Certificate(harness.User)
	by := func(pool *x509.CertPool, pair tls.Certificate, n *harness.Node) harness.Login {
		return harness.Login{Address: n.Plain, TLS: &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{pair}}}
	}
	load := c.StartPair(t, c.Nodes[0], c.Nodes[2], 200)
	connected := by(oldPool, oldPair, c.Nodes[2]).Must(t, harness.Clean("old"))

	n.CLI("ca", "rotate")
	both := awaitStage("overlap", 2)
	if len(both.CAs) != 2 || !both.CAs[0].SignsNodes || both.CAs[0].SignsClients || !both.CAs[1].SignsClients {
		t.Errorf("in the overlap: %+v", both.CAs)
	}
	harness.Says(t, n.CLI("ca", "rotate"), "already in progress")
	bothPool, certs := n.Bundle()
	if len(certs) != 2 {
		t.Errorf("cert ca prints %d certificates", len(certs))
	}
	for _, node := range c.Nodes {
		// Clients that know nothing of it go on, and old and new certificates work.
		by(oldPool, oldPair, node).Must(t, harness.Clean("by-old"))
	}
	n.RefusesCLI([]string{"ca", "retire"}, "client certificates from the CA being retired")
	newDir := c.Files("new")
	n.CLI("cert", "issue", harness.User, "--dir", newDir)
	_, _, newPair := c.LoadCertificate(filepath.Join(newDir, harness.User+".pem"), filepath.Join(newDir, harness.User+".key"))
	if newPair.Leaf.CheckSignatureFrom(certs[0]) != nil {
		t.Error("a client certificate of the overlap is not of the new CA")
	}
	for _, node := range c.Nodes {
		by(oldPool, newPair, node).Must(t, harness.Clean("by-new"))
	}
	out := n.CLI("cert", "renew", harness.User, "--dir", filepath.Dir(certFile), "--revoke-old")
	if _, err := connected.AwaitClose(3 * time.Second); err != nil {
		t.Errorf("the client of a certificate that was revoked is still there: %v", err)
	}
	_, _, renewed := c.LoadCertificate(certFile, strings.TrimSuffix(certFile, ".pem")+".key")
	if renewed.Leaf.CheckSignatureFrom(certs[0]) != nil || renewed.Leaf.Equal(oldPair.Leaf) {
		t.Errorf("cert renew did not take the new CA: %s", out)
	}
	harness.Says(t, n.CLI("cert", "renew", harness.User, "--dir", filepath.Dir(certFile)), "not due yet")
	stay := by(bothPool, renewed, c.Nodes[0]).Must(t, harness.Clean("stays"))

	start := time.Now()
	n.CLI("ca", "retire")
	t.Logf("ca retire took %v", time.Since(start).Round(time.Millisecond))
	after := awaitStage("settled", 1)
	if len(after.CAs) != 1 || after.CAs[0].Pin == first.CAs[0].Pin {
		t.Errorf("afterwards: %+v, before %+v", after.CAs, first.CAs)
	}
	newPool, certs := n.Bundle()
	for _, node := range c.Nodes {
		if leaf := served(t, node.TLS, nil); leaf.CheckSignatureFrom(certs[0]) != nil {
			t.Errorf("node %s serves a certificate of the old CA", node.ID)
		}
		by(newPool, renewed, node).Must(t, harness.Clean("by-new"))
		for name, l := range map[string]harness.Login{"the old certificate": by(newPool, oldPair, node), "the old CA": by(oldPool, renewed, node)} {
			if _, ack, err := l.Connect(t, harness.Clean("too-old")); err == nil {
				t.Errorf("%s works at node %s: %v", name, node.ID, ack)
			}
		}
	}
	if err := stay.Ping(); err != nil {
		t.Errorf("a client with a certificate of the new CA lost its connection: %v", err)
	}
	load.Verify(500)

	// What is on disk is whole: all come back, and another one joins.
	for _, node := range c.Nodes {
		node.Stop()
	}
	c.StartAll()
	c.WaitWhole()
	c.Trust()
	token := strings.TrimSpace(n.CLI("token", "create", "--quiet"))
	fourth := c.Add()
	_, err := harness.Command(t, "", append([]string{"join", c.Nodes[0].Advertise, "--token", token}, fourth.BareFlags("--listener", "tls,address="+fourth.TLS)...)...)
	setup.Must(t, err)
	fourth.Start()
	fourth.WaitReady(harness.Patience)
	keysOutsideTheLog(c, passFile)
}

// keysOutsideTheLog opens the CA's key, and looks for it in everything else that the
// nodes have on disk.
func keysOutsideTheLog(c *harness.Cluster, passFile string) {
	c.T.Helper()
	file := c.Nodes[0].Path("ca", "ca.key")
	der, err := exec.Command("openssl", "pkey", "-in", file, "-passin", "file:"+passFile, "-outform", "DER").Output()
	if err != nil {
		c.T.Fatalf("openssl does not open %s: %v", file, err)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		parsed, err = x509.ParseECPrivateKey(der)
		setup.Must(c.T, err)
	}
	scalar, err := parsed.(interface{ Bytes() ([]byte, error) }).Bytes()
	setup.Must(c.T, err)
	files := 0
	for _, n := range c.Nodes {
		err := filepath.WalkDir(n.Dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			text, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			files++
			if bytes.Contains(text, scalar) {
				c.T.Errorf("%s holds the CA's key in clear text", path)
			}
			return nil
		})
		setup.Must(c.T, err)
	}
	c.T.Logf("the CA's key is in clear text in none of %d files", files)
}

// TestListenerTLSIsModern looks at a listener as a scan of it would: nothing below TLS
// 1.2, no suite without forward secrecy and authenticated encryption, no compression,
// no renegotiation.
func TestListenerTLSIsModern(t *testing.T) {
	harness.Need(t, "openssl")
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	n := c.Nodes[0]
	try := func(config *tls.Config) (tls.ConnectionState, error) {
		config.RootCAs = c.ClientTLS.RootCAs
		conn, err := harness.DialTLS(t, n.TLS, config)
		if err != nil {
			return tls.ConnectionState{}, err
		}
		defer conn.Close()
		return conn.ConnectionState(), nil
	}
	for _, version := range []uint16{tls.VersionTLS10, tls.VersionTLS11} {
		if _, err := try(&tls.Config{MinVersion: version, MaxVersion: version}); err == nil || !strings.Contains(err.Error(), "protocol version not supported") {
			t.Errorf("%s: %v", tls.VersionName(version), err)
		}
	}
	harness.Await(t, harness.Patience, func() bool { return pinned(n)[1] != "" }, func() string { return "the node has no RSA certificate" })
	good := 0
	for _, s := range append(tls.CipherSuites(), tls.InsecureCipherSuites()...) {
		state, err := try(&tls.Config{MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{s.ID}})
		if err == nil && state.CipherSuite != s.ID {
			t.Errorf("%s was offered and %s chosen", s.Name, tls.CipherSuiteName(state.CipherSuite))
		}
		strong := !s.Insecure && strings.HasPrefix(s.Name, "TLS_ECDHE_") && (strings.Contains(s.Name, "_GCM_") || strings.Contains(s.Name, "CHACHA20"))
		if strong != (err == nil) {
			t.Errorf("%s: %v", s.Name, err)
		}
		if err == nil {
			good++
		}
	}
	t.Logf("%d cipher suites of TLS 1.2 are accepted", good)
	for _, curve := range []tls.CurveID{tls.X25519, tls.CurveP256, tls.X25519MLKEM768} {
		if state, err := try(&tls.Config{MinVersion: tls.VersionTLS13, CurvePreferences: []tls.CurveID{curve}}); err != nil || state.CurveID != curve {
			t.Errorf("%v: %v %v", curve, state.CurveID, err)
		}
	}
	t.Run("renegotiation", func(t *testing.T) {
		cmd := exec.CommandContext(t.Context(), "openssl", "s_client", "-connect", n.TLS, "-tls1_2")
		in, err := cmd.StdinPipe()
		setup.Must(t, err)
		var said lockedBuffer
		cmd.Stdout, cmd.Stderr = &said, &said
		setup.Must(t, cmd.Start())
		harness.Await(t, harness.Patience, func() bool { return strings.Contains(said.String(), "Verify return code") }, said.String)
		if !strings.Contains(said.String(), "Compression: NONE") {
			t.Error("the connection is compressed")
		}
		_, err = in.Write([]byte("R\n"))
		setup.Must(t, err)
		if err := cmd.Wait(); err == nil {
			t.Error("openssl renegotiated")
		}
		harness.Says(t, said.String(), "RENEGOTIATING", "alert")
	})
}

// TestChangesAreEverywhere changes who may do what while one node is cut off: who is
// connected to the others is cut when the command returns, and the command names the
// node that has not got it. When that is back, its clients are cut too.
func TestChangesAreEverywhere(t *testing.T) {
	c := harness.NewCluster(t, harness.Options{Proxy: true})
	const secret = "a password that is changed"
	for i, tt := range []struct {
		name   string
		stdin  string
		change func(who string) []string
		denies bool // it constrains, and cuts nobody
	}{
		{"user disabled", "", func(who string) []string { return []string{"user", "disable", who} }, false},
		{"password changed", "another password\n", func(who string) []string { return []string{"user", "passwd", who, "--stdin"} }, false},
		{"ACL changed", "", func(who string) []string { return []string{"acl", "set", "user:" + who, "deny both #"} }, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c.In(t)
			who := strings.ReplaceAll(tt.name, " ", "-")
			c.AddUser(who, secret)
			leader := c.Leader()
			var others []*harness.Node
			for _, n := range c.Nodes {
				if n != leader {
					others = append(others, n)
				}
			}
			cut, at := others[i%2], others[1-i%2] // A node that is cut off twice in a row is excluded.
			clients := map[*harness.Node]*harness.Client{}
			for _, n := range c.Nodes {
				clients[n] = harness.Login{Address: n.TLS, TLS: c.ClientTLS, User: who, Pass: secret}.Must(t, harness.Clean(who+"-"+n.ID))
				clients[n].Sub(rawmqtt.Sub("everywhere/"+who, 1))
			}
			c.Links.Isolate(cut)
			start := time.Now()
			_, err := at.TryCLI(tt.stdin, tt.change(who)...)
			took := time.Since(start)
			if err == nil || !strings.Contains(err.Error(), "not yet applied on "+cut.ID) {
				t.Errorf("the command does not name %s: %v", cut.ID, err)
			}
			constrained := func(n *harness.Node) {
				t.Helper()
				if !tt.denies {
					if _, err := clients[n].AwaitClose(time.Second); err != nil {
						t.Errorf("the client on %s is still connected: %v", n.ID, err)
					}
					return
				}
				w := harness.Login{Address: leader.TLS, TLS: c.ClientTLS, User: harness.User, Pass: harness.Password}.Must(t, harness.Clean("writer-"+who))
				w.Pub("everywhere/"+who, 1, false, "not for you")
				clients[n].Quiet(300 * time.Millisecond)
			}
			constrained(leader)
			constrained(at)
			c.Links.Heal()
			cut.WaitReady(harness.Patience)
			c.WaitWhole()
			if tt.denies {
				// A client that was sent away while the node was cut off is constrained too.
				if clients[cut].Ping() == nil {
					constrained(cut)
				}
			} else if _, err := clients[cut].AwaitClose(harness.Patience); err != nil {
				t.Errorf("the client on the node that was cut off is still connected: %v", err)
			}
			// With all there, the command returns when all have it, and says nothing.
			start = time.Now()
			if _, err := at.TryCLI("", "acl", "set", "user:"+who, "allow both none/#"); err != nil {
				t.Errorf("with all nodes there: %v", err)
			}
			t.Logf("%s: %v with a node cut off; a change with all there %v", tt.name, took.Round(time.Millisecond), time.Since(start).Round(time.Millisecond))
		})
	}
	t.Run("certificate revoked while a node hangs", func(t *testing.T) {
		c.In(t)
		at, hung := c.Leader(), c.Followers()[1]
		_, _, pair := c.Certificate("hung")
		config := c.ClientTLS.Clone()
		config.Certificates = []tls.Certificate{pair}
		hung.Pause()
		_, err := at.TryCLI("", "cert", "revoke", fmt.Sprintf("%x", pair.Leaf.SerialNumber))
		hung.Resume()
		if err == nil || !strings.Contains(err.Error(), hung.ID) {
			t.Errorf("the command does not name %s: %v", hung.ID, err)
		}
		c.WaitWhole()
	})
}
