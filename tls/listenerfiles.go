package mtls

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

// listenerFiles holds the parsed certificate, CA and CRL files of a listener.
type listenerFiles struct {
	pair  *tls.Certificate    // nil if the node's identity is used
	roots *x509.CertPool      // nil if the cluster's CAs verify clients
	cas   []*x509.Certificate // the contents of roots
	chain []*x509.Certificate // the certificates of pair
	crls  *crlSet             // nil without a CRL file
	sum   [sha256.Size]byte
}

// servedCerts returns the certificates to present to clients: the configured one, or else the node's.
func (f *listenerFiles) servedCerts(node *credentials) []tls.Certificate {
	if f.pair != nil {
		return []tls.Certificate{*f.pair}
	}
	return node.served
}

// rawFiles holds the unparsed contents of a listener's TLS files. A field is nil if its file is not set.
type rawFiles struct {
	cert, key, pass, ca, crl []byte
}

// sum returns a hash of all the contents, by which a change of the files is detected.
func (r *rawFiles) sum() [sha256.Size]byte {
	h := sha256.New()
	for _, part := range [][]byte{r.cert, r.key, r.pass, r.ca, r.crl} {
		one := sha256.Sum256(part)
		h.Write(one[:])
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// readFiles reads all configured TLS files, and returns the first error.
func (cfg ListenerConfig) readFiles() (*rawFiles, error) {
	r, errs := cfg.readEachFile()
	if len(errs) > 0 {
		return nil, errs[0]
	}
	return r, nil
}

// readEachFile reads all configured files, continuing after a failure. It returns one error per failed file.
func (cfg ListenerConfig) readEachFile() (r *rawFiles, errs []error) {
	r = &rawFiles{}
	for _, f := range []struct {
		path string
		dst  *[]byte
		read func(string) ([]byte, error)
	}{
		{cfg.CertFile, &r.cert, readFile},
		{cmp.Or(cfg.KeyFile, cfg.CertFile), &r.key, readPrivate},
		{cfg.KeyPassFile, &r.pass, readPrivate},
		{cfg.ClientCAFile, &r.ca, readFile},
		{cfg.CRLFile, &r.crl, readFile},
	} {
		if f.path == "" {
			continue
		}
		data, err := f.read(f.path)
		if err != nil {
			errs = append(errs, err)
		}
		*f.dst = data
	}
	return r, errs
}

// Check validates the configured files as OpenListener does, but needs no node identity. It returns the errors
// of both the certificate and the client CA files, and warnings about certificates that clients may reject.
func (cfg ListenerConfig) Check() (warnings []string, errs []error) {
	if cfg.CertFile != "" {
		one := ListenerConfig{CertFile: cfg.CertFile, KeyFile: cfg.KeyFile, KeyPassFile: cfg.KeyPassFile}
		files, problems := one.readAndParse()
		if errs = problems; files != nil {
			warnings = weakChainWarnings(cfg.CertFile, files.pair)
		}
	}
	if cfg.ClientCAFile != "" {
		_, problems := ListenerConfig{ClientCAFile: cfg.ClientCAFile, CRLFile: cfg.CRLFile}.readAndParse()
		errs = append(errs, problems...)
	}
	return warnings, errs
}

func (cfg ListenerConfig) readAndParse() (*listenerFiles, []error) {
	raw, errs := cfg.readEachFile()
	if len(errs) > 0 {
		return nil, errs
	}
	files, err := cfg.parseFiles(raw)
	if err != nil {
		return nil, []error{err}
	}
	return files, nil
}

// weakChainWarnings warns of weak signatures and keys in a chain, which openssl and so most devices reject.
func weakChainWarnings(path string, pair *tls.Certificate) (out []string) {
	for _, der := range pair.Certificate {
		c, err := x509.ParseCertificate(der)
		if err != nil || bytes.Equal(c.RawSubject, c.RawIssuer) {
			continue // clients do not check a root's signature
		}
		switch c.SignatureAlgorithm {
		case x509.MD5WithRSA, x509.SHA1WithRSA, x509.DSAWithSHA1, x509.ECDSAWithSHA1:
			out = append(out, fmt.Sprintf("the certificate of %s in %s is signed with %s, which many clients reject: have its CA reissue it with SHA-256",
				displayName(c), path, c.SignatureAlgorithm))
		}
		if k, ok := c.PublicKey.(*rsa.PublicKey); ok && k.N.BitLen() < 2048 {
			out = append(out, fmt.Sprintf("the certificate of %s in %s has a %d-bit RSA key, which many clients reject: replace it with one that has at least 2048 bits",
				displayName(c), path, k.N.BitLen()))
		}
	}
	return out
}

// parseFiles parses and validates the listener's certificate, key, client CAs and CRLs.
func (cfg ListenerConfig) parseFiles(raw *rawFiles) (*listenerFiles, error) {
	f := &listenerFiles{sum: raw.sum()}
	if cfg.CertFile != "" {
		pair, err := cfg.parseKeyPair(raw)
		if err != nil {
			return nil, err
		}
		if err := checkServerCert(cfg.CertFile, pair.Leaf); err != nil {
			return nil, err
		}
		f.pair = pair
		f.chain, _ = x509.ParseCertificates(slices.Concat(pair.Certificate...)) // They have been parsed before.
	}
	if cfg.ClientCAFile == "" {
		return f, nil
	}
	cas, err := ParseCertificates(cfg.ClientCAFile, raw.ca)
	if err != nil {
		return nil, err
	}
	f.roots, f.cas = x509.NewCertPool(), cas
	for _, ca := range cas {
		adaptClientCA(ca)
		f.roots.AddCert(ca)
	}
	if cfg.CRLFile != "" {
		f.crls, err = parseCRLs(cfg.CRLFile, raw.crl, cas, time.Now())
	}
	return f, err
}

// adaptClientCA changes how crypto/x509 treats a certificate from the client CA file.
func adaptClientCA(ca *x509.Certificate) {
	// OpenSSL accepts a root without basicConstraints if its key usage allows it to sign certificates.
	if !ca.BasicConstraintsValid && ca.KeyUsage&x509.KeyUsageCertSign != 0 && bytes.Equal(ca.RawSubject, ca.RawIssuer) {
		ca.BasicConstraintsValid, ca.IsCA, ca.MaxPathLen = true, true, -1
	}
	// crypto/x509 skips a CA whose key it could not parse, and would report an unknown authority. With any
	// other value, it reports the unsupported algorithm.
	if ca.PublicKey == nil {
		ca.PublicKey = ca.RawSubjectPublicKeyInfo
	}
}

func (cfg ListenerConfig) parseKeyPair(raw *rawFiles) (*tls.Certificate, error) {
	certs, err := ParseCertificates(cfg.CertFile, raw.cert)
	if err != nil {
		return nil, err
	}
	keyFile := cmp.Or(cfg.KeyFile, cfg.CertFile)
	key, err := parseKey(keyFile, raw.key, parsePassphrase(raw.pass))
	if err != nil {
		if _, bad := textfile.Decode(raw.pass); errors.Is(err, errWrongPassphrase) && bad != nil {
			err = fmt.Errorf("%w; %s %w", err, cfg.KeyPassFile, bad)
		}
		return nil, err
	}
	return newKeyPair(cfg.CertFile, certs, keyFile, key)
}

// newKeyPair orders the chain and pairs it with key, or fails if no certificate matches. The file names are
// for errors.
func newKeyPair(certFile string, certs []*x509.Certificate, keyFile string, key crypto.Signer) (*tls.Certificate, error) {
	certs = orderChain(certs, key.Public())
	if !samePublicKey(certs[0].PublicKey, key.Public()) {
		return nil, failWith(ErrKeyMismatch, fault.KeyMismatch.New(keyFile, certFile))
	}
	pair := &tls.Certificate{PrivateKey: key, Leaf: certs[0]}
	for _, c := range certs {
		pair.Certificate = append(pair.Certificate, c.Raw)
	}
	return pair, nil
}

// orderChain sorts certificates as TLS requires, since CAs deliver them in any order: the one for key, then
// its issuers up to the root, then the rest. If none matches key, the order is unchanged.
func orderChain(certs []*x509.Certificate, key crypto.PublicKey) []*x509.Certificate {
	next := slices.IndexFunc(certs, func(c *x509.Certificate) bool { return samePublicKey(c.PublicKey, key) })
	rest, chain := slices.Clone(certs), []*x509.Certificate(nil)
	for next >= 0 {
		last := rest[next]
		chain, rest = append(chain, last), slices.Delete(rest, next, next+1)
		next = slices.IndexFunc(rest, func(c *x509.Certificate) bool { return isIssuerOf(c, last) })
	}
	return append(chain, rest...)
}

// isIssuerOf reports whether ca is the issuer of c, judging by names and key IDs. It does not check the
// signature, because crypto/x509 refuses to verify SHA-1.
func isIssuerOf(ca, c *x509.Certificate) bool {
	return bytes.Equal(ca.RawSubject, c.RawIssuer) &&
		(len(ca.SubjectKeyId) == 0 || len(c.AuthorityKeyId) == 0 || bytes.Equal(ca.SubjectKeyId, c.AuthorityKeyId))
}

// parsePassphrase returns the first line of a passphrase file's contents, or nil if data is nil.
func parsePassphrase(data []byte) []byte {
	if data == nil {
		return nil
	}
	line, _, _ := bytes.Cut(textfile.DecodePassphrase(data), []byte("\n"))
	return line
}

// checkServerCert rejects a certificate that is outside its validity period or not for server authentication.
func checkServerCert(certFile string, leaf *x509.Certificate) error {
	if err := checkValidity(leaf, certFile, time.Now()); err != nil {
		return err
	}
	if len(leaf.ExtKeyUsage) > 0 && !slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageServerAuth) && !slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny) {
		return failf(ErrWrongKind, "the certificate in %s is not a server certificate: issue one with the extended key usage serverAuth", certFile)
	}
	return nil
}
