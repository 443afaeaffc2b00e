package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"time"

	mtls "github.com/mqcluster/mqcluster/tls"
)

// authority is the operator's own CA of the devices, whose certificate the nodes'
// listeners trust. A fleet of this size has one, which signs where the devices are
// made.
type authority struct {
	Cert, Key []byte // PEM
}

func newAuthority() (a authority, err error) {
	ca, err := mtls.NewCA("fleet", time.Now())
	if err == nil {
		a.Cert, a.Key, err = ca.PEM()
	}
	return a, err
}

// clientConfig is the TLS side of a client with a new certificate for its name. It resumes
// its last session, as devices do.
func clientConfig(ca *mtls.CA, name string, roots *x509.CertPool) (*tls.Config, error) {
	certPEM, keyPEM, err := ca.Issue(mtls.Profile{Kind: mtls.KindClient, Name: name}, time.Now())
	if err != nil {
		return nil, err
	}
	cert, err := tls.X509KeyPair(certPEM, keyPEM)
	// Devices know no ML-KEM: OpenSSL offers it from 3.5 on.
	return &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: roots, ServerName: "localhost",
		MinVersion: tls.VersionTLS13, CurvePreferences: []tls.CurveID{tls.X25519, tls.CurveP256}, ClientSessionCache: tls.NewLRUClientSessionCache(1)}, err
}

// rootsOf reads the cluster's CA.
func rootsOf(text []byte) (*x509.CertPool, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, errors.New("the cluster's CA has no certificate")
	}
	return roots, nil
}
