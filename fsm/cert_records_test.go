package fsm

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// certify records a certificate of s-1 that is valid for a minute. Without a key it is one
// from before level 13.
func (r *tape) certify(serial, key, renews string) error {
	return r.admin("a", &logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{
		Serial: serial, Subject: "s-1", Kind: "client", NotBefore: r.stamp / 1000, NotAfter: r.stamp/1000 + 60, KeyHash: []byte(key), Renews: renews,
	}}}).Err
}

func (r *tape) revokeSerial(serial string) {
	c := r.store.state.certs.bySerial[serial]
	r.admin("a", &logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{
		Serial: serial, Subject: c.Subject, Kind: c.Kind, NotBefore: c.NotBefore, NotAfter: c.NotAfter, Revoked: true,
	}}})
}

func (r *tape) revokeDevice() {
	r.admin("a", &logpb.Item{Kind: &logpb.Item_CertRevoke{CertRevoke: &logpb.CertRevoke{Subject: "s-1"}}})
}

func (r *tape) removeDevice(revoke bool) {
	r.admin("a", &logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "s-1", RevokeCerts: revoke}}})
}

func (r *tape) changeDevice(put *logpb.UserPut) {
	put.Name = "s-1"
	r.admin("a", &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: put}})
}

// enrolDevice does what the EST server does for s-1: it asks first, then proposes.
func (r *tape) enrolDevice(code, key string) error {
	use := sha256.Sum256([]byte(key))
	c := &logpb.Enrol{Id: code, Hash: codeHash(), KeyHash: use[:], Name: "s-1", Replace: true}
	if err := r.store.MayEnrol(c, []byte(key), time.UnixMilli(r.stamp)); err != nil {
		return err
	}
	if err := r.admin("a", &logpb.Item{Kind: &logpb.Item_Enrol{Enrol: c}}).Err; err != nil {
		r.t.Errorf("the log refuses what MayEnrol allowed: %v", err)
	}
	return nil
}

// enrolledTape has s-1 with certificate 1 for the key k1, enrolled with the code "first". The
// codes "new", "own" and "other" were made afterwards.
func enrolledTape(t *testing.T) *tape {
	r := newTape(t)
	r.code("first", &logpb.Enrolment{Group: "sensors", Prefix: "s-"})
	wantRefusal(t, r.enrolDevice("first", "k1"), "")
	wantRefusal(t, r.certify("1", "k1", ""), "")
	r.stamp++
	r.code("new", &logpb.Enrolment{Group: "sensors", Prefix: "s-"})
	r.code("own", &logpb.Enrolment{Group: "sensors", Prefix: "s-1"})
	r.code("other", &logpb.Enrolment{Group: "guests", Prefix: "s-"})
	return r
}

func wantRefusal(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestWhoMayTakeAName(t *testing.T) {
	type steps []func(*tape)
	expire := func(r *tape) { r.stamp += 61_000 }
	remove := func(r *tape) { r.removeDevice(true) }
	rules := func(r *tape) { r.allow("user:s-1", "allow publish valves/#") }
	role := func(r *tape) { r.changeDevice(&logpb.UserPut{Roles: []string{"api-admin"}, SetRoles: true}) }
	userExpires := func(r *tape) { r.changeDevice(&logpb.UserPut{ExpiresAt: new(r.stamp)}) }
	move := func(r *tape) {
		r.admin("a", &logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: &logpb.ConnectorPut{Name: MoveConnector, Spec: []byte("{}")}}})
	}
	replace := func(r *tape) {
		wantRefusal(t, r.enrolDevice("new", "k2"), "")
		wantRefusal(t, r.certify("2", "k2", ""), "")
	}
	for _, tt := range []struct {
		name            string
		before          steps
		code, key, want string
	}{
		{"valid certificate", nil, "own", "k2", "already"},
		{"lost answer", nil, "first", "k1", ""},
		{"lost answer, user expired", steps{userExpires}, "first", "k1", "has expired"},
		{"expired, same key", steps{expire}, "new", "k1", ""},
		{"expired, old code", steps{expire}, "first", "k2", "make a new code"},
		{"expired, other group", steps{expire}, "other", "k2", "code of its own"},
		{"expired, extra role", steps{role, expire}, "new", "k2", "code of its own"},
		{"expired, own rules", steps{rules, expire}, "new", "k2", "code of its own"},
		{"expired, own code", steps{role, rules, expire}, "own", "k2", ""},
		{"expired, disabled", steps{func(r *tape) { r.changeDevice(&logpb.UserPut{Disabled: new(true)}) }, expire}, "own", "k2", "disabled"},
		{"expired, user too", steps{userExpires, expire}, "own", "k2", "has expired"},
		{"expired and superseded", steps{expire, replace}, "first", "k1", "newer certificate"},
		{"revoked, repeated", steps{(*tape).revokeDevice}, "first", "k1", "revoked since"},
		{"revoked, old code", steps{(*tape).revokeDevice}, "first", "k2", "make a new code"},
		{"revoked, same key", steps{(*tape).revokeDevice}, "new", "k1", "generate a new key"},
		{"revoked, new code and key", steps{(*tape).revokeDevice}, "new", "k2", ""},
		{"replaced, the stolen one repeats", steps{remove, replace}, "first", "k1", "revoked since"},
		{"replaced, the spare repeats", steps{remove, replace}, "new", "k2", ""},
		{"operator's user", steps{remove, func(r *tape) { r.changeDevice(&logpb.UserPut{}) }}, "own", "k2", "already"},
		{"issued ahead of the user", steps{remove, func(r *tape) { _ = r.certify("2", "k2", "") }}, "new", "k3", "operator has issued"},
		{"rules", steps{remove, rules}, "new", "k2", ""},
		{"move", steps{remove, move}, "new", "k2", ""},
		{"rules in a move", steps{remove, rules, move}, "new", "k2", "old broker"},
		{"rules in a move, own code", steps{remove, rules, move}, "own", "k2", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := enrolledTape(t)
			for _, step := range tt.before {
				step(r)
			}
			wantRefusal(t, r.enrolDevice(tt.code, tt.key), tt.want)
		})
	}
}

func TestReturningDeviceKeepsItsUserAndKey(t *testing.T) {
	r := enrolledTape(t)
	r.changeDevice(&logpb.UserPut{SetQuota: true, Quota: &logpb.Quota{Connections: 1}})
	r.stamp += 61_000
	wantRefusal(t, r.enrolDevice("new", "k1"), "")
	wantRefusal(t, r.certify("2", "k1", ""), "")
	wantRefusal(t, r.certify("3", "k1", "2"), "")
	if u := r.store.User("s-1"); u.Quota.GetConnections() != 1 {
		t.Errorf("the limits are gone: %v", u)
	}
}

func TestEnrolmentRevokesWhatAnOlderVersionLeft(t *testing.T) {
	r := newTape(t)
	goldenOrigins(r)
	wantRefusal(t, r.certify("1", "", ""), "")
	r.removeDevice(false)
	if r.store.Revoked("1") {
		t.Fatal("an old log entry has changed its meaning")
	}
	wantRefusal(t, r.enrolDevice("code", "k2"), "")
	if !r.store.Revoked("1") {
		t.Error("the new user has inherited a certificate")
	}
}

func TestRenewalAfterRevocation(t *testing.T) {
	// Certificate 1 of key k1 was renewed as 2 of k2, and that as 3 of k3, within one second.
	for _, tt := range []struct{ revoked, shown, key, want string }{
		{"3", "3", "k4", "was revoked"},
		{"3", "2", "k4", "newer than this one"},
		{"3", "1", "k1", "newer than this one"},
		{"1", "3", "k1", "generate a new key"},
		{"1", "3", "k3", ""},
		{"2", "3", "k4", ""},
		{"1", "9", "k4", "no record"},
	} {
		r := enrolledTape(t)
		wantRefusal(t, r.certify("2", "k2", "1"), "")
		wantRefusal(t, r.certify("3", "k3", "2"), "")
		r.revokeSerial(tt.revoked)
		wantRefusal(t, r.store.MayRenew("s-1", tt.shown, []byte(tt.key)), tt.want)
		wantRefusal(t, r.certify("4", tt.key, tt.shown), tt.want)
		if n := len(r.store.CertsOf("s-1")); (n == 4) != (tt.want == "") {
			t.Errorf("%+v: %d certificates", tt, n)
		}
	}

	r := enrolledTape(t)
	wantRefusal(t, r.certify("2", "k1", "1"), "")
	r.revokeSerial("1")
	for s := range r.beforeAndAfterRestart {
		wantRefusal(t, s.MayRenew("s-1", "2", []byte("k2")), "has its key")
	}

	r = enrolledTape(t)
	r.stamp += 1000
	wantRefusal(t, r.certify("2", "", ""), "") // renewed by an older version
	r.revokeSerial("2")
	wantRefusal(t, r.store.MayRenew("s-1", "1", []byte("k2")), "newer than this one")
}

func TestPostdatedRevocationBlocksNobody(t *testing.T) {
	r := enrolledTape(t)
	r.admin("a", &logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{Serial: "2", Subject: "s-1", Kind: "client", NotBefore: 1 << 40, Revoked: true}}})
	wantRefusal(t, r.certify("3", "k1", "1"), "")
}

func TestRevokingAUserSparesOtherCertificates(t *testing.T) {
	for _, revoke := range []func(*tape){(*tape).revokeDevice, func(r *tape) { r.removeDevice(true) }} {
		r := enrolledTape(t)
		wantRefusal(t, r.certify("2", "k2", "1"), "")
		for _, c := range []*logpb.CertPut{{Serial: "3", Subject: "s-1", Kind: "node"}, {Serial: "4", Subject: "s-10", Kind: "client"}} {
			r.admin("a", &logpb.Item{Kind: &logpb.Item_CertPut{CertPut: c}})
		}
		revoke(r)
		for s := range r.beforeAndAfterRestart {
			if !s.Revoked("1") || !s.Revoked("2") || s.Revoked("3") || s.Revoked("4") {
				t.Errorf("certificates: %v", s.Certs())
			}
		}
	}
}
