package mtls

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestRefusalNamesSubjectAndReason(t *testing.T) {
	type template = x509.Certificate
	caKey, key := must(newKey(RSA2048)), must(newKey(ECDSAP256))
	past := time.Now().Add(-time.Minute)
	for name, tt := range map[string]struct {
		ca, leaf func(*template) // ca changes the certificate in client_ca_file, after it has signed
		says     string          // "" if the client is accepted
	}{
		"good":                  {},
		"no basicConstraints":   {ca: func(c *template) { c.BasicConstraintsValid = false }},
		"nor a key usage":       {ca: func(c *template) { c.BasicConstraintsValid, c.KeyUsage = false, 0 }, says: "CA:TRUE"},
		"CA:FALSE":              {ca: func(c *template) { c.IsCA = false }, says: "CA:TRUE"},
		"a CA only for CRLs":    {ca: func(c *template) { c.KeyUsage = x509.KeyUsageCRLSign }, says: "keyCertSign"},
		"an expired CA":         {ca: func(c *template) { c.NotAfter = past }, says: `(CA "plant" in the chain of`},
		"an unknown CA":         {ca: func(c *template) { c.Subject.CommonName = "other" }, says: `unknown authority "plant"`},
		"a name constraint":     {ca: func(c *template) { c.ExcludedDNSDomains = []string{"example"} }, says: "violates a constraint"},
		"SHA-1":                 {leaf: func(c *template) { c.SignatureAlgorithm = x509.SHA1WithRSA }, says: "signed with SHA1-RSA"},
		"RSA-PSS":               {leaf: func(c *template) { c.SignatureAlgorithm = x509.SHA256WithRSAPSS }},
		"expired":               {leaf: func(c *template) { c.NotAfter = past }, says: "certificate expired at"},
		"not yet valid":         {leaf: func(c *template) { c.NotBefore = c.NotAfter }, says: "not valid until"},
		"only for servers":      {leaf: func(c *template) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }, says: "clientAuth"},
		"without a common name": {leaf: func(c *template) { c.Subject, c.NotAfter = pkix.Name{SerialNumber: "plc-7"}, past }, says: "expired"},
		"an unknown requirement": {leaf: func(c *template) {
			c.ExtraExtensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 999}, Critical: true}}
		}, says: "critical extension"},
	} {
		for how, postdated := range map[string]bool{"strict": false, "postdated": true} {
			t.Run(name+"/"+how, func(t *testing.T) {
				ca, leaf := authorityFor("plant", day), authorityFor("plc-7", day)
				leaf.IsCA, leaf.KeyUsage, leaf.DNSNames = false, 0, []string{"plc.example"}
				if tt.leaf != nil {
					tt.leaf(leaf)
				}
				leaf = signedBy(leaf, key, ca, caKey)
				if tt.ca != nil {
					tt.ca(ca)
				}
				srv, _ := shake(trusting(t, newCA(t, testCluster), selfSigned(t, ca, caKey), postdated), presenting(key, leaf.Raw))
				got := Describe(srv.err)
				if tt.says == "" {
					if srv.err != nil {
						t.Fatal(got)
					}
					return
				}
				wantErr(t, errors.New(got), nil, tt.says, "plc-7", ": ")
				if len(got) > 256 || strings.Contains(got, "unknown authority") != (name == "an unknown CA") {
					t.Errorf("%d bytes: %s", len(got), got)
				}
			})
		}
	}
}

func TestRefusalByCAOfTheSameName(t *testing.T) {
	first, second := must(newKey(ECDSAP256)), must(newKey(ECDSAP256))
	leaf := signedBy(authorityFor("plc-7", day), first, authorityFor("plant", day), first)
	server := trusting(t, newCA(t, testCluster), selfSigned(t, authorityFor("plant", day), second), false)
	srv, _ := shake(server, presenting(first, leaf.Raw))
	wantErr(t, errors.New(Describe(srv.err)), nil, `"plc-7" was not signed by the key of the CA`)
}

func TestCertificateThatCannotBeParsed(t *testing.T) {
	ca, leaf := newCA(t, testCluster), authorityFor("plc-7", day)
	leaf.URIs = []*url.URL{{Scheme: "opc", Opaque: "//my plc"}}
	der := must(x509.CreateCertificate(rand.Reader, leaf, ca.cert, ca.key.Public(), ca.key))
	srv, _ := shake(trusting(t, ca, ca.cert, false), presenting(ca.key, der))
	wantErr(t, errors.New(Describe(srv.err)), nil, `(cannot parse URI "opc://my plc"): have its CA reissue it`)
	_, err := ParseCertificates("f", MarshalCertificates(&x509.Certificate{Raw: der}))
	wantErr(t, err, nil, `belongs to "CN=plc-7"`)
}

// presenting returns a client that sends this chain whichever CAs the server asks for.
func presenting(key any, chain ...[]byte) *tls.Config {
	return &tls.Config{InsecureSkipVerify: true, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &tls.Certificate{Certificate: chain, PrivateKey: key}, nil
	}}
}

func TestVersion1CRLWithNegativeSerials(t *testing.T) {
	dir := filepath.Join("testdata", "legacy")
	der := derOf(must(os.ReadFile(filepath.Join(dir, "v1.crl"))))
	if _, err := x509.ParseRevocationList(der); err == nil {
		t.Fatal("the fixture is not a version 1 CRL")
	}
	cas := must(ReadCertificates(filepath.Join(dir, "ca.crt")))
	check := func(crls *crlSet, name string) error {
		return crls.check([][]*x509.Certificate{{must(ReadCertificates(filepath.Join(dir, name)))[0], cas[0]}}, time.Now())
	}
	for _, data := range [][]byte{der, must(os.ReadFile(filepath.Join(dir, "v1.crl")))} {
		crls := must(parseCRLs("f", data, cas, time.Now()))
		wantErr(t, check(crls, "negative.crt"), ErrRevoked, `"negative" (serial -a67) was revoked`)
		if err := check(crls, "positive.crt"); err != nil {
			t.Errorf("the same number without its sign: %v", err)
		}
	}
	changed := bytes.Replace(der, []byte{2, 2, 0xf5, 0x99}, []byte{2, 2, 0xf5, 0x98}, 1)
	_, err := parseCRLs("f", changed, cas, time.Now())
	wantErr(t, err, ErrUntrusted, "was not signed by the key of the CA")
}

func TestPlainSerialKeepsTheSign(t *testing.T) {
	for text, want := range map[string]string{"-0A67": "-a67", "-0a:67": "-a67", "00:0A:67": "a67", "-a67": "-a67"} {
		if got := PlainSerial(text); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func FuzzParseCRL(f *testing.F) {
	f.Add(derOf(must(os.ReadFile("testdata/legacy/v1.crl"))))
	f.Add(derOf(must(os.ReadFile("testdata/openssl/device-revoked.crl"))))
	f.Fuzz(func(t *testing.T, der []byte) {
		if list, err := parseCRL(der); err == nil && !bytes.Contains(der, list.RawTBSRevocationList) {
			t.Error("the signature would be checked over bytes that are not in the CRL")
		}
	})
}
