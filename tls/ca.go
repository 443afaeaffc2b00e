package mtls

import (
	"crypto"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// These are the files of a cluster CA and of a node's identity. The two may share a directory.
const (
	fileCA      = "ca.crt"
	fileCAKey   = "ca.key"
	fileNode    = "node.crt"
	fileNodeKey = "node.key"
)

const (
	caLifetime = 10 * 365 * 24 * time.Hour
	// backdate makes a new certificate valid at once on a machine whose clock is slightly behind. Certificates
	// that MQTT clients verify are backdated by up to maxBackdate, because a signer that mistakes local time for
	// UTC is ahead by hours.
	backdate    = 5 * time.Minute
	maxBackdate = 24 * time.Hour
)

// CA is a cluster's certificate authority with its private key. It is immutable and safe for concurrent use.
type CA struct {
	cert      *x509.Certificate
	key       crypto.Signer
	clusterID string
}

// NewCA creates the CA of a new cluster, in memory only. It has an ECDSA P-256 key, is valid for ten years,
// and cannot sign intermediate CAs.
func NewCA(clusterID string, now time.Time) (*CA, error) {
	return makeCA(clusterID, ECDSAP256, now.Add(-maxBackdate), now)
}

// NextCA creates the successor CA for a CA rotation. Its NotBefore is later than that of the old CA's client
// certificates. The Raft log records no issuers, so that time determines which CA signed a certificate.
func NextCA(clusterID string, alg KeyAlgorithm, now time.Time) (*CA, error) {
	return makeCA(clusterID, alg, now.Add(-backdate), now)
}

// makeCA generates a key and a self-signed CA certificate, valid from notBefore until ten years after now.
func makeCA(clusterID string, alg KeyAlgorithm, notBefore, now time.Time) (*CA, error) {
	if err := checkID("cluster ID", clusterID); err != nil {
		return nil, err
	}
	key, err := newKey(alg)
	if err != nil {
		return nil, err
	}
	// The name includes a hash of the key, so that the old and the new CA of a rotation have different names.
	sum := KeyHash(key.Public())
	template := &x509.Certificate{
		Subject:               pkix.Name{Organization: []string{"mqcluster"}, CommonName: fmt.Sprintf("mqcluster CA %s %x", clusterID, sum[:4])},
		NotBefore:             notBefore,
		NotAfter:              now.Add(caLifetime),
		URIs:                  []*url.URL{entity{cluster: clusterID, kind: kindCA}.uri()},
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLen:            0,
		MaxPathLenZero:        true,
	}
	return (&CA{key: key, clusterID: clusterID}).selfSign(template)
}

// selfSign returns a CA with the same key and a new self-signed certificate made from template.
func (ca *CA) selfSign(template *x509.Certificate) (*CA, error) {
	cert, err := ca.sign(template, template, ca.key.Public())
	if err != nil {
		return nil, err
	}
	return &CA{cert: cert, key: ca.key, clusterID: ca.clusterID}, nil
}

// sign creates a certificate for pub from template, with the CA's key and the name of issuer.
func (ca *CA) sign(template, issuer *x509.Certificate, pub crypto.PublicKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, issuer, pub, ca.key)
	if err != nil {
		return nil, fmt.Errorf("mtls: sign the certificate of %q: %w", template.Subject, err)
	}
	return x509.ParseCertificate(der)
}

// Earlier returns the CA with its certificate reissued to be valid from now. It repairs a CA that was created
// while the clock was ahead. Key, name and expiry are unchanged, so both verify the same certificates.
func (ca *CA) Earlier(now time.Time) (*CA, error) {
	template := *ca.cert
	template.SerialNumber, template.NotBefore = nil, now.Add(-backdate)
	return ca.selfSign(&template)
}

// ParseCA parses a CA from a PEM certificate and an unencrypted PEM key. If certPEM holds several
// certificates, it uses the one that matches the key.
func ParseCA(certPEM, keyPEM []byte) (*CA, error) {
	return parseCA("CA certificate", certPEM, "CA key", keyPEM, nil)
}

// parseCA parses a CA key, decrypting it with pass, and finds its certificate. The file names are for errors.
func parseCA(certFile string, certPEM []byte, keyFile string, keyPEM, pass []byte) (*CA, error) {
	certs, err := ParseCertificates(certFile, certPEM)
	if err != nil {
		return nil, err
	}
	key, err := parseKey(keyFile, keyPEM, pass)
	if err != nil {
		return nil, err
	}
	for _, cert := range certs {
		if !samePublicKey(cert.PublicKey, key.Public()) {
			continue
		}
		e, err := entityOf(cert)
		if err != nil {
			return nil, err
		}
		if e.kind != kindCA || !cert.IsCA {
			return nil, failf(ErrWrongKind, "the certificate for %s in %s is not a cluster CA: restore the files that mqcluster init created", keyFile, certFile)
		}
		return &CA{cert: cert, key: key, clusterID: e.cluster}, nil
	}
	return nil, failf(ErrKeyMismatch, "key %s does not match any certificate in %s: restore both files from the same backup", keyFile, certFile)
}

// LoadCA reads the CA that Save wrote to dir. It rejects a key file that fails CheckKeyMode. pass decrypts
// an encrypted key, and is nil if there is no passphrase.
func LoadCA(dir string, pass []byte) (*CA, error) {
	certFile, keyFile := filepath.Join(dir, fileCA), filepath.Join(dir, fileCAKey)
	certPEM, err := readFile(certFile)
	if err != nil {
		return nil, err
	}
	keyPEM, err := readPrivate(keyFile)
	if err != nil {
		return nil, err
	}
	return parseCA(certFile, certPEM, keyFile, keyPEM, pass)
}

// Save durably writes ca.key (mode 0600) and ca.crt to dir. The key is encrypted with pass unless that is
// nil, and replaces an existing one. An existing ca.crt that includes this certificate, such as a node's CA
// bundle, is left unchanged. If it belongs to another CA, Save fails and writes nothing.
func (ca *CA) Save(dir string, pass []byte) error {
	hasCert, err := ca.checkSaveDir(dir)
	if err != nil {
		return err
	}
	marshal := MarshalKey
	if pass != nil {
		marshal = func(key crypto.Signer) ([]byte, error) { return SealKey(key, pass) }
	}
	key, err := marshal(ca.key)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("cannot save the CA: %w", err)
	}
	if err := WritePrivate(filepath.Join(dir, fileCAKey), key); err != nil || hasCert {
		return err
	}
	return writePublic(filepath.Join(dir, fileCA), ca.CertPEM())
}

// checkSaveDir reports whether dir's ca.crt already includes this CA's certificate. It returns an error if
// that file exists and does not.
func (ca *CA) checkSaveDir(dir string) (hasCert bool, err error) {
	certFile := filepath.Join(dir, fileCA)
	have, err := readFile(certFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	}
	certs, err := ParseCertificates(certFile, have)
	if err != nil {
		return false, err
	}
	if !slices.ContainsFunc(certs, ca.cert.Equal) {
		return false, fmt.Errorf("%s contains the certificate of a different CA: choose an empty directory", certFile)
	}
	return true, nil
}

// PEM returns the CA's certificate and unencrypted key, for ParseCA on another voter. The caller must not
// store or log the key.
func (ca *CA) PEM() (certPEM, keyPEM []byte, err error) {
	keyPEM, err = MarshalKey(ca.key)
	return MarshalCertificates(ca.cert), keyPEM, err
}

// Pin returns the hash of the CA's public key (see PinOf), which identifies it in join tokens and rotations.
func (ca *CA) Pin() string { return PinOf(ca.cert) }

// Certificate returns the CA's certificate.
func (ca *CA) Certificate() *x509.Certificate { return ca.cert }

// CertPEM returns the CA's certificate as PEM.
func (ca *CA) CertPEM() []byte { return MarshalCertificates(ca.cert) }

// ClusterID returns the ID of the cluster that the CA belongs to.
func (ca *CA) ClusterID() string { return ca.clusterID }

// PinOf returns the pin that identifies a CA in a join token: the base64url SHA-256 of the certificate's
// SubjectPublicKeyInfo.
func PinOf(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// KeyHash returns the SHA-256 of a public key's SubjectPublicKeyInfo, or nil for
// a key type that certificates cannot hold.
func KeyHash(pub crypto.PublicKey) []byte {
	der, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return nil
	}
	sum := sha256.Sum256(der)
	return sum[:]
}

// Serial returns a certificate's serial number in the form used throughout the program: lower-case
// hexadecimal without leading zeros, and with a minus sign if it is negative.
func Serial(cert *x509.Certificate) string { return cert.SerialNumber.Text(16) }

// PlainSerial normalises a serial number to the form that Serial returns. It accepts upper case, colons and
// leading zeros, as openssl and browsers print them.
func PlainSerial(text string) string {
	digits := strings.TrimLeft(strings.ToLower(strings.ReplaceAll(text, ":", "")), "-0")
	if strings.HasPrefix(text, "-") {
		return "-" + digits
	}
	return digits
}

// leafSpec holds the fields that differ between the leaf certificates that the CA signs.
type leafSpec struct {
	entity   entity
	tenant   string
	usages   []x509.ExtKeyUsage
	dns      []string
	ips      []net.IP
	lifetime time.Duration
	extends  string // see recordedSerial
}

// signLeaf issues a certificate for pub. It expires no later than the CA's own.
func (ca *CA) signLeaf(l leafSpec, pub crypto.PublicKey, now time.Time) (*x509.Certificate, error) {
	if l.lifetime <= 0 {
		return nil, fmt.Errorf("a certificate lifetime of %s is too short: choose a longer one", l.lifetime)
	}
	if err := checkNotExpired(ca.cert, "the cluster CA", now); err != nil {
		return nil, err
	}
	end := now.Add(l.lifetime)
	if end.After(ca.cert.NotAfter) {
		end = ca.cert.NotAfter
	}
	// NotBefore is at least a second after the CA's, unless that is in the future. The Raft log records no
	// issuers, so that time identifies the certificates of a new CA.
	margin := backdate
	if l.entity.kind != KindClient {
		margin = max(margin, min(l.lifetime/30, maxBackdate))
	}
	begin := now.Add(-margin)
	if first := ca.cert.NotBefore.Add(time.Second); begin.Before(first) && first.Before(now) {
		begin = first
	}
	template := &x509.Certificate{
		// x509 generates a random serial number of 20 octets.
		Subject:               pkix.Name{Organization: []string{"mqcluster"}, SerialNumber: l.extends},
		NotBefore:             begin,
		NotAfter:              end,
		URIs:                  []*url.URL{l.entity.uri()},
		DNSNames:              dnsNamesWithIPs(l.dns, l.ips),
		IPAddresses:           l.ips,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           l.usages,
		BasicConstraintsValid: true,
	}
	if l.tenant != "" {
		template.URIs = append(template.URIs, &url.URL{Scheme: tenantScheme, Host: ca.clusterID, Path: "/" + l.tenant})
	}
	if utf8.RuneCountInString(l.entity.name) <= maxCommonName {
		template.Subject.CommonName = l.entity.name
	}
	return ca.sign(template, ca.cert, pub)
}

// checkValidity returns an error if cert is not yet valid or has expired. label names it in the message.
func checkValidity(cert *x509.Certificate, label string, now time.Time) error {
	if now.Before(cert.NotBefore) {
		return failf(ErrNotYetValid, "certificate is not valid until %s (%s): wait until then, or correct this machine's clock", formatTime(cert.NotBefore), label)
	}
	return checkNotExpired(cert, label, now)
}

// checkNotExpired checks only NotAfter, as is right for cluster certificates: see ignoreNotBefore.
func checkNotExpired(cert *x509.Certificate, label string, now time.Time) error {
	if now.After(cert.NotAfter) {
		return failHandshake(ErrExpired, "expired", "certificate expired at %s (%s): replace it with a new one", formatTime(cert.NotAfter), label)
	}
	return nil
}

// ignoreNotBefore returns a copy of a cluster certificate, or of the cluster CA's own, with NotBefore cleared.
// Other certificates are returned unchanged. The CA never post-dates, so a NotBefore in the future only means
// that a clock is or was wrong. Rejecting it would break a cluster whose clocks have been corrected.
func ignoreNotBefore(cert *x509.Certificate) *x509.Certificate {
	if e, err := entityOf(cert); err != nil || e.kind == "" {
		return cert
	}
	c := *cert
	c.NotBefore = time.Time{}
	return &c
}

// Derive derives a secret of size bytes from the CA's private key with HKDF. Each purpose gives another one.
func (ca *CA) Derive(purpose string, size int) ([]byte, error) {
	secret, err := x509.MarshalPKCS8PrivateKey(ca.key)
	if err != nil {
		return nil, fmt.Errorf("derive a key from the CA key: %w", err)
	}
	return hkdf.Key(sha256.New, secret, nil, "mqcluster "+purpose, size)
}
