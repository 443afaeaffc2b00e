package mtls

import (
	"bytes"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
)

// fileServer holds the certificates that a node presents to MQTT clients, each followed by its key. They are
// in one file so that they can be replaced atomically.
const fileServer = "server.pem"

// NewServerKeys generates the keys for a node's client-facing certificates: ECDSA P-256, and RSA-2048 for
// devices that support nothing else. It may take a second.
func NewServerKeys() ([]crypto.Signer, error) {
	var keys []crypto.Signer
	for _, alg := range []KeyAlgorithm{ECDSAP256, RSA2048} {
		key, err := newKey(alg)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// ServerKeys returns the keys for which to issue the node's next client-facing certificates. Devices pin keys,
// so existing ones are reused. If there are none, it returns the node's own key, which clients have seen so
// far, and a new RSA key. generate replaces NewServerKeys, unless it is nil.
func (i *Identity) ServerKeys(generate func() ([]crypto.Signer, error)) ([]crypto.Signer, error) {
	if generate == nil {
		generate = NewServerKeys
	}
	c := i.current.Load()
	if len(c.serverCerts) == 0 {
		keys, err := generate()
		if own, ok := c.meshCert.PrivateKey.(crypto.Signer); ok && err == nil {
			keys[0] = own
		}
		return keys, err
	}
	var keys []crypto.Signer
	for _, pair := range c.serverCerts {
		keys = append(keys, pair.PrivateKey.(crypto.Signer)) // parseServerPEM stores only signers
	}
	return keys, nil
}

// SharesKey reports whether a client-facing certificate uses the node's mesh key. The mesh key should then be
// replaced, because client-facing keys are kept for years.
func (i *Identity) SharesKey() bool {
	c := i.current.Load()
	return slices.ContainsFunc(c.serverCerts, func(p tls.Certificate) bool { return samePublicKey(p.Leaf.PublicKey, c.leaf.PublicKey) })
}

// Server returns the node's first client-facing certificate, and the pin (public key hash) of the CA that
// signed it. It returns nil while clients are served the node's mesh certificate instead.
func (i *Identity) Server() (leaf *x509.Certificate, caPin string) {
	c := i.current.Load()
	if c.servedCAPin == "" {
		return nil, ""
	}
	return c.served[0].Leaf, c.servedCAPin
}

// ReplaceServer installs new client-facing certificates, one for each key and in the same order. They are
// validated before anything changes, and are durable when it returns.
func (i *Identity) ReplaceServer(keys []crypto.Signer, certPEMs [][]byte) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	var file bytes.Buffer
	for n, key := range keys {
		text, err := MarshalKey(key)
		if err != nil {
			return err
		}
		file.Write(certPEMs[n]) //nolint:gosec // there is one for each key
		file.Write(text)
	}
	server, err := parseServerPEM(file.Bytes())
	if err != nil {
		return err
	}
	c := *i.current.Load()
	if err := c.setServerCerts(server); err != nil {
		return err
	}
	if err := WritePrivate(filepath.Join(i.dir, fileServer), file.Bytes()); err != nil {
		return err
	}
	i.current.Store(&c)
	return nil
}

// parseServerPEM parses the certificate and key pairs in the contents of server.pem.
func parseServerPEM(data []byte) (pairs []tls.Certificate, err error) {
	var leaf *x509.Certificate
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == pemCertificate {
			if leaf, err = x509.ParseCertificate(block.Bytes); err != nil {
				return nil, fmt.Errorf("a certificate in %s cannot be read: %w", fileServer, err)
			}
			continue
		}
		key, err := parseKeyBlock(fileServer, block, nil)
		if err != nil {
			return nil, err
		}
		if key == nil || leaf == nil || !samePublicKey(leaf.PublicKey, key.Public()) {
			return nil, failf(ErrKeyMismatch, "a certificate in %s does not match the key that follows it", fileServer)
		}
		pairs = append(pairs, tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: key, Leaf: leaf})
	}
	return pairs, nil
}

// setServerCerts makes server the certificates that MQTT clients get. If the list is empty, clients get the
// node's mesh certificate. So they do if one fails verification, and that error is returned.
func (c *credentials) setServerCerts(server []tls.Certificate) error {
	c.serverCerts, c.served, c.servedCAPin = server, []tls.Certificate{c.meshCert}, ""
	signer := ""
	for _, pair := range server {
		chains, err := verifyChain([]*x509.Certificate{pair.Leaf}, c.roots, x509.ExtKeyUsageServerAuth)
		if err != nil {
			return err
		}
		signer = PinOf(chains[0][len(chains[0])-1])
	}
	if signer != "" {
		c.served, c.servedCAPin = server, signer
	}
	return nil
}

// loadServerCerts loads the client-facing certificates from server.pem, if it exists. A damaged file is an
// error, because generating new keys would lock out the clients that have pinned the old ones.
func (c *credentials) loadServerCerts(dir string) error {
	path := filepath.Join(dir, fileServer)
	data, err := readPrivate(path)
	if errors.Is(err, fs.ErrNotExist) {
		_ = c.setServerCerts(nil)
		return nil
	}
	if err != nil {
		return err
	}
	server, err := parseServerPEM(data)
	if err == nil && len(server) == 0 {
		err = errors.New("it contains no key")
	}
	if err != nil {
		return fmt.Errorf("the client-facing server keys cannot be read from %s (%w): restore the file, or remove it, in which case clients will see new keys", path, err)
	}
	_ = c.setServerCerts(server) // expired certificates are renewed once there is a leader
	return nil
}

// certificateSelector returns a GetCertificate callback that picks the first certificate that the client
// supports, or else the first. It ignores SNI: devices may dial a name in no certificate, and pin the key.
func certificateSelector(pairs []tls.Certificate) func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		nameless := *hello
		nameless.ServerName = ""
		for i := range pairs {
			if nameless.SupportsCertificate(&pairs[i]) == nil {
				return &pairs[i], nil
			}
		}
		return &pairs[0], nil
	}
}
