package mtls

import (
	"cmp"
	"crypto/x509"
	"time"
)

// No peer accepts a node whose certificate has expired, so it cannot ask the leader for another. A voter signs one itself
// instead. The cluster has no record of that one, so it names the serial number of the last one that the leader signed,
// and is revoked together with it.

// RenewExpired signs and saves a new certificate for the node key in dir, with the names of the old one. It is
// for a voter that holds the CA key and restarts after its certificate has expired.
func RenewExpired(dir string, ca *CA, now time.Time) (*Identity, error) {
	m, err := readMaterial(dir, false)
	if err != nil {
		return nil, err
	}
	if m.Cert, err = ca.extend(m, now); err != nil {
		return nil, err
	}
	return CreateIdentity(dir, ca.clusterID, m)
}

// RenewExpired is the function of that name for a running node.
func (i *Identity) RenewExpired(ca *CA, now time.Time) error {
	m := i.Material()
	cert, err := ca.extend(m, now)
	if err != nil {
		return err
	}
	return i.Replace(cert, m.Key, nil)
}

// IsSelfRenewed reports whether the node's certificate comes from RenewExpired.
func (i *Identity) IsSelfRenewed() bool { return i.Leaf().Subject.SerialNumber != "" }

// recordedSerial returns the Serial under which the cluster knows a node's certificate.
func recordedSerial(cert *x509.Certificate) string {
	return cmp.Or(cert.Subject.SerialNumber, Serial(cert))
}

// extend returns a new certificate, in PEM, for the key and the names of the node certificate in m.
func (ca *CA) extend(m Material, now time.Time) ([]byte, error) {
	certs, err := ParseCertificates(fileNode, m.Cert)
	if err != nil {
		return nil, err
	}
	id, err := nodeIDOf(certs[0], ca.clusterID)
	if err != nil {
		return nil, err
	}
	key, err := parseKey(fileNodeKey, m.Key, nil)
	if err != nil {
		return nil, err
	}
	l, err := ca.leafSpecFor(Profile{Kind: KindNode, Name: id, Names: namesIn(certs[0])})
	if err != nil {
		return nil, err
	}
	l.extends = recordedSerial(certs[0])
	cert, err := ca.signLeaf(l, key.Public(), now)
	if err != nil {
		return nil, err
	}
	return MarshalCertificates(cert), nil
}
