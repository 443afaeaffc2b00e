package mtls

import (
	"bytes"
	"crypto/x509"
	"errors"
	"testing"
)

func TestUnsupportedCurveNamesTheSupportedOnes(t *testing.T) {
	ca := newCA(t, testCluster)
	leaf := signedBy(authorityFor("plc-7", day), ca.key, ca.cert, ca.key)
	p256, p192 := []byte{0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7}, []byte{0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 1}
	der := bytes.Replace(leaf.Raw, p256, p192, 1) // the object identifier of the curve
	srv, _ := shake(trusting(t, ca, ca.cert, false), presenting(ca.key, der))
	wantErr(t, errors.New(Describe(srv.err)), nil, "unsupported elliptic curve", "P-256, P-384 or P-521")
	_, err := ParseCertificates("f", MarshalCertificates(&x509.Certificate{Raw: der}))
	wantErr(t, err, nil, "P-256, P-384 or P-521")
}

func TestClientSendsItsRetiredRoot(t *testing.T) {
	retired, current := newCA(t, testCluster), newCA(t, testCluster)
	key := must(newKey(ECDSAP256))
	leaf := signedBy(authorityFor("plc-7", day), key, retired.cert, retired.key)
	srv, _ := shake(trusting(t, current, current.cert, false), presenting(key, leaf.Raw, retired.cert.Raw))
	got := Describe(srv.err)
	wantErr(t, errors.New(got), nil, `the certificate of "plc-7" was signed by`, "not trusted or was retired")
	if len(got) > 256 {
		t.Errorf("%d bytes: %s", len(got), got)
	}
}
