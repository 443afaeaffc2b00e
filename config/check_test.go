package config

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/testcert"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// pair writes a self-signed certificate that is valid for a day from notBefore.
func pair(t *testing.T, dir, name string, notBefore time.Time) {
	t.Helper()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotBefore: notBefore, NotAfter: notBefore.Add(24 * time.Hour)}
	cert, key := testcert.PEM(t, testcert.Issue(t, template, nil))
	for file, content := range map[string][]byte{name + ".pem": cert, name + ".key": key} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, file), content, 0o600))
	}
}

func TestCheckFiles(t *testing.T) {
	now := time.Now()
	dir := t.TempDir()
	pair(t, dir, "good", now.Add(-time.Hour))
	pair(t, dir, "old", now.Add(-48*time.Hour))
	pair(t, dir, "open", now.Add(-time.Hour))
	require.NoError(t, os.Chmod(filepath.Join(dir, "open.key"), 0o644))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "junk.pem"), []byte("junk"), 0o600))
	for _, test := range []struct {
		name string
		tls  ListenerTLS
		want string // "" for none
	}{
		{"good", ListenerTLS{CertFile: "good.pem", KeyFile: "good.key", ClientCAFile: "good.pem"}, ""},
		{"none", ListenerTLS{}, ""},
		{"expired", ListenerTLS{CertFile: "old.pem", KeyFile: "old.key"}, "expired at"},
		{"readable key", ListenerTLS{CertFile: "open.pem", KeyFile: "open.key"}, "readable by others: chmod 600"},
		{"mismatch", ListenerTLS{CertFile: "good.pem", KeyFile: "old.key"}, "does not match the certificate in"},
		{"missing", ListenerTLS{CertFile: "good.pem", KeyFile: "gone.key"}, "no such file or directory"},
		{"no certificate", ListenerTLS{CertFile: "junk.pem", KeyFile: "good.key"}, "junk.pem has no certificate"},
		{"no CA", ListenerTLS{ClientCAFile: "junk.pem"}, "junk.pem has no certificate"},
	} {
		t.Run(test.name, func(t *testing.T) {
			for _, path := range []*string{&test.tls.CertFile, &test.tls.KeyFile, &test.tls.ClientCAFile} {
				if *path != "" {
					*path = filepath.Join(dir, *path)
				}
			}
			config := Config{Listeners: []Listener{{Name: "l", TLS: test.tls}}}
			_, err := config.CheckFiles()
			if test.want == "" && err != nil || test.want != "" && (err == nil || !strings.Contains(err.Error(), test.want)) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}

// What would keep a node from its work shows before it is started.
func TestCheckFilesBesideListeners(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	ca, err := mtls.NewCA("park", time.Now())
	require.NoError(t, err)
	require.NoError(t, ca.Save(filepath.Join(dir, "ca"), []byte("a passphrase of some length")))
	for _, test := range []struct {
		name           string
		change         func(*Config)
		fails, warning string
	}{
		{"nothing", func(*Config) {}, "", ""},
		{"right passphrase", func(c *Config) { c.CA.PassFile = file("pass", "\xef\xbb\xbfa passphrase of some length\r\n") }, "", ""},
		{"wrong passphrase", func(c *Config) { c.CA.PassFile = file("pass", "another one, which opens nothing") }, "", "passphrase does not decrypt key file"},
		{"short passphrase", func(c *Config) { c.CA.PassFile = file("pass", "short") }, "ca.pass_file: the passphrase in", ""},
		{"no keys", func(c *Config) { c.Auth.JWT.JWKSFile = file("keys", `{"keys":[]}`) }, "", "has no key for RS256"},
		{"no S3 key", func(c *Config) { c.Backup.S3.CredentialsFile = filepath.Join(dir, "missing") }, "", "credentials_file cannot be read"},
		{"no CAs", func(c *Config) { c.Auth.JWT.JWKSURL, c.Auth.JWT.CAFile = "https://x", file("cas", "none") }, "auth.jwt.ca_file: file", ""},
	} {
		config := Config{DataDir: dir}
		test.change(&config)
		warnings, err := config.CheckFiles()
		if got := fmt.Sprint(err); (err != nil) != (test.fails != "") || !strings.Contains(got, test.fails) {
			t.Errorf("%s: %v, want %q", test.name, err, test.fails)
		}
		if got := strings.Join(warnings, "\n"); (got != "") != (test.warning != "") || !strings.Contains(got, test.warning) {
			t.Errorf("%s: warnings %q, want %q", test.name, got, test.warning)
		}
	}
}

func TestAdvertiseAddress(t *testing.T) {
	bound := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 7}
	if got, err := advertiseAddress(bound); err != nil || got != "127.0.0.1:7" {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestPortsAreTakenOnce(t *testing.T) {
	for _, test := range []struct{ mesh, health, listener, want string }{
		{"10.0.0.1:7883", "127.0.0.1:9883", "0.0.0.0:8883", ""},
		{"10.0.0.1:7883", "127.0.0.1:9883", "0.0.0.0:9883", "health.listen and listener l have the same address 0.0.0.0:9883: give each its own port"},
		{":7883", "127.0.0.1:7883", ":8883", "mesh.listen and health.listen have the same address"},
		{"10.0.0.1:7883", "127.0.0.1:7883", "127.0.0.2:7883", ""},
		{"127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", ""},
	} {
		c := Config{Mesh: Mesh{Listen: test.mesh}, Listeners: []Listener{{Name: "l", Address: test.listener}}}
		c.Health.Listen = test.health
		v := &validator{}
		c.validatePorts(v)
		if got := strings.Join(v.problems, "\n"); (got != "") != (test.want != "") || !strings.Contains(got, test.want) {
			t.Errorf("%+v: %q", test, got)
		}
	}
}
