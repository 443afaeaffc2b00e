package auth

import (
	"crypto/rand"
	"crypto/sha512"
	"slices"
	"strings"
)

// FastHash returns a salted hash that takes about a microsecond to verify. It does not slow down guessing, so
// it is only for a random password that the caller has just generated, never for one that it was given.
func FastHash(generated []byte) string {
	salt := make([]byte, saltLen)
	_, _ = rand.Read(salt) // never fails
	sum := sha512.Sum512(slices.Concat(generated, salt))
	return fastHash{sha512Hash{salt, sum[:]}}.String()
}

// IsFastHash reports whether hash has the format of FastHash.
func IsFastHash(hash string) bool { return strings.HasPrefix(hash, "$fast$") }

// fastHash is $fast$SALT$SUM. It is a sha512Hash under another prefix, so that a login does not replace it.
type fastHash struct{ sha512Hash }

// String returns the hash in the form in which it is stored.
func (h fastHash) String() string { return "$fast" + strings.TrimPrefix(h.sha512Hash.String(), "$6") }
