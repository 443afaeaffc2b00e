package ca

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
	"github.com/mqcluster/mqcluster/internal/datadir"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Keyring stores this node's copies of the CA private keys: one normally, and two during a rotation. Voters
// exchange them over the mesh. They are never in the Raft log or a snapshot, and in a backup only on request.
// On disk they are encrypted if a passphrase is configured. A decrypted key stays in memory.
type Keyring struct {
	dir        datadir.Dir
	passphrase func() ([]byte, error)
	certCache  sync.Map // slotCert by directory

	mu      sync.Mutex
	opened  map[string]openedCA  // by directory
	pending map[string]time.Time // by pin: when a key was saved that the TrustConfig does not list yet
}

// pendingKeyTimeout is how long a saved key is kept although the cluster does not trust its CA. A rotation
// distributes the new key to the voters before it adds the CA to the TrustConfig.
const pendingKeyTimeout = 10 * time.Minute

// openedCA caches a CA with its decrypted key, for as long as the key file has the same checksum.
type openedCA struct {
	sum [sha256.Size]byte // of the key file
	ca  *mtls.CA
}

// NewKeyring returns the keyring in a data directory. If passphrase returns nil, keys are not encrypted.
func NewKeyring(dir datadir.Dir, passphrase func() ([]byte, error)) *Keyring {
	return &Keyring{dir: dir, passphrase: passphrase, opened: map[string]openedCA{}, pending: map[string]time.Time{}}
}

var errNoKey = errors.New("the CA key is not on this node")

// slots returns the two directories that can each hold a CA's certificate and key.
func (k *Keyring) slots() []string { return []string{k.dir.CA(), k.dir.NextCA()} }

// pins returns the public key hashes of the CAs whose keys are on disk. It decrypts nothing.
func (k *Keyring) pins() []string {
	var out []string
	for _, slot := range k.slots() {
		if have, ok := k.readSlot(slot); ok {
			out = append(out, have.pin)
		}
	}
	return out
}

// slotCert caches the CA certificate of a key directory, with the file metadata that detects changes.
type slotCert struct {
	file, key fs.FileInfo
	cert      *x509.Certificate
	pin       string
}

// readSlot returns the CA certificate in a key directory, or false if it or its key is missing. A damaged key
// counts as missing, so that a voter fetches it again. Calls are frequent, so the result is cached.
func (k *Keyring) readSlot(slot string) (slotCert, bool) {
	keyPath := filepath.Join(slot, "ca.key")
	key, err := os.Stat(keyPath)
	if err != nil {
		return slotCert{}, false
	}
	path := filepath.Join(slot, "ca.crt")
	file, err := os.Stat(path)
	if err != nil {
		return slotCert{}, false
	}
	last, _ := k.certCache.Load(slot)
	if s, ok := last.(slotCert); ok && isSameFile(s.file, file) && isSameFile(s.key, key) {
		return s, true
	}
	certs, err := mtls.ReadCertificates(path)
	if err != nil || isDamagedKey(keyPath, certs[0]) {
		return slotCert{}, false
	}
	s := slotCert{file, key, certs[0], mtls.PinOf(certs[0])}
	if time.Since(file.ModTime()) > time.Second { // a newer file could change and keep its mtime
		k.certCache.Store(slot, s)
	}
	return s, true
}

// isDamagedKey reports whether the file at path certainly does not hold the key of cert. A key that is
// unreadable or encrypted may be intact, so it does not count; Get reports any problem with it.
func isDamagedKey(path string, cert *x509.Certificate) bool {
	text, err := os.ReadFile(path)
	if err != nil {
		return false
	}
	block, _ := pem.Decode(text)
	if block == nil || strings.HasPrefix(block.Type, "ENCRYPTED") || len(block.Headers) > 0 {
		return block == nil
	}
	_, err = mtls.ParseCA(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}), text)
	return err != nil
}

func isSameFile(was, is fs.FileInfo) bool {
	return os.SameFile(was, is) && was.ModTime().Equal(is.ModTime()) && was.Size() == is.Size()
}

// Get returns the CA with this pin (public key hash), or the first CA if pin is empty. It returns errNoKey if
// this node lacks the key. The first call for an encrypted key takes a fraction of a second.
func (k *Keyring) Get(pin string) (*mtls.CA, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, slot := range k.slots() {
		if have, ok := k.readSlot(slot); ok && (pin == "" || have.pin == pin) {
			return k.openSlot(slot)
		}
	}
	return nil, errNoKey
}

// openSlot loads and decrypts the CA in a key directory, or returns it from the cache. The caller holds mu.
func (k *Keyring) openSlot(slot string) (*mtls.CA, error) {
	text, err := os.ReadFile(filepath.Join(slot, "ca.key"))
	if err != nil {
		return nil, fmt.Errorf("read the CA key: %w", err)
	}
	sum := sha256.Sum256(text)
	if o, ok := k.opened[slot]; ok && o.sum == sum {
		return o.ca, nil
	}
	pass, err := k.passphrase()
	if err != nil {
		return nil, err
	}
	ca, err := mtls.LoadCA(slot, pass)
	if err != nil {
		return nil, err
	}
	k.opened[slot] = openedCA{sum, ca}
	return ca, nil
}

// Save writes a CA's certificate and key durably and atomically. If the main key directory holds a different
// CA, it uses the directory for the next CA of a rotation, and replaces what is there.
func (k *Keyring) Save(ca *mtls.CA) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	slot := k.dir.CA()
	if have, ok := k.readSlot(slot); ok && have.pin != ca.Pin() {
		slot = k.dir.NextCA()
	}
	pass, err := k.passphrase()
	if err != nil {
		return err
	}
	tmp := slot + ".new"
	if err := errors.Join(os.RemoveAll(tmp), os.MkdirAll(tmp, 0o700)); err != nil {
		return fmt.Errorf("save the CA key: %w", err)
	}
	if err := ca.Save(tmp, pass); err != nil {
		return err
	}
	text, err := os.ReadFile(filepath.Join(tmp, "ca.key"))
	if err != nil {
		return fmt.Errorf("save the CA key: %w", err)
	}
	k.opened[slot] = openedCA{sha256.Sum256(text), ca} // saves a slow decryption
	k.pending[ca.Pin()] = time.Now()
	if err := errors.Join(os.RemoveAll(slot), os.Rename(tmp, slot), atomicfile.SyncDir(string(k.dir))); err != nil {
		return fmt.Errorf("save the CA key: %w", err)
	}
	return nil
}

// updateCerts replaces each stored CA certificate that differs from the trusted certificate with the same
// key. That happens after reissuePostdatedCA.
func (k *Keyring) updateCerts(trusted []*x509.Certificate) error {
	for _, slot := range k.slots() {
		have, held := k.readSlot(slot)
		i := slices.IndexFunc(trusted, func(c *x509.Certificate) bool { return held && mtls.PinOf(c) == have.pin })
		if i < 0 || have.cert.Equal(trusted[i]) {
			continue
		}
		ca, err := k.Get(have.pin)
		if err != nil {
			return err
		}
		_, key, err := ca.PEM()
		if err != nil {
			return err
		}
		if ca, err = mtls.ParseCA(mtls.MarshalCertificates(trusted[i]), key); err != nil {
			return err
		}
		if err := k.Save(ca); err != nil {
			return err
		}
	}
	return nil
}

// removeAllExcept deletes the keys of CAs that are not in pins, unless they were saved within
// pendingKeyTimeout. If that empties the main key directory, it moves the next CA there.
func (k *Keyring) removeAllExcept(pins []string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, pin := range pins {
		delete(k.pending, pin)
	}
	changed := false
	for _, slot := range k.slots() {
		have, ok := k.readSlot(slot)
		if !ok || slices.Contains(pins, have.pin) || time.Since(k.pending[have.pin]) < pendingKeyTimeout {
			continue
		}
		delete(k.opened, slot)
		if err := os.RemoveAll(slot); err != nil {
			return fmt.Errorf("remove the key of a retired CA: %w", err)
		}
		changed = true
	}
	if _, err := os.Stat(k.dir.CA()); errors.Is(err, fs.ErrNotExist) {
		if err := os.Rename(k.dir.NextCA(), k.dir.CA()); err == nil {
			changed = true
			k.opened[k.dir.CA()] = k.opened[k.dir.NextCA()]
			delete(k.opened, k.dir.NextCA())
		} else if !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("install the key of the new CA: %w", err)
		}
	}
	if !changed {
		return nil
	}
	return atomicfile.SyncDir(string(k.dir))
}

// EncryptKeys encrypts the CA keys that are on disk in plain text, if a passphrase is configured.
func (k *Keyring) EncryptKeys() error {
	pass, err := k.passphrase()
	if err != nil || pass == nil {
		return err
	}
	for _, slot := range k.slots() {
		sealed, err := mtls.Sealed(slot)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if sealed {
			continue
		}
		ca, err := mtls.LoadCA(slot, nil)
		if err != nil {
			return err
		}
		if err := ca.Save(slot, pass); err != nil {
			return err
		}
	}
	return nil
}

// IsEncrypted reports whether every CA key on disk is encrypted. It is true if there are no keys.
func (k *Keyring) IsEncrypted() bool {
	for _, slot := range k.slots() {
		if sealed, err := mtls.Sealed(slot); err == nil && !sealed {
			return false
		}
	}
	return true
}
