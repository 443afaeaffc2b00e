package fsm

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func (r *tape) learn(name, source string, version uint64) error {
	return r.admin("a", &logpb.Item{Kind: &logpb.Item_UserLearn{UserLearn: &logpb.UserLearn{
		Name: name, Version: version, Hash: new("hash of " + source), Origin: &logpb.Origin{Source: source, Roles: []string{"staff"}},
	}}}).Err
}

func codeHash() []byte { return bytes.Repeat([]byte{9}, 32) }

func (r *tape) code(id string, of *logpb.Enrolment) {
	r.admin("a", &logpb.Item{Kind: &logpb.Item_TokenPut{TokenPut: &logpb.TokenPut{Id: id, Hash: codeHash(), ExpiresAt: 1 << 60, Uses: 2, Enrolment: of}}})
}

func (r *tape) enrols(id, name, key string) error {
	use := sha256.Sum256([]byte(key + name))
	return r.admin("a", &logpb.Item{Kind: &logpb.Item_Enrol{Enrol: &logpb.Enrol{Id: id, Hash: codeHash(), KeyHash: use[:], Name: name}}}).Err
}

// goldenOrigins has a user of a directory, and a device that has enrolled.
func goldenOrigins(r *tape) {
	r.code("code", &logpb.Enrolment{Group: "sensors", Prefix: "s-", Lifetime: 60_000})
	if err := errors.Join(r.learn("listed", auth.FromLDAP, 0), r.enrols("code", "s-1", "key")); err != nil {
		r.t.Fatal(err)
	}
}

func TestSourceChangesOnlyItsOwnUsers(t *testing.T) {
	r := newTape(t)
	goldenOrigins(r)
	r.admin("a", &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "own", Hash: new("hash")}}})
	for _, name := range []string{"own", "listed", "s-1"} {
		for _, source := range []string{auth.FromHTTP, auth.FromBroker} {
			if r.learn(name, source, r.store.User(name).Version) == nil {
				t.Errorf("%s has set the password of %s", source, name)
			}
		}
	}
	version := r.store.User("listed").Version
	if first, late := r.learn("listed", auth.FromLDAP, version), r.learn("listed", auth.FromLDAP, version); first != nil || late == nil {
		t.Errorf("of two answers about one version the first gives %v, the second %v", first, late)
	}
}

func TestCodeIsCounted(t *testing.T) {
	r := newTape(t)
	goldenOrigins(r)
	r.code("join", nil)
	if r.admin("a", &logpb.Item{Kind: &logpb.Item_TokenSpend{TokenSpend: &logpb.TokenSpend{Id: "code", Hash: codeHash(), KeyHash: codeHash(), Node: "x"}}}).Err == nil {
		t.Error("a node joins with a code for devices")
	}
	for _, c := range []struct {
		why, id, name, key string
		may                bool
	}{
		{"a join token", "join", "s-2", "key", false},
		{"a lost answer", "code", "s-1", "key", true},
		{"another's name", "code", "s-1", "other", false},
		{"no prefix", "code", "admin", "key", false},
		{"the last use", "code", "s-2", "key", true},
		{"one too many", "code", "s-3", "key", false},
	} {
		if err := r.enrols(c.id, c.name, c.key); (err == nil) != c.may {
			t.Errorf("%s: %v", c.why, err)
		}
	}
}
