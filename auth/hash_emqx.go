package auth

import (
	"crypto/md5" //nolint:gosec // verifies imported hashes, makes none
	"crypto/pbkdf2"
	"crypto/sha1" //nolint:gosec // likewise
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"strconv"
	"strings"

	"golang.org/x/crypto/bcrypt"
)

// The formats in this file are those of EMQX's built-in database, as apps/emqx/src/emqx_passwd.erl
// in github.com/emqx/emqx computes them. No error repeats any part of a hash, which may be a
// password in the wrong column of a table.

// FromEMQX reports whether hash has a format imported from EMQX: bcrypt, or a result of EMQX.Hash.
func FromEMQX(hash string) bool {
	for _, prefix := range []string{"$emqx$", "$2a$", "$2b$", "$2y$"} {
		if strings.HasPrefix(hash, prefix) {
			return true
		}
	}
	return false
}

// These are the values of EMQX.SaltPosition: the salt goes before the password, after it, or is not used.
const (
	SaltPrefix  = "prefix"
	SaltSuffix  = "suffix"
	SaltDisable = "disable"
)

// EMQX holds the password hashing settings of an EMQX broker, which its user exports do not include.
type EMQX struct {
	// Algorithm is md5, sha, sha224, sha256, sha384 or sha512, or one of these after "pbkdf2-".
	Algorithm    string
	SaltPosition string // for simple digests; may be empty if there are no salts
	Iterations   int    // for PBKDF2
}

// Validate checks that the settings are complete and consistent.
func (e EMQX) Validate() error {
	name, derived := strings.CutPrefix(e.Algorithm, "pbkdf2-")
	switch {
	case digestByName(name) == nil:
		return errors.New("unknown hash algorithm: use md5, sha, sha256, sha512, or PBKDF2 with its hash function, such as pbkdf2-sha256")
	case derived && (e.Iterations < 1 || e.Iterations > maxForeignIterations):
		return fmt.Errorf("PBKDF2 requires an iteration count from 1 to %d", maxForeignIterations)
	case derived && e.SaltPosition != "":
		return errors.New("a salt position does not apply to PBKDF2")
	case !derived && e.Iterations != 0:
		return errors.New("an iteration count applies only to PBKDF2")
	}
	switch e.SaltPosition {
	case "", SaltPrefix, SaltSuffix, SaltDisable:
		return nil
	}
	return errors.New("unknown salt position: use prefix, suffix or disable")
}

// Hash encodes an exported hexadecimal digest, its salt and the settings as a hash that Verify accepts:
// $emqx$ALGORITHM$POSITION-OR-ITERATIONS$SALT$SUM. EMQX uses the salt as text, even if it looks hexadecimal.
func (e EMQX) Hash(sum, salt string) (string, error) {
	if err := e.Validate(); err != nil {
		return "", err
	}
	how := e.SaltPosition
	switch {
	case e.Iterations > 0:
		how = strconv.Itoa(e.Iterations)
	case salt == "" || how == SaltDisable:
		how, salt = SaltDisable, ""
	case how == "":
		return "", errors.New("the hash has a salt, but no salt position was specified")
	}
	text := strings.Join([]string{e.Algorithm, how, base64.RawStdEncoding.EncodeToString([]byte(salt)), strings.ToLower(sum)}, "$")
	if _, err := parseEMQX(text); err != nil {
		return "", err
	}
	return "$emqx$" + text, nil
}

func digestByName(name string) func() hash.Hash {
	switch name {
	case "md5":
		return md5.New
	case "sha":
		return sha1.New
	case "sha224":
		return sha256.New224
	case "sha256":
		return sha256.New
	case "sha384":
		return sha512.New384
	case "sha512":
		return sha512.New
	}
	return nil
}

type emqxHash struct {
	EMQX
	digest    func() hash.Hash
	salt, sum []byte
}

func (h emqxHash) verify(password []byte) bool {
	if h.Iterations > 0 {
		sum, err := pbkdf2.Key(h.digest, string(password), h.salt, h.Iterations, len(h.sum))
		return err == nil && subtle.ConstantTimeCompare(sum, h.sum) == 1
	}
	d := h.digest()
	if h.SaltPosition == SaltPrefix {
		d.Write(h.salt)
	}
	d.Write(password)
	if h.SaltPosition == SaltSuffix {
		d.Write(h.salt)
	}
	return subtle.ConstantTimeCompare(d.Sum(nil), h.sum) == 1
}

// String returns the hash in the text form that it was parsed from.
func (h emqxHash) String() string {
	how := h.SaltPosition
	if h.Iterations > 0 {
		how = strconv.Itoa(h.Iterations)
	}
	return fmt.Sprintf("$emqx$%s$%s$%s$%x", h.Algorithm, how, base64.RawStdEncoding.EncodeToString(h.salt), h.sum)
}

// parseEMQX parses the part of a hash after "$emqx$".
func parseEMQX(text string) (h emqxHash, err error) {
	parts := strings.Split(text, "$")
	if len(parts) != 4 || parts[1] == "" {
		return h, errors.New("the hash must consist of an algorithm, its parameter, a salt and a digest")
	}
	h.Algorithm, h.SaltPosition = parts[0], parts[1]
	if n, err := strconv.Atoi(parts[1]); err == nil && n > 0 && parts[1] == strconv.Itoa(n) {
		h.Iterations, h.SaltPosition = n, ""
	}
	if err := h.Validate(); err != nil {
		return h, err
	}
	h.digest = digestByName(strings.TrimPrefix(h.Algorithm, "pbkdf2-"))
	if h.salt, err = decodeBase64Field("salt", parts[2], 0, 2*maxForeignSalt); err != nil {
		return h, err
	}
	if h.sum, err = hex.DecodeString(parts[3]); err != nil || parts[3] != strings.ToLower(parts[3]) {
		return h, errors.New("the hash is not hexadecimal")
	}
	// PBKDF2 runs its iterations once for each block of the sum.
	size := h.digest().Size()
	switch blocks := (len(h.sum) + size - 1) / size; {
	case h.Iterations == 0 && len(h.sum) != size:
		return h, fmt.Errorf("the hash has %d digits, but %s produces %d", 2*len(h.sum), h.Algorithm, 2*size)
	case len(h.sum) < minSumLen || len(h.sum) > maxSumLen:
		return h, fmt.Errorf("the hash has %d digits, but must have %d to %d", 2*len(h.sum), 2*minSumLen, 2*maxSumLen)
	case blocks*h.Iterations > maxForeignIterations:
		return h, fmt.Errorf("a hash of this length may have at most %d iterations", maxForeignIterations/blocks)
	}
	return h, nil
}

// maxBcryptCost limits a verification to about a second, as for the other formats. EMQX allows 5 to 10.
const maxBcryptCost = 14

// bcryptHash is $2b$COST$ followed by 22 characters of salt and 31 of sum.
type bcryptHash string

func (h bcryptHash) verify(password []byte) bool {
	return bcrypt.CompareHashAndPassword([]byte(h), password) == nil
}

// String returns the hash in the text form that it was parsed from.
func (h bcryptHash) String() string { return string(h) }

func parseBcrypt(text string) (bcryptHash, error) {
	const alphabet = "./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
	if len(text) != 60 || text[6] != '$' || strings.Trim(text[7:], alphabet) != "" {
		return "", errors.New("a bcrypt hash must have a two-digit cost followed by 53 characters of salt and digest")
	}
	if cost, err := strconv.ParseUint(text[4:6], 10, 8); err != nil || int(cost) < bcrypt.MinCost || cost > maxBcryptCost {
		return "", fmt.Errorf("the bcrypt cost must be between %d and %d", bcrypt.MinCost, maxBcryptCost)
	}
	return bcryptHash(text), nil
}
