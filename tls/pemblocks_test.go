package mtls

import (
	"bytes"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"software.sslmate.com/src/go-pkcs12"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// derOf returns what the first PEM block in text holds.
func derOf(text []byte) []byte {
	block, _ := pem.Decode(text)
	return block.Bytes
}

func wide(text []byte) []byte {
	out := []byte("\xff\xfe")
	for _, b := range text {
		out = append(out, b, 0)
	}
	return out
}

// Certificates, keys and lists serve in whatever form people have them, or are refused by
// the name of the form and with the line that converts them.
func TestFormsOfFiles(t *testing.T) {
	_, good, _, _ := opensslFiles(t)
	read := func(path string) []byte { return must(os.ReadFile(path)) }
	crt, key, ca, crl := read(good.CertFile), read(good.KeyFile), read(good.ClientCAFile), read("testdata/openssl/none-revoked.crl")
	mark := []byte("\xef\xbb\xbf")
	signer := must(parseKey("k", key, nil))
	store := must(pkcs12.Modern.Encode(signer, must(x509.ParseCertificate(derOf(crt))), nil, "x"))
	join := func(parts ...[]byte) []byte { return slices.Concat(parts...) }
	bare := bytes.TrimSpace
	for name, c := range map[string]struct {
		crt, key, ca, crl []byte // nil: as openssl wrote it
		says              string
	}{
		"marks":         {crt: join(mark, crt), key: join(mark, key), ca: join(mark, ca), crl: join(mark, crl)},
		"UTF-16":        {crt: wide(crt), key: wide(key), ca: wide(ca), crl: wide(crl)},
		"DER":           {crt: derOf(crt), key: derOf(key), ca: derOf(ca), crl: derOf(crl)},
		"Windows":       {crt: bytes.ReplaceAll(crt, []byte("\n"), []byte("\r\n")), key: bytes.ReplaceAll(key, []byte("\n"), []byte("\r\n"))},
		"indented":      {crt: bytes.ReplaceAll(crt, []byte("\n"), []byte("\n    "))},
		"CA first":      {crt: join(ca, crt)},
		"key first":     {crt: join(key, ca, crt), key: join(ca, crt, key)},
		"no line end":   {crt: join(bare(ca), bare(crt))},
		"old code page": {crt: join([]byte("Gr\xfcn\n"), crt)},
		"PKCS#12":       {crt: store, key: store, says: "openssl pkcs12 -in CRT -nokeys -out CRT.pem"},
		"PKCS#12 key":   {key: store, says: "openssl pkcs12 -in KEY -nocerts -nodes -out KEY.key"},
		"EC in DER":     {crt: derOf(read("testdata/openssl/device.crt")), key: derOf(read("testdata/openssl/ec-sec1.key")), says: "is not a server certificate"},
		"sealed DER":    {key: derOf(read("testdata/openssl/ec-default.key")), says: "is encrypted and no passphrase file is set"},
		"RSA in DER":    {key: x509.MarshalPKCS1PrivateKey(signer.(*rsa.PrivateKey))},
		"PKCS#7 in DER": {ca: must(asn1.Marshal(struct {
			Type    asn1.ObjectIdentifier
			Content int
		}{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 7, 2}, 1})), says: "openssl pkcs7 -inform DER -in CA -print_certs"},
		"PKCS#7":    {ca: pem.EncodeToMemory(&pem.Block{Type: "PKCS7", Bytes: []byte{0}}), says: "openssl pkcs7 -in CA -print_certs"},
		"cut short": {ca: join(ca[:len(ca)/2], []byte("\n"), crt), says: "the PEM block at line 1 of CA is truncated or corrupt"},
		"damaged":   {ca: join(ca, bytes.Replace(crt, []byte("\nM"), []byte("\n*"), 1)), says: "of CA is truncated or corrupt"},
		"request":   {crt: pem.EncodeToMemory(&pem.Block{Type: pemRequest}), says: "it is a certificate signing request"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			put := func(file string, data, usual []byte) string {
				if data == nil {
					data = usual
				}
				path := filepath.Join(dir, file)
				require.NoError(t, os.WriteFile(path, data, 0o600))
				return path
			}
			cfg := ListenerConfig{CertFile: put("CRT", c.crt, crt), KeyFile: put("KEY", c.key, key), ClientCAFile: put("CA", c.ca, ca), CRLFile: put("CRL", c.crl, crl)}
			_, problems := cfg.Check()
			l, err := OpenListener(cfg, nil)
			if (err != nil) != (len(problems) > 0) {
				t.Errorf("the check says %v, and the listener %v", problems, err)
			}
			if c.says != "" {
				if err == nil || !strings.Contains(strings.ReplaceAll(err.Error(), dir+"/", ""), c.says) {
					t.Errorf("got %v, want %q", err, c.says)
				}
				return
			}
			require.NoError(t, err)
			if want := derOf(crt); !bytes.Equal(l.Leaf().Raw, want) {
				t.Errorf("serves the certificate of %s", l.Leaf().Subject)
			}
		})
	}
}

// A key opens by the passphrase in the file, with a byte order mark as a part of it, as
// openssl has it, or without.
func TestMarkedPassphrase(t *testing.T) {
	if testing.Short() {
		t.Skip("slow under the race detector, and no test of concurrency")
	}
	key := must(parseKey("k", must(os.ReadFile("testdata/openssl/server.key")), nil))
	for _, sealed := range []string{"a passphrase of some length", "\xef\xbb\xbfa passphrase of some length", "random \xff\xfe\x00 bytes, sixteen"} {
		for _, file := range []string{sealed + "\n", sealed + "\r\n"} {
			if _, err := parseKey("k", must(SealKey(key, []byte(sealed))), parsePassphrase([]byte(file))); err != nil {
				t.Errorf("%q: %v", file, err)
			}
		}
	}
}

func TestWeakChain(t *testing.T) {
	ca := newCA(t, testCluster)
	chain := &tls.Certificate{Certificate: [][]byte{ca.cert.Raw}}
	if got := weakChainWarnings("f", chain); len(got) != 0 {
		t.Errorf("a root: %q", got)
	}
	old := must(os.ReadFile("testdata/openssl/sha1.crt"))
	got := weakChainWarnings("f", &tls.Certificate{Certificate: [][]byte{derOf(old)}})
	if len(got) != 2 || !strings.Contains(got[0], "in f is signed with SHA1-RSA") || !strings.Contains(got[1], "1024-bit RSA key") {
		t.Errorf("%q", got)
	}

}
