package access

import (
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
)

func TestPasswordMayComeWithItsFastHashOnly(t *testing.T) {
	password := []byte("password")
	slow, err := auth.Hash(password, auth.Params{Memory: auth.MinMemory, Time: 1, Parallelism: 1})
	if err != nil {
		t.Fatal(err)
	}
	for hash, valid := range map[string]bool{
		auth.FastHash(password): true, auth.FastHash([]byte("another")): false, "$fast$damaged": false, slow: false,
	} {
		if err := checkUserEntry(api.UserEntry{Name: "u", Password: password, Hash: hash}); (err == nil) != valid {
			t.Errorf("%s: %v", hash, err)
		}
	}
}
