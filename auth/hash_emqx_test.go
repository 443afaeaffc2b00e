package auth_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// The sums are from Python's hashlib and from libxcrypt, of emqxPassword.
const (
	emqxPassword = "päss,1"
	emqxSalt     = "0f1e2d3c4b5a69788796a5b4c3d2e1f0"
	md5Sum       = "5ca0c70e9c218abdaffe086d0eac7d28"
	sha256Sum    = "bf8718ead0aa054eb7292f488c5cff99ec248b42e0932826dedf149a0f851708"
	bcryptTail   = "$05$abcdefghijklmnopqrstuuw1copAhc.4AWQbz4gN7TLydc0GVEKLq"
)

func checkEMQXHash(t *testing.T, hash, password string) {
	t.Helper()
	for try, want := range map[string]bool{password: true, password + "x": false, "": false, hash: false} {
		if ok, err := auth.Verify(hash, []byte(try)); ok != want || err != nil {
			t.Errorf("Verify(%s, %q) = %v, %v", hash, try, ok, err)
		}
	}
	if again, err := auth.Reformat(hash); again != hash || err != nil {
		t.Errorf("%s is read as %s: %v", hash, again, err)
	}
	if !auth.Foreign(hash) || !auth.FromEMQX(hash) {
		t.Errorf("%s would not be replaced at the next login", hash)
	}
}

func TestEMQXHashes(t *testing.T) {
	for _, tt := range []struct {
		how       auth.EMQX
		sum, salt string
	}{
		{auth.EMQX{Algorithm: "md5"}, md5Sum, ""},
		{auth.EMQX{Algorithm: "md5", SaltPosition: "disable"}, strings.ToUpper(md5Sum), emqxSalt},
		{auth.EMQX{Algorithm: "sha", SaltPosition: "prefix"}, "519098feb0ab72c95f6582c915f4b473876a4fed", emqxSalt},
		{auth.EMQX{Algorithm: "sha256", SaltPosition: "prefix"}, sha256Sum, emqxSalt},
		{auth.EMQX{Algorithm: "sha256", SaltPosition: "suffix"}, "236282f7fc5b8746840a790e5b0cb7341a37bd24293355a4962248b61a12c63e", emqxSalt},
		{auth.EMQX{Algorithm: "sha512", SaltPosition: "suffix"},
			"38f74e28fa724dbfcee626abc5b17a1e7bc569e872fbe9a2f62531303ba4eec177a1a092fc9a7019e89bc74888edc54192e36e940046cbbb589f4a28332bb0f2", emqxSalt},
		{auth.EMQX{Algorithm: "pbkdf2-sha256", Iterations: 4096}, "6dbb4b422c59b4af8803680a35f128ae335d68c47be5bcfa217c1a1400f5677f", emqxSalt},
		{auth.EMQX{Algorithm: "pbkdf2-sha", Iterations: 2}, "377354349a1a0f801807aca9d9374d9772f346f0b478e0553a3e6f06e713b084", emqxSalt},
	} {
		hash, err := tt.how.Hash(tt.sum, tt.salt)
		if err != nil {
			t.Fatalf("%+v: %v", tt.how, err)
		}
		checkEMQXHash(t, hash, emqxPassword)
	}
	for _, version := range []string{"$2a", "$2b", "$2y"} {
		checkEMQXHash(t, version+bcryptTail, emqxPassword)
	}
	// The example in EMQX's manual, "Use HTTP API to Manage User Data".
	hash, err := auth.EMQX{Algorithm: "sha256", SaltPosition: "prefix"}.Hash(
		"b6c743545a7817ae8c8f624371d5f5f0373234bb0ff36b8ffbf19bce0e06ab75", "de1024f462fb83910fd13151bd4bd235")
	require.NoError(t, err)
	checkEMQXHash(t, hash, "mypassword3")
	if auth.FromEMQX(sha512Hash) || auth.FromEMQX(pbkdf2Hash) {
		t.Error("Mosquitto's hashes count as those of EMQX")
	}
}

func TestEMQXRefusals(t *testing.T) {
	for _, tt := range []struct {
		how       auth.EMQX
		sum, want string
	}{
		{auth.EMQX{Algorithm: "md4"}, md5Sum, "unknown hash algorithm"},
		{auth.EMQX{Algorithm: "sha256"}, sha256Sum, "no salt position was specified"},
		{auth.EMQX{Algorithm: "sha256", SaltPosition: "middle"}, sha256Sum, "unknown salt position"},
		{auth.EMQX{Algorithm: "sha256", SaltPosition: "prefix"}, md5Sum, "has 32 digits, but sha256 produces 64"},
		{auth.EMQX{Algorithm: "sha256", SaltPosition: "prefix"}, "hunter2", "not hexadecimal"},
		{auth.EMQX{Algorithm: "sha256", SaltPosition: "prefix"}, "hunter2$", "must consist of"},
		{auth.EMQX{Algorithm: "sha256", Iterations: 2}, sha256Sum, "only to PBKDF2"},
		{auth.EMQX{Algorithm: "pbkdf2-sha256"}, sha256Sum, "requires an iteration count"},
		{auth.EMQX{Algorithm: "pbkdf2-sha256", Iterations: 2, SaltPosition: "prefix"}, sha256Sum, "salt position does not apply"},
		{auth.EMQX{Algorithm: "pbkdf2-sha256", Iterations: 2}, "", "has 0 digits"},
		{auth.EMQX{Algorithm: "pbkdf2-sha", Iterations: 1_000_000}, sha256Sum, "at most 500000 iterations"},
	} {
		if _, err := tt.how.Hash(tt.sum, emqxSalt); err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: %v, want %q", tt.how, err, tt.want)
		}
	}
	for _, hash := range []string{
		"$2b$", "$2x" + bcryptTail, "$2b$31" + bcryptTail[3:], "$2b$03" + bcryptTail[3:], "$2b$+5" + bcryptTail[3:], "$2b" + bcryptTail + "x",
		"$2b" + strings.Replace(bcryptTail, "w1", "w!", 1), "$emqx$", "$emqx$md5$$$" + md5Sum, "$emqx$md5$0$$" + md5Sum, "$emqx$pbkdf2-md5$01$$" + md5Sum,
	} {
		if err := auth.ValidHash(hash); !errors.Is(err, auth.ErrHash) {
			t.Errorf("%s: %v", hash, err)
		}
	}
}
