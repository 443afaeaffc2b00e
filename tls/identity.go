package mtls

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
)

// Material is a node's identity as PEM: its certificate, its unencrypted key, and the cluster's CA
// certificates, of which there are two during a CA rotation.
type Material struct {
	Cert, Key, CA []byte
}

// Identity holds a node's certificate, key and trusted CAs, and keeps them in step with the files on disk. It
// is safe for concurrent use, and handshakes take no lock.
type Identity struct {
	dir       string
	clusterID string
	id        string

	mu      sync.Mutex // serialises Replace
	current atomic.Pointer[credentials]
	allowed atomic.Pointer[func(nodeID, serial string) error]
}

// credentials is the parsed and validated form of a node's Material. It is immutable once it is in use.
type credentials struct {
	material    Material
	leaf        *x509.Certificate
	cas         []*x509.Certificate
	roots       *x509.CertPool
	meshCert    tls.Certificate   // the leaf alone, since peers have the CA
	joinCert    tls.Certificate   // the leaf and its CA, since a joining node has only the CA's pin
	serverCerts []tls.Certificate // the contents of server.pem
	served      []tls.Certificate // what MQTT clients get: serverCerts, or meshCert if those are unusable
	servedCAPin string            // the pin of the CA that signed served; "" if that is meshCert
	cross       *x509.Certificate // see SetCrossCertificate; usually nil
}

// CreateIdentity validates a node's certificate, key and CAs, writes them durably to dir, and opens them.
func CreateIdentity(dir, clusterID string, m Material) (*Identity, error) {
	c, id, err := parseMaterial(m, clusterID)
	if err != nil {
		return nil, err
	}
	if err := c.loadServerCerts(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("cannot save the node's identity: %w", err)
	}
	if err := m.save(dir); err != nil {
		return nil, err
	}
	i := &Identity{dir: dir, clusterID: clusterID, id: id}
	i.current.Store(c)
	return i, nil
}

// OpenIdentity reads and validates node.crt, node.key and ca.crt in dir. It completes or discards a Replace
// that a crash interrupted. An expired certificate gives ErrExpired, which RenewExpired can repair if the
// CA's key is available.
func OpenIdentity(dir, clusterID string) (*Identity, error) {
	if err := checkID("cluster ID", clusterID); err != nil {
		return nil, err
	}
	m, err := readMaterial(dir, false)
	var c *credentials
	var id string
	if err == nil {
		c, id, err = parseMaterial(m, clusterID)
	}
	if err != nil {
		next, nextErr := readMaterial(dir, true)
		if nextErr != nil {
			return nil, err
		}
		var again error
		if c, id, again = parseMaterial(next, clusterID); again != nil {
			return nil, err
		}
		if err := next.save(dir); err != nil {
			return nil, err
		}
	}
	if err := errors.Join(removeNextFiles(dir), c.loadServerCerts(dir)); err != nil {
		return nil, err
	}
	i := &Identity{dir: dir, clusterID: clusterID, id: id}
	i.current.Store(c)
	return i, nil
}

// CheckIdentity returns the node ID that OpenIdentity would find, or its error. It changes no file, so the node can be running.
func CheckIdentity(dir, clusterID string) (id string, err error) {
	for _, next := range []bool{true, false} { // in the order in which Replace writes them
		var m Material
		if m, err = readMaterial(dir, next); err == nil {
			_, id, err = parseMaterial(m, clusterID)
		}
		if err == nil {
			break
		}
	}
	return id, err
}

// parseMaterial parses and validates m, and also returns the node ID. The key must match the certificate,
// which must be an unexpired node certificate of this cluster, signed by one of the CAs.
func parseMaterial(m Material, clusterID string) (*credentials, string, error) {
	certs, err := ParseCertificates(fileNode, m.Cert)
	if err != nil {
		return nil, "", err
	}
	key, err := parseKey(fileNodeKey, m.Key, nil)
	if err != nil {
		return nil, "", err
	}
	cas, err := parseClusterCAs(m.CA, clusterID)
	if err != nil {
		return nil, "", err
	}
	own := certs[0]
	if !samePublicKey(own.PublicKey, key.Public()) {
		return nil, "", failf(ErrKeyMismatch, "%s does not match %s: restore both from the same backup, or rejoin the node with mqcluster join", fileNodeKey, fileNode)
	}
	id, err := nodeIDOf(own, clusterID)
	if err != nil {
		return nil, "", err
	}
	if err := checkNotExpired(own, "node "+id, time.Now()); err != nil {
		return nil, "", err
	}
	c := &credentials{material: m, leaf: own, cas: cas, roots: x509.NewCertPool()}
	for _, ca := range cas {
		// Nodes accept no intermediate CA, or a cross-certificate would keep a retired CA trusted.
		root := *ignoreNotBefore(ca)
		root.MaxPathLen = 0
		c.roots.AddCert(&root)
	}
	chains, err := verifyChain([]*x509.Certificate{own}, c.roots, x509.ExtKeyUsageServerAuth)
	if err != nil {
		return nil, "", err
	}
	c.meshCert = tls.Certificate{Certificate: [][]byte{own.Raw}, PrivateKey: key, Leaf: own}
	c.joinCert = c.meshCert
	c.joinCert.Certificate = [][]byte{own.Raw, chains[0][len(chains[0])-1].Raw}
	return c, id, nil
}

// parseClusterCAs parses a PEM bundle in which every certificate must be a CA of the given cluster.
func parseClusterCAs(data []byte, clusterID string) ([]*x509.Certificate, error) {
	cas, err := ParseCertificates(fileCA, data)
	if err != nil {
		return nil, err
	}
	for _, ca := range cas {
		e, err := entityOf(ca)
		if err != nil {
			return nil, err
		}
		if e.kind != kindCA || e.cluster != clusterID || !ca.IsCA {
			return nil, failf(ErrUntrusted, "certificate %s in %s is not a CA of cluster %s: remove it", displayName(ca), fileCA, clusterID)
		}
	}
	return cas, nil
}

// nextSuffix marks a staged identity file. The three files cannot be renamed atomically, so all are first
// written as FILE.next. After a crash, they are valid either as they are or with the .next files applied.
const nextSuffix = ".next"

// save durably writes the three identity files to dir, staging them as .next files first.
func (m Material) save(dir string) error {
	files := []struct {
		name  string
		data  []byte
		write func(string, []byte) error
	}{{fileCA, m.CA, writePublic}, {fileNode, m.Cert, writePublic}, {fileNodeKey, m.Key, WritePrivate}}
	for _, f := range files {
		if err := f.write(filepath.Join(dir, f.name+nextSuffix), f.data); err != nil {
			return err
		}
	}
	for _, f := range files {
		path := filepath.Join(dir, f.name)
		if err := os.Rename(path+nextSuffix, path); err != nil {
			return fmt.Errorf("cannot write the node's identity: %w", err)
		}
	}
	if err := atomicfile.SyncDir(dir); err != nil {
		return fmt.Errorf("cannot write the node's identity: %w", err)
	}
	return nil
}

// readMaterial reads a node's identity files from dir. If pending is set, it prefers staged .next files.
func readMaterial(dir string, pending bool) (m Material, err error) {
	read := func(name string, private bool) []byte {
		path := filepath.Join(dir, name)
		var data []byte
		e := fs.ErrNotExist
		if pending {
			data, e = readChecked(path+nextSuffix, private)
		}
		if errors.Is(e, fs.ErrNotExist) {
			data, e = readChecked(path, private)
		}
		if err == nil {
			err = e
		}
		return data
	}
	m = Material{Cert: read(fileNode, false), Key: read(fileNodeKey, true), CA: read(fileCA, false)}
	return m, err
}

// removeNextFiles deletes the staged .next files that an interrupted save may have left in dir.
func removeNextFiles(dir string) error {
	for _, name := range []string{fileCA, fileNode, fileNodeKey} {
		if err := os.Remove(filepath.Join(dir, name+nextSuffix)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot clean up the node's identity files: %w", err)
		}
	}
	return nil
}

// Replace installs a new certificate, key or CA bundle; a nil argument keeps the current one. The result is
// validated before anything changes, and must be for the same node and cluster. It is durable when Replace
// returns, and later handshakes use it.
func (i *Identity) Replace(certPEM, keyPEM, caPEM []byte) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	m := i.current.Load().material
	for _, part := range []struct {
		dst *[]byte
		src []byte
	}{{&m.Cert, certPEM}, {&m.Key, keyPEM}, {&m.CA, caPEM}} {
		if part.src != nil {
			*part.dst = bytes.Clone(part.src)
		}
	}
	c, id, err := parseMaterial(m, i.clusterID)
	if err != nil {
		return err
	}
	if id != i.id {
		return failf(ErrWrongPeer, "the new certificate is for node %s, but this is node %s: nothing was replaced", id, i.id)
	}
	if err := m.save(i.dir); err != nil {
		return err
	}
	c.cross = i.current.Load().cross
	_ = c.setServerCerts(i.current.Load().serverCerts) // on failure, clients get the node's certificate
	i.current.Store(c)
	return nil
}

// SetAllowed sets a callback that can reject a peer with a valid certificate, for example a removed or revoked
// one. f gets the node ID and the certificate's recordedSerial, and its error fails the handshake. It is called on
// both sides of every mesh handshake except a join, possibly before the peer has proved that it holds the
// key. It must not block.
func (i *Identity) SetAllowed(f func(nodeID, serial string) error) { i.allowed.Store(&f) }

// ID returns the node ID.
func (i *Identity) ID() string { return i.id }

// ClusterID returns the ID of the node's cluster.
func (i *Identity) ClusterID() string { return i.clusterID }

// Leaf returns the node's current certificate.
func (i *Identity) Leaf() *x509.Certificate { return i.current.Load().leaf }

// CAs returns the cluster CA certificates that the node currently trusts.
func (i *Identity) CAs() []*x509.Certificate { return i.current.Load().cas }

// Trusts returns false if a client certificate claims to be from this cluster but no currently trusted CA
// signed it, or if its mqcluster URI is malformed. Callers use it to recheck connected clients when the CAs
// change. Certificates from other CAs always pass, and the validity period is not checked.
func (i *Identity) Trusts(cert *x509.Certificate) bool {
	e, err := entityOf(cert)
	if err != nil {
		return false
	}
	if e.kind == "" || e.cluster != i.clusterID {
		return true
	}
	return slices.ContainsFunc(i.CAs(), func(ca *x509.Certificate) bool { return cert.CheckSignatureFrom(ca) == nil })
}

// ClientOf returns the name in a client certificate that claims to be from this cluster's CA. It
// checks no signature; Trusts does.
func (i *Identity) ClientOf(cert *x509.Certificate) (name string, ok bool) {
	e, err := entityOf(cert)
	return e.name, err == nil && e.kind == KindClient && e.cluster == i.clusterID
}

// NotAfter returns when the node's current certificate expires.
func (i *Identity) NotAfter() time.Time { return i.Leaf().NotAfter }

// Material returns the current identity as PEM. The caller must not change it.
func (i *Identity) Material() Material { return i.current.Load().material }

// Pin returns the pin (public key hash) of the CA that signed the node's current certificate. Joining nodes
// see that CA, so this is the pin to pass to NewToken.
func (i *Identity) Pin() string {
	c := i.current.Load()
	for _, ca := range c.cas {
		if bytes.Equal(ca.Raw, c.joinCert.Certificate[1]) {
			return PinOf(ca)
		}
	}
	return "" // not reached: the chain was verified up to one of them
}
