package access

import (
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func TestFastHashMustBeThatOfAGeneratedPassword(t *testing.T) {
	password, short := sheet.NewPassword(), []byte("short")
	for name, request := range map[string]api.UserSet{
		"a short password":       {Password: short, Hash: auth.FastHash(short)},
		"another password":       {Password: password, Hash: auth.FastHash(sheet.NewPassword())},
		"no password":            {Hash: auth.FastHash(password)},
		"not a hash":             {Password: password, Hash: "x"},
		"with generate_password": {Generate: true, Hash: auth.FastHash(password)},
	} {
		put := new(logpb.UserPut)
		if _, err := new(Service).setPassword(put, request); fault.KindOf(err) != fault.Invalid || put.Hash != nil {
			t.Errorf("%s: got %v, and the hash %q", name, err, put.GetHash())
		}
	}
}
