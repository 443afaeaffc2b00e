package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// maxScryptWorkFactor limits the cost that a file may demand for trying a passphrase: 2^20 rounds in 1 GiB.
const maxScryptWorkFactor = 20

// ParseRecipient parses an age public key (age1…) to encrypt backups to. No node needs to know its secret key.
func ParseRecipient(text string) (age.Recipient, error) {
	all, err := age.ParseRecipients(strings.NewReader(strings.TrimSpace(text) + "\n")) //nolint:staticcheck // Operators have X25519 keys.
	if err != nil || len(all) != 1 {
		return nil, fault.RecipientInvalid.New()
	}
	return all[0], nil
}

// PassphraseRecipient returns an age recipient that encrypts with the passphrase text. Deriving the key takes about a
// second and 256 MiB.
func PassphraseRecipient(text []byte) (age.Recipient, error) {
	return age.NewScryptRecipient(string(text))
}

// Key decrypts backup files. It holds age secret keys, from a file as age-keygen writes it, or a passphrase.
type Key struct{ identities []age.Identity }

// ParseSecretKey parses the content of an age key file, which has one secret key per line.
func ParseSecretKey(text []byte) (Key, error) {
	all, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil {
		// err is not included, because its text may contain part of the key.
		return Key{}, errors.New("the key file contains no age secret key: specify the file that mqcluster backup keygen wrote, or a passphrase with --passphrase-file")
	}
	return Key{all}, nil
}

// PassphraseKey returns the Key for files encrypted with a passphrase. It also tries the passphrase with a
// leading byte order mark, which older versions did not strip from the passphrase file.
func PassphraseKey(text []byte) (Key, error) {
	var key Key
	for _, phrase := range []string{string(text), "\ufeff" + string(text)} {
		id, err := age.NewScryptIdentity(phrase)
		if err != nil {
			return Key{}, err
		}
		id.SetMaxWorkFactor(maxScryptWorkFactor)
		key.identities = append(key.identities, id)
	}
	return key, nil
}

// GenerateKey generates an age key pair. It returns the content of the secret key file, and the public key.
func GenerateKey() (secret []byte, recipient string, err error) {
	id, err := age.GenerateX25519Identity() //nolint:staticcheck // Older age programs read only X25519 keys.
	if err != nil {
		return nil, "", fmt.Errorf("generate a key: %w", err)
	}
	recipient = id.Recipient().String()
	return fmt.Appendf(nil, "# recipient: %s\n%s\n", recipient, id), recipient, nil
}

// Encrypt returns a writer that encrypts to dst for the recipient. Closing it ends the file and leaves dst open.
func Encrypt(dst io.Writer, to age.Recipient) (io.WriteCloser, error) {
	w, err := age.Encrypt(dst, to)
	if err != nil {
		return nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	return w, nil
}

// Decrypt returns a reader of the decrypted content of src. Reads fail where the file was modified or truncated.
func (k Key) Decrypt(src io.Reader) (io.Reader, error) {
	r, err := age.Decrypt(src, k.identities...)
	if errors.Is(err, ErrDownload) {
		return nil, err
	}
	if _, ok := errors.AsType[*age.NoIdentityMatchError](err); ok {
		return nil, errors.New("the backup was encrypted with a different key or passphrase, or its header is corrupt: specify the key or passphrase that it was created with")
	}
	if err != nil {
		return nil, fmt.Errorf("%w (%w)", ErrDamaged, err)
	}
	return r, nil
}
