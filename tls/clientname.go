package mtls

import (
	"crypto/x509"
	"encoding/asn1"
	"fmt"
)

// These select the certificate field from which ClientName takes the user name.
const (
	FromCN  = "cn"
	FromSAN = "san"
	// FromFirstCN is like FromCN, but takes the first of several common names, as Mosquitto does.
	FromFirstCN = "first cn"
)

// ClientName returns the user name in a client certificate that the caller has verified. from selects the
// common name or the subject alternative name. It rejects a node or server certificate, and an ambiguous name.
func ClientName(cert *x509.Certificate, from string) (string, error) {
	e, err := clientEntity(cert)
	if err != nil {
		return "", err
	}
	var name string
	switch from {
	case FromCN, FromFirstCN:
		name, err = commonName(cert, from == FromFirstCN)
	case FromSAN:
		name, err = userNameFromSAN(cert, e)
	default:
		return "", fmt.Errorf("user names cannot be taken from a certificate's %q: use %s or %s", from, FromCN, FromSAN)
	}
	if err != nil {
		return "", err
	}
	return name, checkUserName(name)
}

// clientEntity is like entityOf, but returns an error for a cluster certificate that is not of kind client.
func clientEntity(cert *x509.Certificate) (entity, error) {
	e, err := entityOf(cert)
	if err != nil {
		return entity{}, err
	}
	if e.kind != "" && e.kind != KindClient {
		return entity{}, failf(ErrWrongKind, "the certificate of %q is a %s certificate, not a client certificate: issue a client certificate with mqcluster cert issue", e.name, e.kind)
	}
	return e, nil
}

// commonName returns the subject's first common name. More than one is an error unless allowSeveral is set.
func commonName(cert *x509.Certificate, allowSeveral bool) (string, error) {
	oid := asn1.ObjectIdentifier{2, 5, 4, 3}
	var names []string
	for _, atv := range cert.Subject.Names {
		if atv.Type.Equal(oid) {
			name, _ := atv.Value.(string) // x509 parses only strings here, and ClientName rejects an empty name
			names = append(names, name)
		}
	}
	if len(names) == 0 || len(names) > 1 && !allowSeveral {
		return "", failf(ErrWrongName, "the certificate has %d common names, so the user name cannot be determined: "+
			"issue a certificate with exactly one", len(names))
	}
	return names[0], nil
}

// userNameFromSAN returns the name in a cluster client certificate's URI. Any other certificate must have
// exactly one e-mail, DNS or URI subject alternative name, which is returned.
func userNameFromSAN(cert *x509.Certificate, e entity) (string, error) {
	if e.kind == KindClient {
		return e.name, nil
	}
	names := append(append([]string(nil), cert.EmailAddresses...), cert.DNSNames...)
	for _, u := range cert.URIs {
		names = append(names, u.String())
	}
	if len(names) != 1 {
		return "", failf(ErrWrongName, "the certificate has %d subject alternative names, so the user name cannot be determined: issue a certificate with exactly one e-mail, DNS or URI name", len(names))
	}
	return names[0], nil
}
