package ca

import (
	"bytes"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/test/support/require"
	mtls "github.com/mqcluster/mqcluster/tls"
)

func testCA(t *testing.T) *mtls.CA {
	t.Helper()
	ca, err := mtls.NewCA("park", time.Now())
	require.NoError(t, err)
	return ca
}

// sealedIn reports whether every key below dir is encrypted.
func sealedIn(t *testing.T, dir string) bool {
	t.Helper()
	keys, err := filepath.Glob(filepath.Join(dir, "ca*", "ca.key"))
	if err != nil || len(keys) == 0 {
		t.Fatalf("no keys in %s: %v", dir, err)
	}
	for _, key := range keys {
		text, err := os.ReadFile(key)
		require.NoError(t, err)
		if !bytes.Contains(text, []byte("ENCRYPTED PRIVATE KEY")) {
			return false
		}
	}
	return true
}

func TestTruncatedKeyCountsAsMissing(t *testing.T) {
	dir, ca := datadir.Dir(t.TempDir()), testCA(t)
	k := NewKeyring(dir, (&config.Config{}).Passphrase)
	require.NoError(t, errors.Join(k.Save(ca), os.Truncate(filepath.Join(dir.CA(), "ca.key"), 120)))
	if _, err := k.Get(""); !errors.Is(err, errNoKey) || len(k.pins()) != 0 {
		t.Errorf("a truncated key is held: %v, %v", k.pins(), err)
	}
	require.NoError(t, k.Save(ca))
	if _, err := k.Get(ca.Pin()); err != nil {
		t.Errorf("after it was fetched again: %v", err)
	}
}

// A key in clear text is sealed once a passphrase is configured, and opens with that
// only. Of a rotation there are two, and afterwards the new one alone, where the old
// one was.
func TestKeyWithAFlippedBitIsUsableOrMissing(t *testing.T) {
	dir := datadir.Dir(t.TempDir())
	path, pass := filepath.Join(dir.CA(), "ca.key"), (&config.Config{}).Passphrase
	require.NoError(t, NewKeyring(dir, pass).Save(testCA(t)))
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	for at := range text {
		text[at] ^= 1
		require.NoError(t, os.WriteFile(path, text, 0o600))
		if _, err := NewKeyring(dir, pass).Get(""); err != nil && !errors.Is(err, errNoKey) {
			t.Fatalf("a key with a flipped bit in byte %d is held: %v", at, err)
		}
		text[at] ^= 1
	}
}

func TestKeyring(t *testing.T) {
	dir := t.TempDir()
	cfg := &config.Config{DataDir: dir}
	old, next := testCA(t), testCA(t)
	k := NewKeyring(datadir.Dir(dir), cfg.Passphrase)
	if _, err := k.Get(""); !errors.Is(err, errNoKey) {
		t.Errorf("in an empty directory: %v", err)
	}
	require.NoError(t, k.Save(old))
	if sealedIn(t, dir) || k.IsEncrypted() {
		t.Error("sealed without a passphrase")
	}
	cfg.CA.PassFile = filepath.Join(dir, "pass")
	require.NoError(t, os.WriteFile(cfg.CA.PassFile, []byte("a passphrase of some length\n"), 0o600))
	k = NewKeyring(datadir.Dir(dir), cfg.Passphrase)
	require.NoError(t, k.EncryptKeys())
	require.NoError(t, k.Save(next))
	if !sealedIn(t, dir) || !k.IsEncrypted() {
		t.Error("not sealed with a passphrase")
	}
	check := func(k *Keyring, pins ...string) {
		t.Helper()
		if diff := cmp.Diff(pins, k.pins()); diff != "" {
			t.Error(diff)
		}
		for _, pin := range pins {
			if ca, err := k.Get(pin); err != nil || ca.Pin() != pin {
				t.Errorf("get %s: %v", pin, err)
			}
		}
	}
	check(k, old.Pin(), next.Pin())
	check(NewKeyring(datadir.Dir(dir), cfg.Passphrase), old.Pin(), next.Pin())
	// The second CA's key is kept both before and after the TrustConfig lists it.
	for _, pins := range [][]string{{old.Pin()}, {old.Pin(), next.Pin()}} {
		require.NoError(t, k.removeAllExcept(pins))
		check(k, old.Pin(), next.Pin())
	}
	require.NoError(t, k.removeAllExcept([]string{next.Pin()}))
	check(k, next.Pin())
	check(NewKeyring(datadir.Dir(dir), cfg.Passphrase), next.Pin())
	if _, err := k.Get(old.Pin()); !errors.Is(err, errNoKey) {
		t.Errorf("the key of the old CA is still there: %v", err)
	}
	if _, err := os.Stat(datadir.Dir(dir).NextCA()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the new CA is not in the place of the old one: %v", err)
	}
	// A node that is started without its passphrase says so, and has not lost the key.
	if _, err := NewKeyring(datadir.Dir(dir), new(config.Config).Passphrase).Get(next.Pin()); err == nil || errors.Is(err, errNoKey) {
		t.Errorf("without the passphrase: %v", err)
	}
}

func TestCARecord(t *testing.T) {
	old, next := testCA(t), testCA(t)
	r := NewTrustConfig(old)
	if r.stage() != "settled" {
		t.Error(r.stage())
	}
	r.Trusted = append(r.Trusted, next.CertPEM()...)
	r.Clients = next.Pin()
	if r.stage() != "overlap" {
		t.Error(r.stage())
	}
	r.Nodes = next.Pin()
	if r.stage() != "switching" {
		t.Error(r.stage())
	}
	if diff := cmp.Diff([]string{old.Pin(), next.Pin()}, r.pins()); diff != "" {
		t.Error(diff)
	}
	last, err := r.withOnly(next.Pin())
	if diff := cmp.Diff(NewTrustConfig(next), last, cmpopts.IgnoreUnexported(last)); err != nil || diff != "" {
		t.Error(err, diff)
	}
	if _, err := r.withOnly("another"); err == nil {
		t.Error("a CA that is not there was kept")
	}
}

// A CA that was made while a clock was ahead gets another certificate under its key.
func TestKeyringFollowsCertificates(t *testing.T) {
	ca, other := testCA(t), testCA(t)
	k := NewKeyring(datadir.Dir(t.TempDir()), new(config.Config).Passphrase)
	for _, ca := range []*mtls.CA{other, ca} {
		require.NoError(t, k.Save(ca))
	}
	earlier, err := ca.Earlier(time.Now().Add(-48 * time.Hour))
	require.NoError(t, err)
	require.NoError(t, k.updateCerts([]*x509.Certificate{other.Certificate(), earlier.Certificate()}))
	for pin, want := range map[string]*mtls.CA{ca.Pin(): earlier, other.Pin(): other} {
		if got, err := k.Get(pin); err != nil || !got.Certificate().Equal(want.Certificate()) {
			t.Errorf("the key of %s has another certificate: %v", want.Certificate().Subject, err)
		}
	}
}

func TestSavedKeyIsNotDecryptedAgain(t *testing.T) {
	reads := 0
	k := NewKeyring(datadir.Dir(t.TempDir()), func() ([]byte, error) {
		reads++
		return []byte("a passphrase of this test alone"), nil
	})
	old, next := testCA(t), testCA(t)
	require.NoError(t, errors.Join(k.Save(old), k.Save(next), k.removeAllExcept([]string{old.Pin(), next.Pin()}), k.removeAllExcept([]string{next.Pin()})))
	if got, err := k.Get(""); err != nil || got.Pin() != next.Pin() || reads != 2 {
		t.Errorf("after a rotation: %v, and the passphrase was read %d times for two keys", err, reads)
	}
}
