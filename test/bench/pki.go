package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	mtls "github.com/mqcluster/mqcluster/tls"
)

// pki is one authority with a server's and a client's certificate (ECDSA P-256).
// All targets serve the same ones, so that handshakes differ in nothing but the
// program.
type pki struct {
	ca, cert, key string // PEM files: the authority, the server's certificate and its key
	client        *tls.Config
	authority     *mtls.CA // also signs the certificates of fleets
}

func newPKI(dir string) (*pki, error) {
	p := &pki{ca: filepath.Join(dir, "ca.pem"), cert: filepath.Join(dir, "server.pem"), key: filepath.Join(dir, "server.key")}
	now := time.Now()
	ca, err := mtls.NewCA("bench", now)
	if err != nil {
		return nil, err
	}
	p.authority = ca
	serverCert, serverKey, serverErr := ca.Issue(mtls.Profile{Kind: mtls.KindServer, Names: []string{"127.0.0.1", "localhost"}}, now)
	clientCert, clientKey, clientErr := ca.Issue(mtls.Profile{Kind: mtls.KindClient, Name: "client"}, now)
	if err := errors.Join(serverErr, clientErr); err != nil {
		return nil, err
	}
	for path, text := range map[string][]byte{p.ca: ca.CertPEM(), p.cert: serverCert, p.key: serverKey} {
		if err := os.WriteFile(path, text, 0o600); err != nil {
			return nil, fmt.Errorf("write the certificates of the run: %w", err)
		}
	}
	pair, err := tls.X509KeyPair(clientCert, clientKey)
	p.client = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{pair}}
	p.client.RootCAs.AddCert(ca.Certificate())
	return p, err
}
