//go:build linux

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// onlyRSA is what a small device offers: one suite, and no signatures but RSA's.
var onlyRSA = []string{"-tls1_2", "-cipher", "ECDHE-RSA-AES128-GCM-SHA256", "-sigalgs", "RSA+SHA256"}

// sClient lets openssl connect to a node as a device that trusts what is in a file, and
// returns what it says.
func sClient(n *harness.Node, ca string, args ...string) string {
	n.T.Helper()
	args = append([]string{"s_client", "-connect", n.TLS, "-CAfile", ca}, args...)
	out, err := exec.CommandContext(n.T.Context(), "openssl", args...).CombinedOutput()
	if err != nil {
		return string(out) + err.Error()
	}
	return string(out)
}

// pinned are the keys that clients see at a node: of ECDSA and of RSA.
func pinned(n *harness.Node) (out [2]string) {
	n.T.Helper()
	for i, config := range []*tls.Config{{}, {MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256}}} {
		config.InsecureSkipVerify = true
		conn, err := harness.DialTLS(n.T, n.TLS, config)
		if err != nil {
			continue // it has no such key yet
		}
		out[i] = string(conn.ConnectionState().PeerCertificates[0].RawSubjectPublicKeyInfo)
		conn.Close()
	}
	return out
}

// TestSmallDevices has openssl connect as devices do that know only RSA and pin a key:
// to nodes that were told nothing of them, over restarts, renewals and a new CA.
func TestSmallDevices(t *testing.T) {
	harness.Need(t, "openssl")
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{})
	all := func() map[string][2]string {
		out := map[string][2]string{}
		for _, n := range c.Nodes {
			harness.Await(t, harness.Patience, func() bool { out[n.ID] = pinned(n); return out[n.ID][1] != "" },
				func() string { return "node " + n.ID + " has no certificate for who knows only RSA" })
		}
		return out
	}
	first := all()
	same := func(what string) {
		t.Helper()
		for id, now := range all() {
			if now != first[id] {
				t.Errorf("%s: clients of node %s see other keys than before", what, id)
			}
		}
	}
	ca := c.Nodes[0].Path("tls", "ca.crt")
	connects := func(what string) {
		t.Helper()
		for _, n := range c.Nodes {
			if out := sClient(n, ca, onlyRSA...); !strings.Contains(out, "Cipher is ECDHE-RSA-AES128-GCM-SHA256") || !strings.Contains(out, "Verify return code: 0 (ok)") {
				t.Errorf("%s: a device that knows only RSA at node %s:\n%s", what, n.ID, out)
			}
		}
	}
	connects("new")

	n := c.Nodes[1]
	n.Stop()
	n.Start()
	c.WaitWhole()
	same("restarted")
	n.CLI("cert", "renew", "--this-node")
	same("renewed")

	// Who verifies signatures too needs a CA with an RSA key.
	n.CLI("ca", "rotate", "--rsa", "2048")
	n.CLI("ca", "retire")
	same("of another CA")
	connects("of another CA")
	for _, n := range c.Nodes {
		if leaf := served(t, n.TLS, nil); leaf.SignatureAlgorithm != x509.SHA256WithRSA {
			t.Errorf("the certificate of node %s is signed with %v", n.ID, leaf.SignatureAlgorithm)
		}
	}
	n.CLI("cert", "renew", "--this-node", "--new-key")
	if now := pinned(n); now[0] == first[n.ID][0] || now[1] == first[n.ID][1] {
		t.Error("new keys were asked for, and clients see an old one")
	}
}

// TestSharedCertificate gives all nodes one certificate, as their operator does, and
// renews it while they run: a device that has pinned its key gets in everywhere.
func TestSharedCertificate(t *testing.T) {
	harness.Need(t, "openssl")
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 2})
	dir := c.Files("shared")
	c.Nodes[0].CLI("cert", "issue", "mqtt.example.org", "--server", "--rsa", "2048", "--names", "127.0.0.1", "--dir", dir)
	base := filepath.Join(dir, "mqtt.example.org")
	for _, n := range c.Nodes {
		config := n.Path("mqcluster.yaml")
		text := harness.FileContent(t, config)
		with := strings.Replace(string(text), "    tls:\n", "    tls:\n      cert_file: "+base+".pem\n      key_file: "+base+".key\n", 1)
		n.Stop()
		setup.Must(t, os.WriteFile(config, []byte(with), 0o600))
		n.Start()
		c.WaitWhole()
	}
	first := pinned(c.Nodes[0])
	if first[0] == "" || first[0] != first[1] || pinned(c.Nodes[1]) != first {
		t.Fatal("clients do not see one key")
	}
	c.Nodes[0].Connect(harness.Clean("verifies")).Disconnect(0)
	old := served(t, c.Nodes[0].TLS, nil)
	harness.Says(t, c.Nodes[1].CLI("cert", "renew", "mqtt.example.org", "--dir", dir), "not due yet")
	c.Nodes[1].CLI("cert", "renew", "mqtt.example.org", "--dir", dir, "--force")
	for _, n := range c.Nodes {
		harness.Await(t, harness.Patience, func() bool { return !served(t, n.TLS, nil).Equal(old) }, func() string { return "node " + n.ID + " serves the old certificate" })
		if pinned(n) != first {
			t.Errorf("clients of node %s see another key since it was renewed", n.ID)
		}
		if err := served(t, n.TLS, nil).VerifyHostname("127.0.0.1"); err != nil {
			t.Error(err)
		}
	}
}

// TestSmallRecords sends a large message to a device that asked for TLS records of 1024
// bytes, at a listener that keeps to that.
func TestSmallRecords(t *testing.T) {
	harness.Need(t, "openssl")
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1, TLS: ",max_record_size=1KiB"})
	n := c.Nodes[0]
	device := exec.CommandContext(t.Context(), "openssl", "s_client", "-connect", n.TLS, "-CAfile", n.Path("tls", "ca.crt"), "-tls1_2", "-maxfraglen", "1024", "-msg", "-nocommands")
	in, err := device.StdinPipe()
	setup.Must(t, err)
	var said lockedBuffer
	device.Stdout, device.Stderr = &said, &said
	setup.Must(t, device.Start())
	t.Cleanup(func() { _ = device.Process.Kill(); _ = device.Wait() })
	name, secret := harness.User, harness.Password
	hello := rawmqtt.Connect{Version: 4, ClientID: "small", CleanStart: true, Username: &name, Password: &secret}.Packet()
	for _, packet := range [][]byte{hello, rawmqtt.SubscribePacket(4, 1, nil, rawmqtt.Sub("firmware", 0))} {
		_, err := in.Write(packet)
		setup.Must(t, err)
	}
	const suback = "\x90\x03\x00\x01\x00"
	harness.Await(t, harness.Patience, func() bool { return strings.Contains(said.String(), suback) }, said.String)
	end := "the end of the message"
	n.Connect(harness.Clean("sender")).Pub("firmware", 1, false, strings.Repeat("F", 30_000)+end)
	harness.Await(t, harness.Patience, func() bool { return strings.Contains(said.String(), end) }, said.String)
	largest := 0
	for _, m := range regexp.MustCompile(`<<< TLS 1.2, RecordHeader \[length 0005\]\s+17 03 03 (\w\w) (\w\w)`).FindAllStringSubmatch(said.String(), -1) {
		b, err := hex.DecodeString(m[1] + m[2])
		setup.Must(t, err)
		largest = max(largest, int(b[0])<<8|int(b[1]))
	}
	if largest < 1024 || largest > 1024+24 {
		t.Errorf("the largest record has %d bytes", largest)
	}
}
