package access

import (
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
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

func TestFastHashNeedsItsFeatureLevel(t *testing.T) {
	put := &logpb.UserPut{Name: "u", Hash: new(auth.FastHash(nil)), Declared: true}
	if level, _ := fsm.LevelOf(UserItem(put)); level != fsm.LevelV040 {
		t.Errorf("level %d", level)
	}
}
