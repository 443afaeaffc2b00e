package mtls

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
	"github.com/mqcluster/mqcluster/internal/fault"
)

const (
	pemCertificate = "CERTIFICATE"
	pemPrivateKey  = "PRIVATE KEY"
	pemCRL         = "X509 CRL"
)

// maxFileSize is the size limit of a certificate or key file, in bytes. A bundle of all public CAs is a
// quarter of it.
const maxFileSize = 1 << 20

// WritePrivate replaces the file at path atomically and durably, with mode 0600.
func WritePrivate(path string, data []byte) error { return atomicfile.Write(path, 0o600, data) }

// writePublic is like WritePrivate, but with mode 0644.
func writePublic(path string, data []byte) error { return atomicfile.Write(path, 0o644, data) }

// CheckKeyMode refuses a secret file that is open to other users. Its group may read it, and
// may write it if this process is in that group: Kubernetes gives the pod's fsGroup both
// permissions whenever it mounts a writable volume.
func CheckKeyMode(path string, info fs.FileInfo) error {
	mode := info.Mode().Perm()
	if mode&0o007 == 0 && (mode&0o020 == 0 || isInFileGroup(info)) {
		return nil
	}
	return failf(ErrExposedKey, "key file %s is readable by others: chmod 600 %s (its mode is %04o; for a Kubernetes Secret, set defaultMode: 0440)", path, path, mode)
}

// isInFileGroup reports whether this process is a member of the group that owns the file.
func isInFileGroup(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	groups, _ := os.Getgroups() // without them only the primary group counts
	return ok && slices.Contains(append(groups, os.Getegid()), int(stat.Gid))
}

// readFile reads a whole file of at most maxFileSize bytes.
func readFile(path string) ([]byte, error) { return readChecked(path, false) }

// readPrivate reads a file that holds a secret, and fails if its permissions do not pass CheckKeyMode.
func readPrivate(path string) ([]byte, error) { return readChecked(path, true) }

// readChecked reads a file of at most maxFileSize bytes. If private is set, it must pass CheckKeyMode.
func readChecked(path string, private bool) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, openError(path, err)
	}
	defer func() { _ = f.Close() }() // opened for reading only
	// Stat the open file rather than the path, so that it cannot be swapped in between.
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", path, err)
	}
	if err := CheckKeyMode(path, info); private && err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", path, err)
	}
	if len(data) > maxFileSize {
		return nil, fmt.Errorf("file %s is larger than 1 MiB: specify a file that contains PEM certificates or keys", path)
	}
	return data, nil
}

// openError adds a remedy to the error from opening a file. The result still matches fs.ErrNotExist or
// fs.ErrPermission.
func openError(path string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err // the message already includes the path
	}
	remedy := "check the path"
	if errors.Is(err, fs.ErrPermission) {
		remedy = "make it readable by the user that mqcluster runs as"
	}
	return fault.FileUnreadable.New(path, err, remedy)
}

// ParseCertificates returns the certificates in PEM or DER data, in order, or an error if there are none. It
// skips other blocks. source names the data in errors.
func ParseCertificates(source string, data []byte) ([]*x509.Certificate, error) {
	all, err := decodeBlocks(source, data)
	if err != nil {
		return nil, failWith(ErrNoCertificate, err)
	}
	var certs []*x509.Certificate
	for _, block := range all {
		cert, err := parseCertBlock(block)
		if err == nil && cert == nil {
			continue
		}
		if err != nil {
			remedy := "copy the complete file again"
			if subject, ok := readSubject(block.Bytes); ok {
				_, remedy = describeUnparsable(err.Error())
				remedy = fmt.Sprintf("it belongs to %q; %s", subject, remedy)
			}
			return nil, fmt.Errorf("certificate %d of %s cannot be read (%w): %s", len(certs)+1, source, err, remedy)
		}
		certs = append(certs, cert)
	}
	if len(certs) == 0 {
		return nil, failWith(ErrNoCertificate, fault.FileWithoutCertificate.New(source, suggestRemedy(source, all, pemCertificate)))
	}
	return certs, nil
}

// readSubject returns the subject of a certificate whose other fields crypto/x509 may reject.
func readSubject(der []byte) (subject string, ok bool) {
	var cert struct {
		Signed struct {
			Version                             int `asn1:"optional,explicit,tag:0"`
			Serial, Algorithm, Issuer, Validity asn1.RawValue
			Subject                             pkix.RDNSequence
		}
	}
	_, err := asn1.Unmarshal(der, &cert)
	return cert.Signed.Subject.String(), err == nil
}

// parseCertBlock parses a PEM block as a certificate. It returns nil, nil for a block of another type.
func parseCertBlock(block *pem.Block) (*x509.Certificate, error) {
	switch block.Type {
	case pemCertificate, "X509 CERTIFICATE":
		return x509.ParseCertificate(block.Bytes)
	case "TRUSTED CERTIFICATE":
		// openssl's own format: a certificate and trust settings after it.
		return x509.ParseCertificate(firstElement(block.Bytes))
	}
	return nil, nil
}

// firstElement returns the first ASN.1 element of der if that has a two-byte length, or else all of der.
func firstElement(der []byte) []byte {
	if len(der) < 4 || der[1] != 0x82 {
		return der
	}
	if n := 4 + int(der[2])<<8 + int(der[3]); n <= len(der) {
		return der[:n]
	}
	return der
}

// parseKey returns the first private key in data, and rejects it if it fails checkKeyStrength. pass decrypts
// an encrypted key, and is nil if there is no passphrase. source names the data in errors.
func parseKey(source string, data, pass []byte) (crypto.Signer, error) {
	key, err := parseAnyKey(source, data, pass)
	if err != nil {
		return nil, err
	}
	if err := checkKeyStrength(key.Public()); err != nil {
		return nil, fmt.Errorf("the private key in %s cannot be used: %w", source, err)
	}
	return key, nil
}

// parseAnyKey returns the first private key in data, like parseKey, but does not check its strength.
func parseAnyKey(source string, data, pass []byte) (crypto.Signer, error) {
	all, err := decodeBlocks(source, data)
	if err != nil {
		return nil, err
	}
	for _, block := range all {
		key, err := parseKeyBlock(source, block, pass)
		if key == nil && err == nil {
			continue
		}
		return key, err
	}
	return nil, fault.FileWithoutKey.New(source, suggestRemedy(source, all, pemPrivateKey))
}

// parseKeyBlock decrypts and parses a PEM block as a private key. It returns nil, nil for another type.
func parseKeyBlock(source string, block *pem.Block, pass []byte) (crypto.Signer, error) {
	der, err := decryptBlock(source, block, pass)
	if err != nil {
		return nil, err
	}
	var key any
	switch block.Type {
	case pemPrivateKey, pemEncrypted:
		key, err = x509.ParsePKCS8PrivateKey(der)
	case pemRSAKey:
		key, err = x509.ParsePKCS1PrivateKey(der)
	case pemECKey:
		key, err = x509.ParseECPrivateKey(der)
	default:
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("the private key in %s cannot be read (%w): convert it with openssl pkey -in %s", source, err, source)
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("the private key in %s cannot sign (%T): use an ECDSA, RSA or Ed25519 key", source, key)
	}
	return signer, nil
}

// checkKeyStrength rejects key types and sizes that TLS peers would reject too, and keys so large that
// handshakes with them would be a denial of service.
func checkKeyStrength(pub crypto.PublicKey) error {
	switch k := pub.(type) {
	case *ecdsa.PublicKey:
		if bits := k.Curve.Params().BitSize; bits < 256 {
			return fmt.Errorf("the EC key has %d bits and is too weak: use P-256 or P-384", bits)
		}
	case *rsa.PublicKey:
		if bits := k.N.BitLen(); bits < 2048 || bits > 8192 {
			return fmt.Errorf("the RSA key has %d bits: use 2048 to 8192, or ECDSA P-256", bits)
		}
	case ed25519.PublicKey:
	default:
		return fmt.Errorf("keys of type %T cannot be used for TLS: use ECDSA, RSA or Ed25519", pub)
	}
	return nil
}

func samePublicKey(a, b crypto.PublicKey) bool {
	eq, ok := a.(interface{ Equal(crypto.PublicKey) bool })
	return ok && eq.Equal(b)
}

// MarshalKey returns key as unencrypted PKCS#8 PEM, for WritePrivate.
func MarshalKey(key crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("mtls: marshal key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: pemPrivateKey, Bytes: der}), nil
}

// MarshalCertificates returns certificates as PEM.
func MarshalCertificates(certs ...*x509.Certificate) []byte {
	var b bytes.Buffer
	for _, c := range certs {
		b.Write(pem.EncodeToMemory(&pem.Block{Type: pemCertificate, Bytes: c.Raw}))
	}
	return b.Bytes()
}

// ReadCertificates returns the certificates in a PEM or DER file, in order, or an error if there are none.
func ReadCertificates(path string) ([]*x509.Certificate, error) {
	data, err := readFile(path)
	if err != nil {
		return nil, err
	}
	return ParseCertificates(path, data)
}

// ReadPool reads a CA bundle into a pool of trusted roots. It skips individual certificates that cannot be
// parsed, because the bundles of older systems have some.
func ReadPool(path string) (*x509.CertPool, error) {
	data, err := readFile(path)
	if err != nil {
		return nil, err
	}
	all, err := decodeBlocks(path, data)
	if err != nil {
		return nil, err
	}
	pool, found := x509.NewCertPool(), false
	for _, block := range all {
		if cert, err := parseCertBlock(block); err == nil && cert != nil {
			pool.AddCert(cert)
			found = true
		}
	}
	if !found {
		_, err = ParseCertificates(path, data)
	}
	return pool, err
}

// ReadPair reads a TLS client's certificate chain and its unencrypted key. It checks that they match, and
// leaves their validity and strength for the server to judge.
func ReadPair(certFile, keyFile string) (tls.Certificate, error) {
	certs, err := ReadCertificates(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	data, err := readFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := parseAnyKey(keyFile, data, nil)
	if err != nil {
		return tls.Certificate{}, err
	}
	pair, err := newKeyPair(certFile, certs, keyFile, key)
	if err != nil {
		return tls.Certificate{}, err
	}
	return *pair, nil
}
