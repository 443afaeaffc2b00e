package fsm

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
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
	require.NoError(r.t, errors.Join(r.learn("listed", auth.FromLDAP, 0), r.enrols("code", "s-1", "key")))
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

func learnItem(c *logpb.UserLearn) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_UserLearn{UserLearn: c}}
}

// hear applies what an HTTP source says about anna, and returns the position.
func (r *tape) hear(c *logpb.UserLearn) uint64 {
	r.t.Helper()
	r.stamp += 1000
	c.Name, c.Version = "anna", r.store.User("anna").GetVersion()
	if c.Origin == nil {
		c.Origin = &logpb.Origin{Source: auth.FromHTTP}
	}
	res := r.admin("a", learnItem(c))
	if res.Err != nil {
		r.t.Fatal(res.Err)
	}
	return uint64(res.Pos)
}

// goldenAccess has what level 13 adds.
func goldenAccess(r *tape) {
	first, second := r.hear(&logpb.UserLearn{Add: "first"}), r.hear(&logpb.UserLearn{Add: "second", ExpiresAt: 1 << 40})
	r.hear(&logpb.UserLearn{Drop: first})
	r.hear(&logpb.UserLearn{Confirm: second, ExpiresAt: 1 << 41, Origin: &logpb.Origin{Source: auth.FromHTTP, Aliases: []string{"anna@example.org"}, Refusal: "disabled"}})
	r.removeDevice(true)
	require.NoError(r.t, errors.Join(r.enrolDevice("code", "k1"), r.certify("1", "k1", ""), r.certify("2", "k2", "1")))
	r.revokeDevice()
	r.changeDevice(&logpb.UserPut{ExpiresAt: new(int64(1 << 40)), NoPassword: true})
	_, epoch := r.connect("a", &logpb.Claim{Client: "moves", Expiry: 1000, Protocol: 5})
	r.admin("a", depositItem("moves", epoch, "fetched"))
}

func depositItem(client string, epoch uint64, payload string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: &logpb.SessionPut{
		Client: client, Epoch: epoch, Deposits: []*logpb.Deposit{{Topic: "cmd", Payload: []byte(payload), Qos: 1}},
	}}}
}

func TestSeveralPasswords(t *testing.T) {
	r := newTape(t)
	ids := map[string]uint64{}
	for _, hash := range []string{"a", "b", "c"} {
		ids[hash] = r.hear(&logpb.UserLearn{Add: hash})
	}
	version := r.store.User("anna").Version
	want := func(valid, stillAccepted string) {
		t.Helper()
		u, _ := r.store.Policy().User("anna")
		var hashes, accepted string
		for _, p := range u.ValidPasswords() {
			hashes += p.Hash
		}
		for _, hash := range slices.Sorted(maps.Keys(ids)) {
			if u.StillAccepts(version, ids[hash]) {
				accepted += hash
			}
		}
		if hashes != valid || accepted != stillAccepted {
			t.Errorf("logins with %q and connections with %q, want %q and %q", hashes, accepted, valid, stillAccepted)
		}
	}
	want("cba", "abc")
	r.hear(&logpb.UserLearn{Confirm: ids["a"]})
	ids["d"] = r.hear(&logpb.UserLearn{Add: "d"})
	want("dca", "abcd") // b was unused the longest, and its clients stay
	r.hear(&logpb.UserLearn{Drop: ids["d"]})
	want("ca", "abc")
	r.hear(&logpb.UserLearn{Hash: new("")})
	want("", "")
	r.same()
}

func TestDepositNeedsTheCurrentConnection(t *testing.T) {
	r := newTape(t)
	claim := &logpb.Claim{Client: "dev", Expiry: 1000, Protocol: 5}
	_, first := r.connect("a", claim)
	require.NoError(t, r.admin("a", depositItem("dev", first, "in time")).Err)
	r.connect("a", claim)
	for _, client := range []string{"dev", "unknown"} {
		if err := r.admin("a", depositItem(client, first, "late")).Err; !errors.Is(err, ErrStale) {
			t.Errorf("a late deposit for %s: %v", client, err)
		}
	}
	r.wantQueue("dev", "in time")
}

func TestWillsOfConnectedClients(t *testing.T) {
	r := newTape(t)
	epochs := map[string]uint64{}
	for id, node := range map[string]string{"stays": "a", "leaves": "a", "lost": "b"} {
		_, epochs[id] = r.connect(node, &logpb.Claim{Client: id, Expiry: 1000, Protocol: 5, Will: will(id, 60)})
	}
	r.connect("a", &logpb.Claim{Client: "stays", Expiry: 1000, Protocol: 5, Will: will("stays", 60)})
	r.leave("a", "leaves", epochs["leaves"])
	r.down("b")
	for s := range r.beforeAndAfterRestart {
		for id, want := range map[string]int{"stays": 1, "leaves": 0, "lost": 0} {
			if got := s.ConnectedWills(id, []byte("gone")); got != want || s.ConnectedWills(id, []byte("online")) != 0 {
				t.Errorf("%d clients have the will of %q, want %d", got, id, want)
			}
		}
	}
}

func TestCertificatesAreListedByName(t *testing.T) {
	r := enrolledTape(t)
	r.revokeSerial("1")
	wantRefusal(t, r.certify("2", "k2", ""), "")
	r.stamp += 2 * expiredRetention.Milliseconds()
	r.issue("of a node", "node", r.stamp, false)
	for s := range r.beforeAndAfterRestart {
		if all := s.CertsOf("s-1"); len(all) != 1 || all[0].Serial != "1" {
			t.Errorf("after the expired one is removed: %v", all)
		}
	}
}

func TestLastMeshCertificateOfANodeCanStillBeRevoked(t *testing.T) {
	for level, kept := range map[uint32]bool{levelV060: false, LevelV070: true} {
		r := newTapeAt(t, level)
		issue := func(serial, node string) {
			r.stamp += 2 * expiredRetention.Milliseconds()
			put := &logpb.CertPut{Serial: serial, Subject: node, Kind: CertKindNode, NotBefore: r.stamp / 1000, NotAfter: r.stamp/1000 + 1}
			r.mustApply(&logpb.Item{Kind: &logpb.Item_CertPut{CertPut: put}})
		}
		issue("1", "b")
		issue("2", "b")
		issue("3", "a")
		wantValue(t, r.store.Cert("1") != nil, false)
		wantValue(t, r.store.Cert("2") != nil, kept)
		r.same()
	}
}

func TestPasswordGainsNoRightsOfAnother(t *testing.T) {
	with := func(role string) *logpb.Origin { return &logpb.Origin{Source: auth.FromHTTP, Roles: []string{role}} }
	for name, raise := range map[string]func(second uint64) *logpb.UserLearn{
		"a new one":        func(uint64) *logpb.UserLearn { return &logpb.UserLearn{Add: "raised", Origin: with("admin")} },
		"one is confirmed": func(second uint64) *logpb.UserLearn { return &logpb.UserLearn{Confirm: second, Origin: with("admin")} },
	} {
		r := newTape(t)
		first := r.hear(&logpb.UserLearn{Add: "first", Origin: with("reader")})
		version := r.store.User("anna").Version
		second := r.hear(&logpb.UserLearn{Add: "raised", Origin: with("reader")})
		if u, _ := r.store.Policy().User("anna"); !u.StillAccepts(version, first) {
			t.Errorf("%s: two passwords with the same rights end each other", name)
		}
		r.hear(raise(second))
		if u, _ := r.store.Policy().User("anna"); u.StillAccepts(version, first) || len(u.ValidPasswords()) != 1 || u.Hash != "raised" {
			t.Errorf("%s: the reader's password has the role admin: %+v", name, u)
		}
	}
}
