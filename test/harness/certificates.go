//go:build linux

package harness

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"os"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// ReplaceFile puts a file in the place of another in one step.
func ReplaceFile(t *testing.T, path string, text []byte) {
	t.Helper()
	setup.Must(t, os.WriteFile(path+".new", text, 0o600))
	setup.Must(t, os.Rename(path+".new", path))
}

// Authorities is ca status -o json.
type Authorities struct {
	Stage string `json:"stage"`
	CAs   []struct {
		Pin          string `json:"pin"`
		SignsNodes   bool   `json:"signs_nodes"`
		SignsClients bool   `json:"signs_clients"`
	} `json:"cas"`
	Nodes []struct {
		Node    string    `json:"node"`
		Error   string    `json:"error"`
		Trusted []string  `json:"trusted"`
		Signer  string    `json:"signer"`
		Until   time.Time `json:"not_after"`
		Holds   []string  `json:"holds"`
		Sealed  bool      `json:"sealed"`
	} `json:"nodes"`
	OldClients []struct {
		Subject string `json:"subject"`
	} `json:"old_clients"`
}

func (n *Node) Authorities() (a Authorities) {
	n.T.Helper()
	setup.Must(n.T, json.Unmarshal([]byte(n.CLI("ca", "status", "-o", "json")), &a))
	return a
}

// Bundle is what cert ca prints.
func (n *Node) Bundle() (pool *x509.CertPool, certs []*x509.Certificate) {
	n.T.Helper()
	pool = x509.NewCertPool()
	for block, rest := pem.Decode([]byte(n.CLI("cert", "ca"))); block != nil; block, rest = pem.Decode(rest) {
		cert, err := x509.ParseCertificate(block.Bytes)
		setup.Must(n.T, err)
		pool.AddCert(cert)
		certs = append(certs, cert)
	}
	return pool, certs
}

// MeshRefusals is how many incoming handshakes the mesh port has refused.
func MeshRefusals(n *Node) float64 {
	return n.Metric(`mqcluster_mesh_handshakes_total{direction="in",result="refused"}`)
}

// Knock shakes hands, says text and returns what was answered until the other
// side closed.
func Knock(t *testing.T, address string, config *tls.Config, text []byte) []byte {
	t.Helper()
	raw, err := DialTCP(t, address)
	setup.Must(t, err)
	defer raw.Close()
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(t.Context()); err != nil {
		return nil
	}
	// In TLS 1.3 the client is done before the server has looked at its
	// certificate.
	_, _ = conn.Write(text)
	said, _ := AwaitClosed(t, conn, 11*time.Second)
	return said
}
