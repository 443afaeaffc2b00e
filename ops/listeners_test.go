package ops

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// writeServerCert writes a certificate for mqtt.example.com that is valid for a day, with its key.
func writeServerCert(t *testing.T) (path string) {
	t.Helper()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "public"}, DNSNames: []string{"mqtt.example.com"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	path = filepath.Join(t.TempDir(), "public.pem")
	content := slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestDescribeListeners(t *testing.T) {
	file := writeServerCert(t)
	state, err := mtls.OpenListener(mtls.ListenerConfig{CertFile: file}, nil)
	if err != nil {
		t.Fatal(err)
	}
	c := &config.Config{Listeners: []config.Listener{
		{Name: "public", Kind: config.KindTLS, Address: ":8883", TLS: config.ListenerTLS{CertFile: file}},
		{Name: "plain", Kind: "tcp", Address: ":1883", AllowAnonymous: true},
	}}
	c.Health.Listen = ":8080"
	all := describeListeners(c, []Listener{{Listener: state, Name: "public", Address: ":8883"}},
		[]api.ClosedListener{{Name: "health", Address: ":8080", Problem: "in use"}})
	if len(all) != 3 {
		t.Fatalf("the listeners are %+v", all)
	}
	if cert := all[0].Certificate; cert == nil || cert.File != file || cert.Subject != "CN=public" || !cert.Due || !slices.Equal(cert.Names, []string{"mqtt.example.com"}) {
		t.Errorf("the certificate is %+v", cert)
	}
	if l := all[1]; !l.Open || !l.AllowAnonymous || l.Certificate != nil {
		t.Errorf("the listener without TLS is %+v", l)
	}
	if l := all[2]; l.Open || l.Problem != "in use" {
		t.Errorf("the closed listener is %+v", l)
	}
}
