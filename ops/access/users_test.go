package access

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/login"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

// TestLongPasswords: a password that no client can send is refused wherever one is set;
// the longest that MQTT carries is taken, and so is the shortest.
func TestLongPasswords(t *testing.T) {
	svc := &Service{Auth: new(login.Authenticator)}
	for size, ok := range map[int]bool{1: true, 65535: true, 65536: false, 750_000: false} {
		password := bytes.Repeat([]byte("p"), size)
		imported := checkImport(api.UserImport{Users: []api.UserEntry{{Name: "u", Password: password}}})
		if (imported == nil) != ok || !ok && !strings.Contains(imported.Error(), "MQTT allows at most 65535") {
			t.Errorf("%d bytes, imported: %v", size, imported)
		}
		if ok {
			continue // hashing it takes a while and a store
		}
		err := svc.Auth.SetPassword(&logpb.UserPut{Name: "u"}, password)
		if e, is := errors.AsType[*fault.Error](err); !is || e.Kind != fault.Invalid {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
}

func TestUserVersionIgnoresOnlyARehash(t *testing.T) {
	s := opstest.NewNode(t)
	s.MustPropose(UserItem(&logpb.UserPut{Name: "u", Hash: new("one")}))
	for _, put := range []*logpb.UserPut{
		{Hash: new("stronger"), Replaces: "one"}, {Hash: new("two")}, {Disabled: new(true)}, {Roles: []string{"r"}, SetRoles: true},
		{ExpiresAt: new(int64(5))}, {Quota: &logpb.Quota{Inflight: 1}, SetQuota: true},
	} {
		before := fsm.UserVersion(s.Store.User("u"))
		put.Name = "u"
		if s.MustPropose(UserItem(put)); (fsm.UserVersion(s.Store.User("u")) == before) != (put.Replaces != "") {
			t.Errorf("after %v the version is %s, and was %s", put, fsm.UserVersion(s.Store.User("u")), before)
		}
	}
}
